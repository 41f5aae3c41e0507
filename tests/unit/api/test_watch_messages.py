import pytest
from hypothesis import given
from hypothesis import strategies as st

from coordinator.api.watch_messages import EventGroup, encoded_batches, grouped
from coordinator.net.protobuf import portions
from coordinator.node.reads.watches import MatchedBatch
from coordinator.state.model import Event, KeyValue
from coordinator_client.pb import watch_pb2


def matched(revision: int, *keys: bytes, value: bytes = b"") -> MatchedBatch:
    events = tuple(Event(key, KeyValue(key, value, revision, revision, 1, 0), None) for key in keys)
    return MatchedBatch(revision, events)


def received(group: EventGroup) -> dict[int, list[tuple[int, bytes]]]:
    """Returns the events of each watch, message by message."""
    found: dict[int, list[tuple[int, bytes]]] = {}
    for message in group.messages():
        for response in watch_pb2.WatchResponse.FromString(message).grouped:
            for watch_id in (response.watch_id, *response.watch_ids):
                found.setdefault(watch_id, []).extend(
                    (batch.revision, event.kv.key)
                    for batch in response.events.batches
                    for event in batch.events
                )
    return found


def test_events_for_several_watches_are_sent_once() -> None:
    shared, more = matched(5, b"/a", value=b"x" * 500), matched(6, b"/b")
    group = EventGroup(10_000)
    for watch_id in range(1, 200):
        group.add([watch_id], False, [shared])
    group.add([200], False, [shared, more])
    group.add([201], True, [shared])
    group.add([202], False, [])
    (message,) = group.messages()
    assert message.count(b"x" * 500) == 3 and len(message) < 2_200
    assert 199 in group and 202 not in group and group.revision == 6
    found = received(group)
    assert found[7] == [(5, b"/a")] and found[200] == [(5, b"/a"), (6, b"/b")]
    assert len(found) == 201


def test_an_event_is_encoded_once() -> None:
    batch = matched(5, b"/a")
    first = encoded_batches(batch, False, 100)
    assert encoded_batches(batch, False, 100) is first
    assert encoded_batches(batch, True, 100) is not first


@pytest.mark.ci
@given(
    st.lists(st.lists(st.integers(1, 60), max_size=5), min_size=1, max_size=5),
    st.integers(1, 2_000),
)
def test_messages_have_a_limited_size_and_all_events(sizes: list[list[int]], size_max: int) -> None:
    group = EventGroup(size_max)
    expected: dict[int, list[tuple[int, bytes]]] = {}
    for watch_id, of_watch in enumerate(sizes, 1):
        batches = [
            matched(revision, *(b"/%d" % i for i in range(count)))
            for revision, count in enumerate(of_watch, 2)
        ]
        group.add([watch_id], False, batches)
        if batches:
            expected[watch_id] = [(b.revision, e.key) for b in batches for e in b.events]
    assert received(group) == expected
    # A part of a batch can exceed the limit by its last event, and by the overhead of its events.
    assert all(len(message) <= 1.3 * size_max + 100 for message in group.messages())


def test_a_single_watch_needs_no_group() -> None:
    group = EventGroup(100)
    group.add([4], False, [matched(5, b"/a", value=b"x" * 60), matched(6, b"/b", value=b"y" * 60)])
    messages = [watch_pb2.WatchResponse.FromString(m) for m in group.messages_for(4)]
    assert [m.watch_id for m in messages] == [4, 4] and not any(m.grouped for m in messages)
    assert [b.revision for m in messages for b in m.events.batches] == [5, 6]


def test_parts_are_joined_up_to_a_size() -> None:
    parts = [b"aa", b"b", b"cccc", b"d"]
    assert list(portions(parts, 3)) == [b"aab", b"cccc", b"d"]
    assert not list(portions([], 3))


def test_a_response_is_nested_in_another() -> None:
    content = watch_pb2.WatchProgressed(revision=9).SerializeToString()
    message = watch_pb2.WatchResponse.FromString(grouped([3, 300], "progressed", content))
    (response,) = message.grouped
    assert (response.watch_id, list(response.watch_ids)) == (3, [300])
    assert response.progressed.revision == 9
