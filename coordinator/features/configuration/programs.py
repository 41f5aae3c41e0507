"""Lists the running programs with the version of the configuration that each reports to be using."""

from __future__ import annotations

from typing import Annotated

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType

from coordinator.features.configuration.endpoints import ApplicationPath
from coordinator.features.configuration.reading import read_keys
from coordinator.gateways.http_framework.calls import HttpCall
from coordinator.gateways.http_framework.endpoints import Endpoint
from coordinator.gateways.http_framework.values import signature
from coordinator.state.commands import Range
from coordinator.state.view import with_prefix
from coordinator.work.steps import TimeSlicer
from coordinator_common.configuration.keys import SHARED, prefix_of, programs_of
from coordinator_common.configuration.reports import Report, version_of

REPORT_BYTES_MAX = 16 * 1024
"""Larger values are no reports."""


class RunningProgram(Struct, kw_only=True):
    """A program that follows its configuration."""

    instance: str
    profiles: tuple[str, ...]
    label: str
    revision: Annotated[int, Meta(description="That of the newest document that it has.")]
    current: Annotated[bool, Meta(description="Whether it has all changes so far.")]
    next: Annotated[tuple[str, ...], Meta(description="The documents whose next versions it uses.")]
    time: Annotated[str, Meta(description="When it reported that.")] | UnsetType = UNSET


class RunningPrograms(Struct, kw_only=True):
    """Programs that use `client.config`, by their names."""

    programs: list[RunningProgram]


async def list_programs(call: HttpCall, query: ApplicationPath) -> RunningPrograms:
    """Returns the running programs of an application, and which version of its configuration each one has.

    Shared documents only count if the user may read them.
    """
    await call.read()
    node, names = call.node, [query.application]
    if node.rights.missing(Range(with_prefix(prefix_of(SHARED).encode()))) is None:
        names.append(SHARED)
    now = {
        name: version_of(kv.mod_revision for kv in read_keys(node, prefix_of(name)))
        for name in names
    }
    found, slicer = [], TimeSlicer(node.user)
    for kv in read_keys(node, programs_of(query.application)):
        if slicer.due:
            await slicer.pause()
        try:
            report = msgspec.json.decode(kv.value[:REPORT_BYTES_MAX], type=Report)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            continue
        found.append(
            RunningProgram(
                instance=report.instance,
                profiles=report.profiles,
                label=report.label,
                revision=max((each.revision for each in report.versions.values()), default=0),
                current=all(report.versions.get(name) == version for name, version in now.items()),
                next=report.next,
                time=signature(kv.stamp)[1],
            )
        )
    return RunningPrograms(programs=sorted(found, key=lambda program: program.instance))


PROGRAMS = (Endpoint("GET", "/config/{application}/programs", list_programs),)
