"""Lower bounds for the ages of revisions, which the members measure with their monotonic clocks.

The age of a revision is the time since it was written. Ages are computed from *marks*: a mark is a revision, together
with an event loop time at which that revision already existed.

An action that can't be undone, such as deleting old data, waits until the revision has reached the required age. So a
wrong wall clock can't make the action happen early. See "Ages" in `../DESIGN.md`.
"""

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
"""The file in the data folder in which the ages are saved.

It contains a checksum and a length, of four bytes each, followed by a log index and an `AgeReport` in MessagePack.
"""
PRECISION = 0.01
"""The fraction by which a revision's age may be underestimated, because marks that lie close together are dropped.

With this precision, a few thousand marks cover years.
"""
PERIOD_S_MIN, PERIOD_S_MAX = 1.0, 60.0
"""The bounds of the interval at which a member saves its ages and asks the voters for theirs.

The interval is shortest after a start, so that the saved ages keep growing even if the member restarts often.
"""
STOP_S = 0.5
"""How long a stopping member waits for its ages to be written to disk."""


class Ages:
    """Computes the ages of revisions from marks, saves them, and merges the ages that other members report."""

    def __init__(self, consensus: Consensus, state: StateMachine, disk: Disk | None) -> None:
        """`disk` is the data folder. If it is None, the ages are not saved."""
        self._consensus = consensus
        self._state = state
        self._disk = disk
        self._loop = asyncio.get_running_loop()
        self._marks: list[tuple[int, float]] = []
        """The marks, in ascending order of both the revision and the time."""
        self._cluster_id = 0
        self._index = 0
        """The marks describe the revisions of the cluster `_cluster_id`, up to the log entry with index `_index`."""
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
        """Adds a mark for the current revision, and saves the ages if due. Must be called regularly, after `start`."""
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
        """Returns whether it is time to ask the voters for their ages. It returns True only once in each interval."""
        due, self._question_due = self._question_due, False
        return due

    def report(self) -> AgeReport:
        """Returns this member's marks as ages, to be saved or sent to another member."""
        now = self._loop.time()
        ages = [(revision, int((now - at) * 1000)) for revision, at in self._marks]
        return AgeReport(self._cluster_id, ages)

    def learn(self, report: AgeReport) -> None:
        """Merges another member's ages into the marks, for the revisions that this member has applied."""
        if report.cluster_id == self._cluster_id:
            newest = self._state.revision
            self._merge([(min(revision, newest), age_ms) for revision, age_ms in report.ages_ms])

    def _merge(self, ages_ms: list[tuple[int, int]]) -> None:
        """Adds marks, given as revisions with ages, and drops marks that add little or nothing to their neighbours."""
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

    # --- the file. Losing it only lowers ages, so it is not synced, and I/O errors are ignored -------

    def start(self) -> None:
        """Loads the saved ages. The log must have been recovered before."""
        if self._disk is None:
            return
        with contextlib.suppress(OSError, msgspec.DecodeError):
            content = self._disk.read(FILE)
            body = content[8 : 8 + int.from_bytes(content[4:8])]
            if zlib.crc32(body) == int.from_bytes(content[:4]):
                index, report = msgspec.msgpack.decode(body, type=tuple[int, AgeReport])
                # Ignore a file that is ahead of the log: the log has lost entries, and new writes may reuse their
                # revisions.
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
