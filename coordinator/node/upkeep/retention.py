"""Lets the leader drop old versions from the archive (`state/archive.py`).

The archive keeps earlier versions of configuration documents and feature flags, even after compaction. Its keys are
divided into *groups*, mainly one for each application. A *record* is either an archived version, or a marker for
versions of a group that were dropped (`Gap`).

A version *expires*, and is dropped, when it is not among the newest versions of its key and was replaced long enough
ago. If the archive is still too large, the largest group loses the oldest version of its largest key, repeatedly, until
the archive fits. So lack of space costs an application no versions while another application takes more space.
Likewise, it costs a document no versions while another document of the same application takes more space.

A version counts as its key, its value and 512 bytes. An archive that was too large is trimmed to 5 % below its limit.
"""

from collections.abc import Iterable, Iterator
from heapq import heappop, heappush
from itertools import count, islice

from coordinator.consensus.interface import Consensus, Role
from coordinator.limit_log import report_sweep
from coordinator.node.health.ages import Ages
from coordinator.node.upkeep.compaction import room_for
from coordinator.node.writes.internal_proposer import InternalProposer, Offer
from coordinator.settings.core import Limits, Timing
from coordinator.state.archive import Archive, Gap, OldVersion, Scope
from coordinator.state.commands import TrimArchive
from coordinator.state.machine import StateMachine

RECORDS_MAX = 2000
"""The most records that one command drops."""
DROPPED_BYTES_MAX = 32 * 1024 * 1024
"""The limit for the bytes that one command drops. It is needed because every member has to hash the dropped data."""
NAMES_BYTES_MAX = 128 * 1024
"""The limit for the total size of the key names and group names in one command."""
SLACK = 20
"""An archive that is too large is trimmed to 1/SLACK below its limit, so that trimming is rarely needed."""
PERIOD_S = 1.0
PAGE_KEYS = 1000
"""The number of keys that are checked for expired versions in each period."""

Record = OldVersion | Gap


class Retention:
    """Keeps the archive within the limits of the leader."""

    def __init__(
        self,
        consensus: Consensus,
        state: StateMachine,
        limits: Limits,
        timing: Timing,
        offer: Offer,
        ages: Ages,
    ) -> None:
        self._ages = ages
        self._consensus = consensus
        self._state = state
        self._limits = limits
        self._timing = timing
        self._proposer = InternalProposer(offer, "trim the archive")
        self._next_at = 0.0
        self._checked_key = b""

    def check(self, now: float) -> None:
        """Proposes to drop versions if this member leads, and some have expired or the archive is too large."""
        state, archive = self._state, self._state.archive
        if not archive.size_bytes or self._proposer.busy:
            return
        if self._consensus.status.role is not Role.LEADER:
            return
        command = None
        if now >= self._next_at:
            self._next_at = now + PERIOD_S
            command = trim(self._expired())
        # When the state gets close to its quota, history is compacted before the archive is trimmed. So the size of
        # history does not reduce the room for the archive.
        others = state.size_bytes - state.history_size_bytes - archive.size_bytes
        size_max = min(self._limits.archive_size_bytes_max, room_for(state, self._limits, others))
        if command is None and archive.size_bytes > size_max:
            command = trim(excess(archive, size_max - size_max // SLACK))
        if command is not None:
            report_sweep("archived versions")
            self._proposer.propose(command)

    def _expired(self) -> Iterator[OldVersion]:
        """Yields the expired versions of the next page of keys."""
        keys = self._state.archive.versions
        age_ms, age_ms_min = self._ages.age_ms, self._timing.archive_age_ms_min
        page = keys.keys_after(self._checked_key, PAGE_KEYS)
        for key in page:
            versions = keys.get(key)
            assert versions is not None
            for version in islice(
                versions, max(versions.count - self._limits.archive_versions_min, 0)
            ):
                if age_ms(version.end_revision) < age_ms_min:
                    break
                yield version
            self._checked_key = key
        if len(page) < PAGE_KEYS:
            self._checked_key = b""


def trim(records: Iterable[Record]) -> TrimArchive | None:
    """Returns a command that drops the first records, as many as one command may, or None if there are no records."""
    revisions: dict[bytes, int] = {}
    groups: list[bytes] = []
    dropped = names = 0
    for record in islice(records, RECORDS_MAX):
        if isinstance(record, Gap):
            groups.append(record.name)
            names += len(record.name)
        else:
            names += 0 if record.kv.key in revisions else len(record.kv.key)
            revisions[record.kv.key] = record.kv.mod_revision
        dropped += record.size_bytes
        if dropped >= DROPPED_BYTES_MAX or names >= NAMES_BYTES_MAX:
            break
    return TrimArchive(tuple(revisions.items()), tuple(groups)) if dropped else None


def excess(archive: Archive, size_bytes_max: int) -> Iterator[Record]:
    """Yields the records that must be dropped for the archive to fit into `size_bytes_max`."""
    left = archive.size_bytes - size_bytes_max
    groups = ((size, _records_of(archive, group)) for group, size in archive.largest_groups())
    for record in _from_the_largest(groups):
        if left <= 0:
            return
        left -= record.size_bytes
        yield record


def _records_of(archive: Archive, group: bytes) -> Iterator[Record]:
    """Yields the records of a group in the order in which they are dropped."""
    yield from _from_the_largest(
        (versions.size_bytes, iter(versions)) for versions in archive.largest_keys(group)
    )
    if (gap := archive.gap(Scope.GROUP, group)) is not None:
        yield gap


def _from_the_largest[RecordT: Record](
    sources: Iterator[tuple[int, Iterator[RecordT]]],
) -> Iterator[RecordT]:
    """Yields records, always from the source that has the most bytes left.

    `sources` yields pairs of a source's size and its records, the largest source first.
    """
    begun: list[tuple[int, int, Iterator[RecordT]]] = []  # a heap of (-size left, number, records)
    numbers = count()
    waiting = next(sources, None)
    while begun or waiting:
        if waiting and (not begun or waiting[0] > -begun[0][0]):
            heappush(begun, (-waiting[0], next(numbers), waiting[1]))
            waiting = next(sources, None)
        negative_size, number, records = heappop(begun)
        if (record := next(records, None)) is not None:
            yield record
            heappush(begun, (negative_size + record.size_bytes, number, records))
