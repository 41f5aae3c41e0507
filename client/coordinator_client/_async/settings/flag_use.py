"""Reports to the cluster which feature flags a program evaluates, by storing each flag's time of last use."""

import time
from itertools import batched

from coordinator_client import errors
from coordinator_client._async.core.keys import KeySpace
from coordinator_client._async.core.own_rights import own_rights
from coordinator_client._model.operations import Put
from coordinator_client._model.records import Access
from coordinator_client._model.values import KeyValue
from coordinator_client._process import forks
from coordinator_client._process.shared_names import SharedNames
from coordinator_client._transport import io_async as io
from coordinator_common.flags import use
from coordinator_common.flags.table import FlagTable, encode_name
from coordinator_common.logs import log as _log

FIRST_S = 30.0
PERIOD_S = 600.0
TIMEOUT_S = 1.0
"""The timeout of each call that reports the use of flags. It is short, because an exiting program waits for it."""
PART_FLAGS = 100
"""The largest number of flags whose times of last use are written in one transaction."""
JOIN_TIMEOUT_S = 10.0


class UseReporter:
    """A background worker that stores when each flag was last evaluated, unless a recent time is already stored.

    It also reports for the process's forks, because a child that runs one job ends without closing anything.
    """

    def __init__(self, keys: KeySpace, table: FlagTable[KeyValue]) -> None:
        self._keys = keys
        self._table = table
        self._evaluated = table.evaluated = SharedNames()
        self._stop = io.Flag()
        self._worker: io.Worker | None = None
        forks.register(self)

    def restart_in_child(self) -> None:
        """Restarts the background worker in a forked child; see `forks`."""
        if self._worker is not None and not self._stop.is_set():
            self._worker = io.resume_in_child(self._run, "coordinator-flag-use")

    def start(self) -> None:
        """Begins to report."""
        self._worker = io.Worker(self._run, "coordinator-flag-use")

    async def close(self, *, reachable: bool) -> None:
        """Stops the background worker, and reports the last evaluations if a node is `reachable`."""
        self._stop.set()
        if self._worker is not None:
            await self._worker.join(JOIN_TIMEOUT_S)
        if reachable:
            await self._report()

    async def _run(self) -> None:
        pause_s = FIRST_S
        while not await self._stop.wait(pause_s):
            await self._report()
            pause_s = PERIOD_S

    async def _report(self) -> None:
        evaluated = self._evaluated.take(list(self._table.flags))
        if not evaluated:
            return
        try:
            rights = await own_rights(self._keys._connection, TIMEOUT_S)
            keys = {name: use.PREFIX + encode_name(name) for name in evaluated}
            names = {name for name, key in keys.items() if rights.allow(Access.WRITE, key)}
            if names and rights.allow(Access.READ, use.ROOT, prefix=True):
                await self._renew(names, use.ROOT, prefix=True)
                return
            for name in sorted(names):
                if rights.allow(Access.READ, keys[name]):
                    await self._renew({name}, keys[name], prefix=False)
        except errors.CoordinatorError as error:
            _log.debug("the use of feature flags could not be reported: %s", error)

    async def _renew(self, flags: set[str], key: str | bytes, *, prefix: bool) -> None:
        """Updates each time of last use of `flags` that is outdated.

        `key` and `prefix` select the keys from which the stored times are read.
        """
        found = await self._keys.range(key, prefix=prefix, local=True, timeout_s=TIMEOUT_S)
        known = {kv.name.removeprefix(use.ROOT): kv.value for kv in found.kvs}
        now_s = time.time()
        names, value = use.outdated(flags, known, now_s), use.write_time(now_s)
        for part in batched(names, PART_FLAGS, strict=False):
            puts = [Put(use.PREFIX + encode_name(name), value) for name in part]
            await self._keys.txn().then(*puts).commit(timeout_s=TIMEOUT_S)
