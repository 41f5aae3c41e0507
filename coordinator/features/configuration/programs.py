"""Lists the running programs with the version of the configuration that each reports to be using."""

from contextlib import suppress
from typing import Annotated

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType

from coordinator.catalog.instances import Instance
from coordinator.catalog.refreshes import record_key
from coordinator.features.configuration.endpoints import ApplicationPath, ProgramLabel, ProgramName
from coordinator.features.configuration.reading import may_read_all, read_keys
from coordinator.features.configuration.refresh_records import (
    NO_KEYS,
    Record,
    refreshed_instances,
)
from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.endpoints import Endpoint
from coordinator.http_framework.values import signature
from coordinator.node.interface import Node
from coordinator.state.model import KeyValue
from coordinator.work.steps import TimeSlicer
from coordinator_common.configuration.keys import (
    DEFAULT_LABEL,
    SHARED,
    place_of,
    prefix_of,
    programs_of,
)
from coordinator_common.configuration.reports import Report, Version, version_of

REPORT_BYTES_MAX = 16 * 1024
"""The maximum size of the value in which a program reports its loaded version. Larger values are ignored."""


class RunningProgram(Struct, kw_only=True):
    """A running program, with the version of the configuration that it uses."""

    instance: ProgramName
    profiles: Annotated[tuple[str, ...], Meta(description="The program's active profiles.")]
    label: ProgramLabel
    revision: Annotated[
        int,
        Meta(
            description="The revision of the newest configuration document that the program has loaded."
        ),
    ]
    current: Annotated[
        bool,
        Meta(description="Whether the program has loaded the latest version of its configuration."),
    ]
    next: Annotated[
        tuple[str, ...],
        Meta(
            description="The documents for which the program uses the version that is being rolled out, instead "
            "of the current version."
        ),
    ]
    time: (
        Annotated[
            str,
            Meta(
                description="When the program last reported which configuration it has loaded. For a Spring program, "
                "this is when the cluster recorded the result of the latest reload request that it sent to the "
                "program."
            ),
        ]
        | UnsetType
    ) = UNSET
    error: (
        Annotated[
            str,
            Meta(
                description="Why the last attempt to make a Spring program reload its configuration failed."
            ),
        ]
        | UnsetType
    ) = UNSET


class RunningPrograms(Struct, kw_only=True):
    """The running programs, sorted by instance name.

    A program is listed if it loads its configuration with the Python client's `client.config`. A Spring program is
    listed if it has registered to be told when to reload its configuration.
    """

    programs: Annotated[list[RunningProgram], Meta(description="One entry for each program.")]


class Programs:
    """The endpoint that lists an application's running programs.

    The results of refresh requests to Spring programs are read through `system`, which has all permissions.
    """

    def __init__(self, system: Node) -> None:
        self._system = system
        self.endpoints = (Endpoint("GET", "/config/{application}/programs", self.list_programs),)

    async def list_programs(self, call: HttpCall, query: ApplicationPath) -> RunningPrograms:
        """Returns the running programs of an application, and which version of its configuration each one has.

        The documents below `/config/application/` apply to all applications. The check of a program's version takes
        them into account only if the user may read them all. Spring programs are only listed if the user
        may discover their service.
        """
        await call.read()
        node, names = call.node, [query.application]
        if may_read_all(node, prefix_of(SHARED)):
            names.append(SHARED)
        keys = {name: read_keys(node, prefix_of(name)) for name in names}
        now = {name: version_of(kv.mod_revision for kv in kvs) for name, kvs in keys.items()}
        found, slicer = [], TimeSlicer(node.user)
        for kv in read_keys(node, programs_of(query.application)):
            await slicer.step()
            with suppress(msgspec.DecodeError, UnicodeDecodeError, RecursionError):
                found.append(_reported(kv, now))
        if instances := refreshed_instances(call.caller.catalog, query.application):
            # Spring programs take no part in rollouts, so compute their expected versions without the keys of rollouts.
            for name, kvs in keys.items():
                now[name] = version_of(kv.mod_revision for kv in kvs if place_of(kv.key))
        for instance in instances:
            await slicer.step()
            found.append(self._refreshed(instance, now))
        return RunningPrograms(programs=sorted(found, key=lambda program: program.instance))

    def _refreshed(self, instance: Instance, now: dict[str, Version]) -> RunningProgram:
        kv = self._system.state.get(record_key(instance.service, instance.id))
        record = Record.read(kv)
        return RunningProgram(
            instance=instance.full_id,
            profiles=(),
            label=DEFAULT_LABEL,
            revision=max(record.versions.get(name, NO_KEYS).revision for name in now),
            current=record.covers(instance, now),
            next=(),
            time=signature(kv.stamp)[1] if kv else UNSET,
            error=record.error or UNSET,
        )


def _reported(kv: KeyValue, now: dict[str, Version]) -> RunningProgram:
    report = msgspec.json.decode(kv.value[:REPORT_BYTES_MAX], type=Report)
    return RunningProgram(
        instance=report.instance,
        profiles=report.profiles,
        label=report.label,
        revision=max((each.revision for each in report.versions.values()), default=0),
        current=all(report.versions.get(name) == version for name, version in now.items()),
        next=report.next,
        time=signature(kv.stamp)[1],
    )
