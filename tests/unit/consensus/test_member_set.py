from collections.abc import Callable

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from coordinator.consensus.interface import Peer
from coordinator.consensus.journal import MEMBERS, Journal
from coordinator.consensus.member_set import (
    MEMBERS_MAX,
    REMOVED_MAX,
    ConfigurationHistory,
    MemberSet,
    decode_member_set,
    encode_member_set,
    member_set_of,
    moved,
    promoted,
    read_members,
    with_learner,
    without,
)
from coordinator.errors import FatalError, RequestError, Status
from tests.unit.consensus.faults import FaultDisk
from tests.unit.consensus.stage import make_peers

THREE = member_set_of(make_peers(3))
FOURTH = Peer(4, "n4", "127.0.0.1:4")


def test_a_learner_joins_is_promoted_moves_and_leaves() -> None:
    four = with_learner(THREE, FOURTH)
    assert four.voters == {1, 2, 3}
    assert [peer.voter for peer in four.peers] == [True, True, True, False]
    voting = promoted(four, 4)
    assert voting.voters == {1, 2, 3, 4}
    elsewhere = moved(voting, 4, "127.0.0.1:44")
    assert elsewhere.peers[3] == Peer(4, "n4", "127.0.0.1:44")
    left = without(elsewhere, 1)
    assert left.voters == {2, 3, 4}
    assert left.removed == (1,)


def test_members_are_sorted_by_name() -> None:
    assert member_set_of(make_peers(3)[::-1]) == THREE


@pytest.mark.parametrize(
    ("change", "status"),
    [
        (lambda: with_learner(THREE, Peer(1, "n9", "127.0.0.1:9")), Status.ALREADY_EXISTS),
        (lambda: with_learner(THREE, Peer(9, "n1", "127.0.0.1:9")), Status.ALREADY_EXISTS),
        (lambda: with_learner(THREE, Peer(9, "n9", "127.0.0.1:1")), Status.ALREADY_EXISTS),
        (lambda: with_learner(without(THREE, 3), make_peers(3)[2]), Status.ALREADY_EXISTS),
        (lambda: promoted(THREE, 1), Status.FAILED_PRECONDITION),
        (lambda: promoted(THREE, 9), Status.NOT_FOUND),
        (lambda: without(THREE, 9), Status.NOT_FOUND),
        (lambda: without(member_set_of(make_peers(1)), 1), Status.FAILED_PRECONDITION),
        (lambda: moved(THREE, 9, "127.0.0.1:9"), Status.NOT_FOUND),
        (lambda: moved(THREE, 1, "127.0.0.1:2"), Status.ALREADY_EXISTS),
    ],
)
def test_invalid_changes_are_refused(change: Callable[[], MemberSet], status: Status) -> None:
    with pytest.raises(RequestError) as caught:
        change()
    assert caught.value.status is status


def test_the_numbers_of_members_and_of_removed_members_are_bounded() -> None:
    full = member_set_of(make_peers(MEMBERS_MAX))
    with pytest.raises(RequestError, match=f"at most {MEMBERS_MAX} members"):
        with_learner(full, Peer(999, "n999", "127.0.0.1:999"))
    member_set = THREE
    for number in range(100, 100 + REMOVED_MAX + 5):
        peer = Peer(number, f"n{number}", f"127.0.0.1:{number}")
        member_set = without(with_learner(member_set, peer), number)
    assert member_set.removed == tuple(range(105, 105 + REMOVED_MAX))


def test_a_member_set_is_decoded_as_it_was_encoded() -> None:
    four = without(with_learner(THREE, FOURTH), 2)
    assert decode_member_set(encode_member_set(four)) == four


@given(st.binary(max_size=200))
def test_bytes_that_are_no_member_set_are_refused(content: bytes) -> None:
    try:
        found = decode_member_set(content)
    except ValueError, RecursionError:
        return
    assert found.voters


def test_a_member_set_without_a_voter_is_invalid() -> None:
    with pytest.raises(ValueError, match="no voter"):
        member_set_of((Peer(1, "n1", "a:1", voter=False),))
    with pytest.raises(ValueError, match="no voter"):
        decode_member_set(msgspec.msgpack.encode(([(1, "n1", "a:1", False)], [])))


@pytest.mark.parametrize("id", [0, -1, 1 << 63])
def test_an_id_out_of_range_is_invalid(id: int) -> None:
    with pytest.raises(ValueError):
        decode_member_set(msgspec.msgpack.encode(([(id, "n1", "a:1", True)], [])))


def test_the_newest_member_set_is_in_effect_until_it_is_truncated() -> None:
    four = with_learner(THREE, FOURTH)
    left = without(four, 2)
    journal = Journal(FaultDisk(), 1 << 20)
    for index, content in enumerate(
        (b"\1", MEMBERS + encode_member_set(four), b"\0x", MEMBERS + encode_member_set(left)),
        1,
    ):
        journal.append(content, index, 1)
    history = ConfigurationHistory(THREE, journal, 1)
    assert (history.newest, history.newest_index) == (left, 4)
    assert [history.at(index) for index in (1, 2, 3, 4)] == [THREE, four, four, left]
    journal.cut(4)
    assert history.log_changed(4)
    assert (history.newest, history.newest_index) == (four, 2)
    journal.append(b"\0y", 4, 2)
    assert not history.log_changed(4)
    history.snapshot_taken(3)
    assert (history.newest, history.newest_index) == (four, 3)
    history.snapshot_adopted(9, left)
    assert (history.newest, history.newest_index) == (left, 9)


def test_an_unreadable_member_set_stops_the_member() -> None:
    with pytest.raises(FatalError, match="can't be read"):
        read_members(MEMBERS + b"\xff")
