"""The report in which a running program says which version of its configuration it uses."""

from collections.abc import Container, Iterable

import msgspec

from coordinator_common.configuration.keys import prefix_of
from coordinator_common.configuration.rollouts import NEXT, read_next
from coordinator_common.configuration.sources import Request

Stored = tuple[bytes, bytes, int]
"""A key, its value, and the revision of its last write."""

UNRESOLVED = "a placeholder stays as it is: "
"""The start of the only fault that a program reports although it uses the documents. Released programs send it too."""


class Version(msgspec.Struct, frozen=True):
    """Identifies a version of an application's configuration by its newest revision and its number of keys.

    Every change alters the pair: a write raises `revision`, and a delete lowers `keys`.
    """

    revision: int
    keys: int


class Report(msgspec.Struct, frozen=True, kw_only=True):
    """A program's report of the configuration that it uses. It is stored in a key with the prefix `PROGRAMS`."""

    instance: str
    profiles: tuple[str, ...] = ()
    label: str = ""
    versions: dict[str, Version]
    """The version in use for each application: the program's own, and the shared one named `application`."""
    next: tuple[str, ...] = ()
    """The documents that are being rolled out and whose next versions the program already uses."""

    def encode(self) -> bytes:
        """Encodes the report as JSON, for storing it in the cluster."""
        return msgspec.json.encode(self)


def version_of(revisions: Iterable[int]) -> Version:
    """Returns the `Version` of an application's configuration, given the revision of each key's last write."""
    found = list(revisions)
    return Version(max(found, default=0), len(found))


def report_of(request: Request, keys: list[Stored], used: Container[str]) -> Report:
    """Returns the report of a program that has read these keys. `used` has the keys of the documents that apply."""
    prefixes = {name: prefix_of(name).encode() for name in request.all_applications}
    following = {
        key.removesuffix(NEXT.encode()).decode(errors="replace"): read_next(value)
        for key, value, _ in keys
        if key.endswith(NEXT.encode())
    }
    return Report(
        instance=request.program.instance,
        profiles=request.profiles,
        label=request.label,
        versions={
            name: version_of(revision for key, _, revision in keys if key.startswith(prefix))
            for name, prefix in prefixes.items()
        },
        next=tuple(
            key
            for key, each in following.items()
            if key in used and each and each.is_for(key, request.program)
        ),
    )
