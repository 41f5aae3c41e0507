"""A scrub checks memory: it recomputes the hashes and the size of the whole state, and compares them with the digest.

The digest consists of sums of hashes, which the state machine updates with each change (`digest.py`). A difference
between the recomputed sums and the digest means that memory does not hold what was applied, because of a flipped bit or
a mistake in the code. A scrub runs on the event loop, in small steps.
"""

from collections.abc import Generator, Iterator, Sequence

import msgspec

from coordinator.state.accounts import hash_of_account, size_of_account
from coordinator.state.archive import Gap, OldVersion
from coordinator.state.digest import (
    RECORD_OVERHEAD_BYTES,
    DigestParts,
    contribution_of,
    contribution_of_steps,
    encode,
    hash_of,
    hash_of_floor,
    hash_of_result,
    size_of_key,
)
from coordinator.state.frozen_state import PAGE_RECORDS_MAX, PAGE_SIZE_BYTES, FrozenState
from coordinator.state.model import Batch
from coordinator.state.sessions import RequestResults, size_of_result, size_of_session
from coordinator.state.znodes.tree import contribution_of_folder

RECORD_SIZE_BYTES = 2048
"""The number of bytes that count as one record in the `budget` of `Scrub.step`, so that large records cost more."""


class ScrubResult(msgspec.Struct, frozen=True):
    """The result of a scrub."""

    revision: int
    """The revision of the state that was checked."""
    damaged: tuple[str, ...]
    """The parts of the state that don't match the digest, by their names in `DigestParts`; empty if all is well."""


Step = Generator[int, None, int]
"""A generator that checks one part of the state.

It yields how many records it has visited since its last yield, and returns the sum of the hashes of the records that it
checked.

It may check far fewer records than it visits: records that were added after the scrub began are skipped, and a page
(the records that are read at once) can consist of such records alone.
"""


class Scrub:
    """Checks the state as it was when the scrub began, while the state machine goes on."""

    def __init__(self, state: FrozenState, kept: DigestParts) -> None:
        self._state = state
        self._kept = kept
        self._size = 0
        self._found: list[int] = []
        self._steps: Iterator[int] = self._run()
        self._result: ScrubResult | None = None

    def step(self, budget: int) -> ScrubResult | None:
        """Checks about `budget` records, but at least one page. Must be called on the event loop.

        Returns None while there is more to check, then the result.
        """
        while self._result is None and budget > 0:
            size, looked_at = self._size, next(self._steps, None)
            if looked_at is None:
                self._finish()
            else:
                budget -= max(looked_at, (self._size - size) // RECORD_SIZE_BYTES)
        return self._result

    def release(self) -> None:
        """Cancels the scrub; does nothing if it is complete. `step` must not be called any more."""
        self._state.release()

    def _finish(self) -> None:
        keys, history, sessions, results, counters, accounts, archive = self._found
        found = DigestParts(
            keys, history, sessions, results, counters, accounts, archive, self._size
        )
        damaged = [
            name
            for name, one, other in zip(DigestParts._fields, self._kept, found, strict=True)
            if one != other
        ]
        self._result = ScrubResult(self._state.head.revision, tuple(damaged))
        self._state.release()

    def _run(self) -> Iterator[int]:
        for part in (
            self._keys(),
            self._history(),
            self._sessions(),
            self._results(),
            self._counters(),
            self._accounts(),
            self._archive(),
        ):
            self._found.append((yield from part))

    def _keys(self) -> Step:
        sum = 0
        for page in self._state.keys_now():
            size = 0
            for kv in page:
                sum += hash_of(kv)
                size += size_of_key(kv)
            self._size += size
            # A page below the size limit may have visited up to PAGE_RECORDS_MAX keys, including keys that did not
            # exist yet when the scrub began. So that maximum is charged to the budget.
            yield len(page) if size >= PAGE_SIZE_BYTES else PAGE_RECORDS_MAX
        return sum

    def _history(self) -> Step:
        sum = 0
        for batch in self._state.batches():
            sum += yield from self._batch(batch)
        return sum

    def _batch(self, batch: Batch) -> Step:
        sum = 0
        if batch.znode_steps is not None:
            sum, size = contribution_of_steps(batch.revision, batch.znode_steps)
            self._size += size
        for place, event in enumerate(batch.events):
            _, _, hash, size = contribution_of(batch.revision, place, event, batch.stamp)
            sum += hash
            self._size += size
            yield 1
        return sum

    def _sessions(self) -> Step:
        sum = 0
        for page in self._state.sessions.sessions():
            for session, _ in page:
                sum += hash_of(session)
                self._size += size_of_session(session)
            yield PAGE_RECORDS_MAX
        return sum

    def _results(self) -> Step:
        sum = 0
        for page in self._state.sessions.results():
            for id, results in page:
                sum += yield from self._results_of(id, results)
            yield PAGE_RECORDS_MAX
        return sum

    def _results_of(self, id: int, results: RequestResults) -> Step:
        sum = hash_of_floor(id, results.floor)
        for sequence, stored in results.by_number.items():
            encoded = encode(stored.result)
            sum += hash_of_result(id, sequence, stored.revision, encoded, stored.nonce)
            self._size += size_of_result(stored.result, encoded) + RECORD_OVERHEAD_BYTES
            yield 1
        return sum

    def _counters(self) -> Step:
        sum = 0
        for page in self._state.counters():
            for parent, number in page:
                sum += hash_of((parent, number))
                self._size += len(parent) + RECORD_OVERHEAD_BYTES
            yield PAGE_RECORDS_MAX
        for folders in self._state.folders():
            for hash, size in map(contribution_of_folder, folders):
                sum += hash
                self._size += size
            yield PAGE_RECORDS_MAX if sum else 0
        return sum

    def _accounts(self) -> Step:
        sum = 0
        for page in self._state.accounts.records():
            for record in page:
                sum += hash_of_account(record)
                self._size += size_of_account(record)
            yield PAGE_RECORDS_MAX
        return sum

    def _archive(self) -> Step:
        sum = 0
        for versions in self._state.archive.versions():
            sum += self._archived(versions)
            yield PAGE_RECORDS_MAX
        for gaps in self._state.archive.gaps():
            sum += self._archived(gaps)
            yield PAGE_RECORDS_MAX
        return sum

    def _archived(self, records: Sequence[OldVersion | Gap]) -> int:
        self._size += sum(record.size_bytes for record in records)
        return sum(map(hash_of, records))
