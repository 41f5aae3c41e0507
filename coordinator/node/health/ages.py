"""How old revisions are at least, as members have measured it with their monotonic clocks.

What can't be undone waits for such an age, so no wall clock can bring it forward. See "Ages" in `../DESIGN.md`.
"""

from __future__ import annotations

import asyncio
import contextlib
import zlib
from bisect import bisect_left
from operator import itemgetter

import msgspec

from coordinator.consensus.disk import Disk
from coordinator.consensus.interface import Consensus
from coordinator.node.messages import AgeReport
from coordinator.state.machine import StateMachine

FILE = "ages"
"""Has a checksum and a length, of four bytes each, and then an index of the log with an `AgeReport`."""
PRECISION = 0.01
"""The share of its age that a revision may lose, so that some thousand marks cover years."""
PERIOD_S_MIN, PERIOD_S_MAX = 1.0, 60.0
"""How often ages are saved and asked for: most often after a start, so that they grow even if no process lasts."""
STOP_S = 0.5
"""How long a member that stops waits for the disk."""


class Ages:
    """Keeps *marks*: a revision, and a time of the event loop at which it existed already."""

    def __init__(self, consensus: Consensus, state: StateMachine, disk: Disk | None) -> None:
        """`disk`: the data folder; None: nothing is saved."""
        self._consensus = consensus
        self._state = state
        self._disk = disk
        self._loop = asyncio.get_running_loop()
        self._marks: list[tuple[int, float]] = []
        """Ascending in both fields."""
        self._cluster_id = 0
        self._index = 0
        """The marks are about the log of that cluster, up to this index."""
        self._began_at = self._loop.time()
        self._next_at = self._began_at + PERIOD_S_MIN
        self._question_due = False
        self._saving: asyncio.Future[None] | None = None

    def age_ms(self, revision: int) -> int:
        """Returns how much time has certainly passed since a revision was written."""
        position = bisect_left(self._marks, revision, key=itemgetter(0))
        if position == len(self._marks) or self._cluster_id != self._state.cluster_id:
            return 0
        return int((self._loop.time() - self._marks[position][1]) * 1000)

    def check(self, now: float) -> None:
        """Must be called regularly, after `start`."""
        state = self._state
        if state.cluster_id <= 0:
            return
        if state.cluster_id != self._cluster_id:
            self._cluster_id, self._index, self._marks = state.cluster_id, 0, []
        if not self._marks or state.revision > self._marks[-1][0]:
            self._marks.append((state.revision, now))
        if now >= self._next_at:
            self._next_at = now + min(max((now - self._began_at) / 4, PERIOD_S_MIN), PERIOD_S_MAX)
            self._merge([])
            self._save()
            self._question_due = True

    def take_question(self) -> bool:
        """Returns whether the voters should be asked for their reports, which is true once in a period."""
        due, self._question_due = self._question_due, False
        return due

    def report(self) -> AgeReport:
        """Returns what this member knows."""
        now = self._loop.time()
        ages = [(revision, int((now - at) * 1000)) for revision, at in self._marks]
        return AgeReport(self._cluster_id, ages)

    def learn(self, report: AgeReport) -> None:
        """Takes what another member knows about the revisions that this one has."""
        if report.cluster_id == self._cluster_id:
            newest = self._state.revision
            self._merge([(min(revision, newest), age_ms) for revision, age_ms in report.ages_ms])

    def _merge(self, ages_ms: list[tuple[int, int]]) -> None:
        """Adds marks, and drops those that say little or nothing more than their neighbours."""
        now = self._loop.time()
        added = [(revision, now - age_ms / 1000) for revision, age_ms in ages_ms]
        kept: list[tuple[int, float]] = []
        for revision, at in sorted(self._marks + added, key=itemgetter(1)):
            if kept and revision <= kept[-1][0]:
                continue
            if len(kept) > 1 and at - kept[-2][1] <= (now - at) * PRECISION:
                kept.pop()
            kept.append((revision, at))
        self._marks = kept

    # --- the file: without it ages are only lower, so it is not synced, and its errors are ignored ----

    def start(self) -> None:
        """Continues with the saved ages. The log must have been recovered."""
        if self._disk is None:
            return
        with contextlib.suppress(OSError, msgspec.DecodeError):
            content = self._disk.read(FILE)
            body = content[8 : 8 + int.from_bytes(content[4:8])]
            if zlib.crc32(body) == int.from_bytes(content[:4]):
                index, report = msgspec.msgpack.decode(body, type=tuple[int, AgeReport])
                # A log that has lost entries may give their revisions to new writes.
                if index <= self._consensus.status.last_index:
                    self._cluster_id, self._index = report.cluster_id, index
                    self._merge(report.ages_ms)
        self._save()

    async def stop(self) -> None:
        """Saves the ages for the last time. Idempotent."""
        if self._saving is not None:
            self._save()
            saving, self._saving, self._disk = self._saving, None, None
            await asyncio.wait([saving], timeout=STOP_S)

    def _save(self) -> None:
        if self._disk is not None and (self._saving is None or self._saving.done()):
            self._index = max(self._index, self._consensus.status.applied_index)
            body = msgspec.msgpack.encode((self._index, self.report()))
            self._saving = self._loop.run_in_executor(None, _write, self._disk, body)


def _write(disk: Disk, body: bytes) -> None:
    with contextlib.suppress(OSError):
        try:
            disk.overwrite(FILE, zlib.crc32(body).to_bytes(4) + len(body).to_bytes(4) + body)
        finally:
            disk.close(FILE)
