import pytest

from coordinator.state.commands import RequestId
from coordinator.state.model import KeyValue, Session
from coordinator.state.results import (
    Code,
    DeleteResult,
    Done,
    Failure,
    PutResult,
    RangeResult,
    SessionResult,
    TxnResult,
)
from coordinator.state.sessions import (
    RESULTS_MAX,
    RESULTS_SIZE_BYTES_MAX,
    RequestResults,
    Sessions,
)


def session(id: int) -> Session:
    return Session(id, 1000, None, (), 1)


def refused(answer: object) -> Code | None:
    return answer.code if isinstance(answer, Failure) else None


def test_sessions_are_listed_in_order() -> None:
    sessions = Sessions()
    for id in (5, 2, 9):
        sessions.open(session(id))
    assert [s.id for s in sessions.above(0)] == [2, 5, 9]
    assert [s.id for s in sessions.above(2)] == [5, 9]
    assert 5 in sessions and len(sessions) == 3
    assert sessions.end(5) == session(5)
    assert 5 not in sessions and sessions.get(5) is None
    assert [s.id for s in sessions.above(0)] == [2, 9]


def numbering() -> Sessions:
    """Sessions with only session 1."""
    sessions = Sessions()
    sessions.open(session(1))
    return sessions


def of(sessions: Sessions, id: int = 1) -> RequestResults:
    return sessions.results_of(id) or RequestResults()


def test_request_is_admitted_once() -> None:
    sessions = numbering()
    assert sessions.admit(RequestId(1, 1)) is None
    sessions.keep(1, 1, 7, Done())
    assert sessions.admit(RequestId(1, 1)) == (7, Done())
    assert sessions.admit(RequestId(1, 2)) is None


def test_acknowledged_results_are_deleted() -> None:
    sessions = numbering()
    for sequence in (3, 1, 2, 900):
        sessions.keep(1, sequence, sequence, Done())
    assert sessions.admit(RequestId(1, 3, 3)) == (3, Done())
    assert sorted(of(sessions).by_number) == [3, 900]
    assert refused(sessions.admit(RequestId(1, 2, 0))) is Code.REQUEST_ACKNOWLEDGED
    assert of(sessions).floor == 3
    assert refused(sessions.admit(RequestId(1, 3, 500))) is Code.REQUEST_ACKNOWLEDGED
    assert sorted(of(sessions).by_number) == [900]
    assert sessions.admit(RequestId(1, 500, 0)) is None


def test_acknowledging_far_ahead_is_quick() -> None:
    sessions = numbering()
    sessions.keep(1, 1, 1, Done())
    assert sessions.admit(RequestId(1, 2**63, 2**63)) is None
    assert (of(sessions).floor, of(sessions).by_number) == (2**63, {})


def test_the_number_of_stored_results_is_limited() -> None:
    sessions = numbering()
    for sequence in range(1, RESULTS_MAX + 1):
        assert sessions.admit(RequestId(1, sequence)) is None
        sessions.keep(1, sequence, 1, Done())
    assert refused(sessions.admit(RequestId(1, RESULTS_MAX + 1))) is Code.REQUEST_WINDOW
    assert sessions.admit(RequestId(1, 5)) == (1, Done())
    assert sessions.admit(RequestId(1, RESULTS_MAX + 1, 2)) is None


def test_the_size_of_stored_results_is_limited() -> None:
    half = PutResult(b"a", KeyValue(b"a", b"x" * (RESULTS_SIZE_BYTES_MAX // 2), 2, 2, 1, 0))
    sessions = numbering()
    for sequence in (1, 2):
        assert sessions.admit(RequestId(1, sequence)) is None
        sessions.keep(1, sequence, 2, half)
    assert of(sessions).size_bytes > RESULTS_SIZE_BYTES_MAX
    assert refused(sessions.admit(RequestId(1, 3))) is Code.REQUEST_WINDOW
    assert sessions.admit(RequestId(1, 2)) == (2, half)
    assert sessions.admit(RequestId(1, 3, 2)) is None


def test_sizes_of_results_are_those_of_the_first_release() -> None:
    """All members must refuse the same requests, even if they run different versions."""
    kv = KeyValue(b"k", b"v", 1, 2, 3, 0)
    parts = (
        PutResult(b"k"),
        PutResult(b"k", kv),
        RangeResult((kv, kv), (b"a",), True, 3),
        DeleteResult(2, (kv, kv)),
    )
    ended = SessionResult(Session(7, 1000, None, (), 5), 1)
    sessions = numbering()
    results = (Done(), *parts, ended, TxnResult(True, parts))
    for number, result in enumerate(results):
        sessions.keep(1, number, 2, result)
    assert [kept.size_bytes for kept in of(sessions).by_number.values()] == [
        3,
        7,
        17,
        32,
        27,
        12,
        88,
    ]


def test_the_size_shrinks_when_results_are_acknowledged() -> None:
    sessions = numbering()
    for sequence in (1, 2, 3, 4, 900):
        sessions.keep(1, sequence, 1, Done())
    assert of(sessions).size_bytes % 5 == 0 < of(sessions).size_bytes
    one = of(sessions).size_bytes // 5
    for acknowledged_below, left in ((3, 3), (4, 2), (500, 1), (901, 0)):
        sessions.admit(RequestId(1, 901, acknowledged_below))
        assert (len(of(sessions).by_number), of(sessions).size_bytes) == (left, left * one)


@pytest.mark.parametrize("limit", ["count", "size"])
def test_a_full_window_is_predicted_without_changing_it(limit: str) -> None:
    sessions = Sessions()
    sessions.open(session(1))
    assert sessions.foresee(RequestId(1, 1)) is None
    value = b"x" * (RESULTS_SIZE_BYTES_MAX // 2 if limit == "size" else 1)
    last = 2 if limit == "size" else RESULTS_MAX
    for sequence in range(1, last + 1):
        assert sessions.foresee(RequestId(1, sequence)) is None
        sessions.keep(1, sequence, 2, PutResult(b"a", KeyValue(b"a", value, 2, 2, 1, 0)))
    requests = sessions.results_of(1)
    assert requests is not None
    before = (requests.floor, dict(requests.by_number), requests.size_bytes)
    assert refused(sessions.foresee(RequestId(1, last + 1))) is Code.REQUEST_WINDOW
    assert refused(sessions.foresee(RequestId(1, last + 1, 1))) is Code.REQUEST_WINDOW
    # The window does not refuse an earlier request, a request that acknowledges others, a request that is too late, or
    # a request of another session.
    assert sessions.foresee(RequestId(1, last)) is None
    assert sessions.foresee(RequestId(1, last + 1, 2)) is None
    assert sessions.foresee(RequestId(1, 1, 2)) is None
    assert sessions.foresee(RequestId(2, last + 1)) is None
    assert (requests.floor, requests.by_number, requests.size_bytes) == before


def test_requests_end_with_their_session() -> None:
    sessions = numbering()
    sessions.keep(1, 1, 1, Done())
    sessions.end(1)
    sessions.open(session(1))
    assert sessions.admit(RequestId(1, 1)) is None


def test_frozen_sessions_do_not_change() -> None:
    sessions = Sessions()
    for id in (2, 1):
        sessions.open(session(id))
        sessions.keep(id, 1, 1, Done())
    first = sessions.freeze(1)
    sessions.admit(RequestId(1, 9, 9))
    second = sessions.freeze(1)
    sessions.keep(1, 9, 9, Done())
    sessions.end(2)
    sessions.open(session(3))
    for frozen, floor, results in ((first, 0, [1]), (second, 9, [])):
        pages = list(frozen.sessions())
        assert [entry for page in pages for entry in page] == [(session(1), floor), (session(2), 0)]
        kept = dict(entry for page in frozen.results() for entry in page)
        assert list(kept) == [1, 2]
        assert (kept[1].floor, list(kept[1].by_number)) == (floor, results)
        assert bool(kept[1].size_bytes) is bool(results)
        assert list(kept[2].by_number) == [1]
        frozen.release()
    assert (of(sessions).floor, list(of(sessions).by_number)) == (9, [9])


def test_results_are_copied_once_after_a_freeze() -> None:
    sessions = numbering()
    sessions.keep(1, 1, 1, Done())
    before = of(sessions)
    sessions.freeze(1)
    sessions.keep(1, 2, 1, Done())
    after = of(sessions)
    assert after is not before and list(before.by_number) == [1]
    sessions.keep(1, 3, 1, Done())
    assert of(sessions) is after


def sums(sessions: Sessions) -> tuple[int, int, int]:
    return (sessions.hash_of_sessions, sessions.hash_of_results, sessions.size_bytes)


def test_hashes_and_sizes_depend_only_on_the_content() -> None:
    sessions, seen = Sessions(), [(0, 0, 0)]

    def new() -> bool:
        seen.append(sums(sessions))
        return seen[-1] not in seen[:-1]

    sessions.open(session(1))
    sessions.open(session(2))
    assert new()
    sessions.keep(1, 1, 7, Done())
    assert new()
    sessions.keep(1, 2, 7, Done())
    assert new()
    sessions.admit(RequestId(1, 3, 3))
    assert new(), "acknowledgements are part of the state"
    assert seen[-1][2] == seen[1][2]
    sessions.end(1)
    sessions.open(session(1))
    assert sums(sessions) == seen[1]
    sessions.end(1)
    sessions.end(2)
    assert sums(sessions) == seen[0]


def test_different_results_have_different_hashes() -> None:
    hashes = set()
    for id, sequence, revision, result in (
        (1, 1, 7, Done()),
        (2, 1, 7, Done()),
        (1, 2, 7, Done()),
        (1, 1, 8, Done()),
        (1, 1, 7, PutResult(b"")),
    ):
        sessions = numbering()
        sessions.open(session(2))
        sessions.keep(id, sequence, revision, result)
        hashes.add(sessions.hash_of_results)
    assert len(hashes) == 5
