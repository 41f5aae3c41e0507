"""Takes this node's backups when they are due.

Each node has its own schedule, so the other nodes go on taking backups when one node is lost.

After a failure, the node logs what to do, and tries again within five minutes.
"""

import asyncio
import errno
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NoReturn

import structlog

from coordinator.errors import DamageError, RequestError
from coordinator.features.backups.folder import Backup, BackupFolder, surplus
from coordinator.features.backups.settings import BackupSettings
from coordinator.features.backups.trial import Trial, Unloadable
from coordinator.limit_log import report_sweep
from coordinator.metrics.measures import BackupStatus
from coordinator.plugins.interface import Host
from coordinator.serving.feed import catch_up
from coordinator.settings.core import MIB
from coordinator.state.model import SYSTEM

CHUNK_SIZE_BYTES = 4 * MIB
LOOK_S = 60.0
"""How often the folder is listed, to notice that files are gone or that the clock was set."""
PAUSE_S_MIN = 1.0
PAUSE_S_MAX = 300.0
"""The retry delay doubles from `PAUSE_S_MIN` up to this limit or the backup interval, whichever is shorter."""


log = structlog.get_logger()


def setup(host: Host) -> None:
    """Registers the task that takes backups."""
    schedule = Schedule(host)
    host.on_stop(schedule.close)
    host.task("backups", schedule.run)


def next_slot_s(after_s: float, interval_s: int, place: int, members: int) -> float:
    """Returns when a member's next backup is due.

    The members' backups are spread evenly over the interval, because taking a snapshot slows a member down.
    """
    return after_s + interval_s - (after_s - place * interval_s // members) % interval_s


def explain(error: OSError | DamageError | RequestError | Unloadable, folder: Path) -> str:
    """Returns one sentence that says what is wrong, and what to do."""
    if isinstance(error, RequestError):
        return f"no snapshot for a backup: {error.message}"
    if isinstance(error, Unloadable):
        return (
            f"a backup for {folder} could not be loaded, and was discarded ({error}): use those of the other "
            "members, and replace this one if that lasts"
        )
    if isinstance(error, DamageError):
        return f"a backup in {folder} was damaged when it was read back: check that disk, and the one of data_dir"
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return (
            f"no room for a backup in {folder}: free space there, move older backups away, or set backup_dir to a "
            "larger disk"
        )
    if error.errno in (errno.ENOENT, errno.ENOTDIR) and not folder.is_dir():
        return f"there is no folder {folder} for backups: create or mount it, or correct backup_dir"
    advice = "check the disk"
    if error.errno == errno.EROFS:
        advice = "mount it writable; with systemd, name it in the unit's ReadWritePaths and restart the node"
    elif isinstance(error, PermissionError):
        advice = "make the node's user its owner"
    return f"can't write backups to {folder} ({error.strerror}): {advice}"


class Schedule:
    """The backups of one node. A failure only changes `BackupStatus`: the node and older backups are not affected."""

    def __init__(self, host: Host) -> None:
        self._settings = host.settings.of(BackupSettings)
        self._path = Path(self._settings.backup_dir)
        self._data_dir = Path(host.settings.data_dir)
        self._node = host.acting_as(SYSTEM).node
        self._interval_s = round(self._settings.backup_interval_ms / 1000)
        self._status = host.measures.backups = BackupStatus(self._interval_s)
        self._trial = Trial()
        self._untried = ""
        """Why the test that loads the newest backup could not run, or an empty string if it ran."""
        self._thread = ThreadPoolExecutor(1, "backup")
        """A dedicated thread for file operations, because a network file system may hang.

        A single thread also keeps the operations in order when the task that awaits one of them is cancelled.
        """

    async def run(self) -> NoReturn:
        """Takes backups until it is cancelled."""
        pause_s = PAUSE_S_MIN
        while True:
            try:
                wait_s = await self._step()
                self._status.error, pause_s = self._untried, PAUSE_S_MIN
            except (OSError, DamageError, RequestError, Unloadable) as error:
                self._status.error = await self._on_thread(explain, error, self._path)
                log.error(self._status.error)
                wait_s, pause_s = pause_s, min(2 * pause_s, PAUSE_S_MAX, self._interval_s)
            await asyncio.sleep(wait_s)

    def close(self) -> None:
        """Kills a running test of a backup, and shuts down the thread without waiting for it."""
        self._trial.close()
        self._thread.shutdown(wait=False)

    async def _step(self) -> float:
        """Takes a backup if one is due; returns how long to wait until the next step."""
        node, status = self._node, self._status
        cluster_id, clock = node.state.cluster_id, node.clock
        folder = BackupFolder(self._path, node.member.name, cluster_id)
        backups = await self._on_thread(folder.backups, clock.now_s())
        status.newest_s = backups[-1].taken_s if backups else 0.0
        if not cluster_id or not clock.known:
            return PAUSE_S_MIN
        if backups and (wait_s := self._due_s(status.newest_s) - clock.now_s()) > 0:
            return min(wait_s, LOOK_S)
        taken_s = clock.now_s()
        # Catch up with the leader first. Otherwise a disconnected member would save old data as a new backup.
        if not await catch_up(self._node):
            return PAUSE_S_MIN
        backup = await self._write(folder, taken_s)
        status.newest_s = backup.taken_s
        log.info("saved a backup", file=str(self._path / backup.name))
        kept = self._settings.backup_files_min, self._settings.backup_days_min
        for each in surplus([*backups, backup], *kept):
            report_sweep("backups")
            await self._on_thread(folder.remove, each)
        return 0.0

    def _due_s(self, newest_s: float) -> float:
        name = self._node.member.name
        names = sorted({name, *(member.peer.name for member in self._node.members())})
        return next_slot_s(newest_s, self._interval_s, names.index(name), len(names))

    async def _write(self, folder: BackupFolder, taken_s: float) -> Backup:
        try:
            # Before taking a snapshot, check that the folder is writable and has room. The size of the previous
            # snapshot serves as an estimate.
            await self._begin(folder, self._node.consensus_status.snapshot_size_bytes)
            async with self._node.save() as save:
                await self._begin(folder, save.file.size)
                for offset in range(0, save.file.size, CHUNK_SIZE_BYTES):
                    chunk = await save.file.read(offset, CHUNK_SIZE_BYTES)
                    await self._on_thread(folder.add, chunk)
            await self._try(await self._on_thread(folder.read_back))
            return await self._on_thread(folder.finish, taken_s, save.revision)
        except BaseException:
            self._thread.submit(folder.discard)
            raise

    async def _try(self, file: Path) -> None:
        """Test-loads a backup. If the test can't run, the backup is kept anyway, and the reason is reported."""
        reason = await self._on_thread(self._trial.run, file, self._node.state.size_bytes)
        self._untried = reason and (
            f"the newest backup in {self._path} has the right checksum, but was not loaded, as {reason}"
        )
        if self._untried:
            log.error(self._untried)

    async def _begin(self, folder: BackupFolder, size_bytes: int) -> None:
        limits = self._node.limits
        # The node needs room for its journal to grow, and for its next snapshot.
        journal_bytes = max(limits.journal_size_bytes_max, self._node.state.size_bytes)
        reserve_bytes = limits.disk_free_bytes_min + journal_bytes + size_bytes
        await self._on_thread(folder.begin, size_bytes, self._data_dir, reserve_bytes)

    async def _on_thread[*ArgumentsT, ResultT](
        self, call: Callable[[*ArgumentsT], ResultT], *arguments: *ArgumentsT
    ) -> ResultT:
        return await asyncio.get_running_loop().run_in_executor(self._thread, call, *arguments)
