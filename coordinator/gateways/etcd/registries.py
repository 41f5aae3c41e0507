"""Copies service instances that frameworks such as go-zero register as etcd keys into the service catalog.

An operator configures each registry with an entry: a key below `/system/registries/` whose value names the registry's
key prefix and its layout (the format in which it stores instances).
"""

import asyncio
from functools import partial
from itertools import chain, islice

import msgspec

from coordinator.access.user_node import REGISTRIES
from coordinator.catalog.instances import ROOT
from coordinator.catalog.writing.mirror import Layout, Mirror
from coordinator.gateways.etcd.layouts import LAYOUTS, registration_of
from coordinator.plugins.interface import Host
from coordinator.serving.feed import follow_prefix
from coordinator.state.commands import Range
from coordinator.state.model import SYSTEM
from coordinator.state.results import RangeResult
from coordinator.state.view import with_prefix
from coordinator_common.diagnosis.facts import SkippedKey
from coordinator_common.printing import spell_key

ENTRIES_MAX = 256
ENTRY_SIZE_BYTES_MAX = 1_024
REPORTED_MAX = 10
REASON_LENGTH_MAX = 400

_RESERVED = ((b"", ROOT), (b"", b"/system/"))
"""The reserved prefixes, which a registry's prefix must not overlap.

Each prefix is paired with the key that configures it. No key configures a reserved prefix, so that part is empty.
"""


class _Entry(msgspec.Struct, forbid_unknown_fields=True):
    layout: str
    prefix: str


class Registries:
    """Copies the instances of the configured registries into the catalog, using a `Mirror`. Runs on the leader."""

    def __init__(self, host: Host) -> None:
        system = host.acting_as(SYSTEM)
        self._node = system.node
        self._mirror = Mirror("etcd", lambda user: host.acting_as(user).node, system.catalog)
        self._ignored: dict[bytes, str] = {}
        """Maps each ignored key below `/system/registries/` to the reason why it is ignored."""

    async def run(self) -> None:
        """Runs the mirror until cancelled, and restarts it whenever the configured registries change."""
        try:
            with follow_prefix(self._node, with_prefix(REGISTRIES)) as entries:
                await entries.changed()
                while True:
                    async with asyncio.TaskGroup() as tasks:
                        found = self._entries()
                        mirroring = tasks.create_task(self._mirror.run(self._layouts(found)))
                        while self._entries() == found:
                            await entries.changed()
                        mirroring.cancel()
        finally:
            self._ignored = {}

    def skipped(self) -> list[SkippedKey]:
        """Returns the first few entries and registry keys that were ignored. The list is empty except on the leader."""
        found = islice(chain(self._ignored.items(), self._mirror.skipped.items()), REPORTED_MAX)
        total = len(self._ignored) + len(self._mirror.skipped)
        return [
            SkippedKey(key=spell_key(key), reason=why[:REASON_LENGTH_MAX], total=total)
            for key, why in found
        ]

    def _entries(self) -> list[tuple[int, bytes, bytes]]:
        """Returns the revision, key and value of each registry's entry, with the most recently written entry last."""
        found = self._node.state.range(
            Range(with_prefix(REGISTRIES), 0, ENTRIES_MAX + 1), counted=False
        )
        assert isinstance(found, RangeResult)
        return sorted((kv.mod_revision, kv.key, kv.value) for kv in found.kvs)

    def _layouts(self, entries: list[tuple[int, bytes, bytes]]) -> list[Layout]:
        layouts: dict[bytes, Layout] = {}
        self._ignored = {}
        if len(entries) > ENTRIES_MAX:
            last = max(key for _, key, _ in entries)
            self._ignored[last] = f"only the first {ENTRIES_MAX} entries are read"
        for _, key, value in entries:
            try:
                if key not in self._ignored:
                    layouts[key] = _layout_in(value, layouts)
            except ValueError as error:
                self._ignored[key] = str(error)
        return list(layouts.values())


def _layout_in(value: bytes, others: dict[bytes, Layout]) -> Layout:
    """Parses the value of an entry. `others` maps the keys of earlier entries to their layouts. Raises ValueError."""
    if len(value) > ENTRY_SIZE_BYTES_MAX:
        raise ValueError(f"its value is larger than {ENTRY_SIZE_BYTES_MAX} bytes")
    try:
        entry = msgspec.json.decode(value, type=_Entry)
    except (msgspec.DecodeError, ValueError) as error:
        example = '{"layout": "address", "prefix": "pay.rpc/"}'
        raise ValueError(f"its value must be like {example} ({error})") from None
    if entry.layout not in LAYOUTS:
        raise ValueError(f"its layout {entry.layout!r} is none of {', '.join(LAYOUTS)}")
    prefix = entry.prefix.encode()
    if not prefix.endswith(b"/"):
        raise ValueError("its prefix must end with /")
    for key, other in chain(_RESERVED, ((key, each.prefix) for key, each in others.items())):
        if prefix.startswith(other) or other.startswith(prefix):
            what = f"that of {spell_key(key)}" if key else f"{other.decode()}, which is reserved"
            raise ValueError(f"its prefix overlaps {what}")
    return Layout(prefix, partial(registration_of, entry.layout, entry.prefix))
