"""Reads feature flags from this node's state. Each definition is parsed once and cached for later evaluations."""

import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass
from itertools import islice

import structlog

from coordinator.access.user_node import UserNode
from coordinator.errors import too_many_bytes
from coordinator.node.interface import Node
from coordinator.state.commands import Range, Selector
from coordinator.state.model import Access, KeyValue
from coordinator.state.results import Failure, RangeResult
from coordinator.state.view import with_prefix
from coordinator.work.steps import TimeSlicer
from coordinator_common.flags.definitions import Rollout, key_fault
from coordinator_common.flags.evaluation import Flag, read_flag
from coordinator_common.flags.faults import Fault
from coordinator_common.flags.rollouts import VERSIONS_MAX, overruled, rollouts_in
from coordinator_common.flags.table import PREFIX, encode_name, name_of

EVERY = with_prefix(PREFIX)
"""The keys of all flags."""
PAGE_KEYS = 1000
"""The number of keys, or of versions of one key, that are read from the state at a time."""
QUICK_BYTES = 2048
"""Before a definition larger than this is parsed, the reader yields to the event loop."""
REPLY_BYTES_MAX = 32 * 1024 * 1024

log = structlog.get_logger()


@dataclass(frozen=True)
class StoredFlag:
    """A flag that was parsed from one version of its key."""

    name: str
    kv: KeyValue
    flag: Flag | None
    """The newest valid definition, or None if there is none."""
    fault: str
    """Why the current definition is invalid; empty if it is valid. If it is invalid, `flag` may hold an older one."""


def key_of(name: str) -> bytes:
    """Returns the key that stores a flag's definition."""
    return PREFIX + encode_name(name)


def printable(name: str) -> str:
    """Returns a flag's name for use in replies. Bytes that are not UTF-8, which make a flag invalid, are escaped."""
    return encode_name(name).decode(errors="backslashreplace")


def check_reply_size(size_bytes: int) -> None:
    """Raises RequestError if the flags in one reply are too large together."""
    if size_bytes > REPLY_BYTES_MAX:
        raise too_many_bytes("the size of all flags", size_bytes, REPLY_BYTES_MAX)


class FlagReader:
    """Reads flags from the state. The methods yield to the event loop, so the state may change during a call."""

    def __init__(self, node: Node) -> None:
        """`node` must have the rights of the system user, because the reader serves all users."""
        self._node = node
        self._known: dict[bytes, StoredFlag] = {}

    async def find(self, node: UserNode, name: str) -> StoredFlag | None:
        """Returns a flag, or None if it does not exist. Raises RequestError if the user may not read it."""
        kv = node.state.get(key_of(name))
        return None if kv is None else await self.read(kv, TimeSlicer(node.user))

    async def all(
        self, node: UserNode, slicer: TimeSlicer, start_after: bytes = b"", limit: int = 0
    ) -> AsyncIterator[StoredFlag]:
        """Yields up to `limit` flags that a user may read, sorted by name. A `limit` of 0 means no limit."""
        for kv in await self._keys(node, slicer, start_after, limit):
            if slicer.due:
                await slicer.pause()
            yield await self.read(kv, slicer)

    async def _keys(
        self, node: UserNode, slicer: TimeSlicer, start_after: bytes, limit: int
    ) -> list[KeyValue]:
        """Returns the flags' keys at one revision, so that the result never shows only a part of a transaction.

        If that revision is compacted during the call, the remaining keys are read at the current revision.
        """
        kvs: list[KeyValue] = []
        revision = self._node.state.revision
        for selector in node.rights.within(Access.READ, EVERY):
            more = True
            while more and not 0 < limit <= len(kvs):
                if slicer.due:
                    await slicer.pause()
                state = self._node.state
                found = state.range(
                    Range(
                        selector,
                        revision if state.compacted_revision < revision < state.revision else 0,
                        min(PAGE_KEYS, limit - len(kvs)) if limit else PAGE_KEYS,
                        start_after=kvs[-1].key if kvs else start_after,
                    ),
                    counted=False,
                )
                assert isinstance(found, RangeResult)
                kvs += found.kvs
                more = found.more
        return kvs

    async def read(self, kv: KeyValue, slicer: TimeSlicer) -> StoredFlag:
        """Returns the flag that is parsed from the value of `kv`, using the cache if possible."""
        known = self._known.get(kv.key)
        if len(kv.value) > QUICK_BYTES and not _is_of(known, kv):
            await slicer.pause()
            known = self._known.get(kv.key)
        if known is not None and _is_of(known, kv):
            return known
        name = name_of(kv.key)
        if (fault := key_fault(name)) is not None:
            found = StoredFlag(name, kv, None, f"the name {fault}")
        else:
            try:
                found = StoredFlag(name, kv, read_flag(name, kv.value), "")
            except Fault as error:
                fault = str(error)
            if fault is not None:
                found = StoredFlag(name, kv, await self._earlier(kv, slicer), fault)
        if self._node.state.get(kv.key) is kv and not _is_of(self._known.get(kv.key), kv):
            self._known[kv.key] = found
            if found.fault and not (known and known.fault):
                log.info("a feature flag is faulty", flag=printable(name)[:200], fault=found.fault)
        return found

    async def _earlier(self, kv: KeyValue, slicer: TimeSlicer) -> Flag | None:
        """Returns the newest valid definition between the key's creation and `kv`. Skips known versions."""
        known = self._known.get(kv.key)
        if (
            known is not None
            and known.kv.create_revision == kv.create_revision
            and known.kv.version == kv.version - 1
        ):
            return known.flag
        before = kv
        while True:
            if slicer.due:
                await slicer.pause()
            changes = self._node.state.changes(Selector(kv.key), before.mod_revision)
            assert not isinstance(changes, Failure)
            versions = [version for version, _ in islice(changes, PAGE_KEYS)]
            if not versions:
                return None
            for before in versions:
                if before.create_revision != kv.create_revision:
                    return None
                if slicer.due or len(before.value) > QUICK_BYTES:
                    await slicer.pause()
                if (known := self._known.get(kv.key)) is not None and (
                    before.mod_revision <= known.kv.mod_revision <= kv.mod_revision
                ):
                    return known.flag
                with contextlib.suppress(Fault):
                    return read_flag(name_of(kv.key), before.value)

    async def overruled(self, key: bytes, revision: int, slicer: TimeSlicer) -> Rollout | None:
        """Checks whether the write at `revision` left steps scheduled in a rollout that had been stopped or lowered.

        Returns the stopped rollout to write instead, or None if the written rollout may keep its scheduled steps.
        """
        changes = self._node.state.changes(Selector(key), revision + 1)
        if isinstance(changes, Failure):
            return None
        versions = []
        for kv, _ in list(islice(changes, VERSIONS_MAX)):
            if slicer.due or len(kv.value) > QUICK_BYTES:
                await slicer.pause()
            versions += rollouts_in([kv.value])
            if kv.version <= 1 or not (versions and versions[0].steps):
                break
        return overruled(versions)

    def forget(self, key: bytes) -> None:
        """Removes a deleted flag from the cache."""
        self._known.pop(key, None)

    def known_keys(self) -> list[bytes]:
        """Returns the keys of all flags that are in the cache."""
        return list(self._known)


def _is_of(stored: StoredFlag | None, kv: KeyValue) -> bool:
    return stored is not None and stored.kv.mod_revision == kv.mod_revision
