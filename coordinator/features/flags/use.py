"""Records when this node last evaluated each flag for a client.

The client library writes the same records for the flags that a program evaluates itself.
"""

import asyncio

import structlog

from coordinator.errors import RequestError
from coordinator.node.interface import Node
from coordinator.plugins.interface import Background
from coordinator.state.commands import DeleteRange, Put, Range, Selector, Txn, Write
from coordinator.state.results import RangeResult
from coordinator.state.view import with_prefix
from coordinator.work.steps import TimeSlicer
from coordinator_common.flags import use
from coordinator_common.flags.table import PREFIX as FLAGS
from coordinator_common.flags.table import encode_name

PERIOD_S = 60.0
ORPHANS_MAX = 10_000
"""One write removes at most this many records whose flags have been deleted."""
PAGE_RECORDS = 500
WRITE_S = 5.0
STOP_S = 0.3
"""How long a stopping node tries to write the remaining records."""

log = structlog.get_logger()


def key_of_use(name: str) -> bytes:
    """Returns the key with the time at which a flag was last evaluated."""
    return use.PREFIX + encode_name(name)


class UseRecorder:
    """Stores the time of the last evaluation of each flag that this node evaluates."""

    def __init__(self, node: Node) -> None:
        """`node` must have the rights of the system user."""
        self._node = node
        self.evaluated: set[str] = set()
        """The flags that were evaluated since the last call of `record`."""

    def register(self, background: Background) -> None:
        """Arranges for the records to be written periodically, and once more when the node stops."""
        background.on_stop(lambda: self.record(STOP_S))
        background.task("flags: record their use", self._run)

    async def _run(self) -> None:
        while True:
            await asyncio.sleep(PERIOD_S)
            await self.record()

    async def record(self, timeout_s: float = WRITE_S) -> None:
        """Stores the current time for each evaluated flag, if no other node has done so recently."""
        names = {name for name in self.evaluated if self._has_flag(key_of_use(name))}
        self.evaluated = set()
        known, now_s = {}, self._node.clock.now_s()
        for name in names:
            if (kv := self._node.state.get(key_of_use(name))) is not None:
                known[name] = kv.value
        value = use.write_time(now_s)
        puts = [Put(key_of_use(name), value) for name in use.outdated(names, known, now_s)]
        # Delete the records of deleted flags, including records that programs wrote. These records are not charged to
        # any user, so no per-user limit keeps them from piling up.
        deletes = [DeleteRange(Selector(key)) for key in await self._orphans()]
        if not puts and not deletes:
            return
        deadline = asyncio.get_running_loop().time() + timeout_s
        try:
            await self._node.propose(Write(Txn((), (*puts, *deletes))), deadline)
        except RequestError as error:
            log.debug("the use of feature flags could not be recorded", reason=error.reason)

    def _has_flag(self, record: bytes) -> bool:
        return self._node.state.get(FLAGS + record.removeprefix(use.PREFIX)) is not None

    async def _orphans(self) -> list[bytes]:
        """Returns the keys of records whose flags are gone."""
        found, slicer, after = list[bytes](), TimeSlicer(self._node.user), b""
        while len(found) < ORPHANS_MAX:
            page = Range(with_prefix(use.PREFIX), limit=PAGE_RECORDS, start_after=after)
            records = self._node.state.range(page, counted=False)
            assert isinstance(records, RangeResult)
            if not records.kvs:
                break
            found += [kv.key for kv in records.kvs if not self._has_flag(kv.key)]
            after = records.kvs[-1].key
            await slicer.step()
        return found[:ORPHANS_MAX]
