from coordinator_client import Event, EventBatch, EventType, KeyValue
from coordinator_client._recipes.leaders import LeaderTable, leader_of

PREFIX = b"/elections/a/"


def kv(name: str, revision: int, value: bytes = b"") -> KeyValue:
    return KeyValue(PREFIX + name.encode(), value, revision, revision, 1)


def test_the_oldest_key_leads() -> None:
    assert leader_of([]) is None
    leader = leader_of([kv("candidate-a", 7), kv("candidate-b", 4, b"me")])
    assert leader is not None
    assert (leader.key, leader.text, leader.fence) == (PREFIX + b"candidate-b", "me", 4)


def test_changes_of_the_leader_are_reported() -> None:
    def put(name: str, revision: int, value: bytes = b"") -> EventBatch:
        return EventBatch(revision, (Event(EventType.PUT, kv(name, revision, value)),))

    def delete(name: str, revision: int) -> EventBatch:
        return EventBatch(revision, (Event(EventType.DELETE, kv(name, revision)),))

    def leads() -> int | None:
        return None if table.leader is None else table.leader.fence

    table = LeaderTable()
    assert not table.apply(EventBatch(1, snapshot=True))
    assert table.apply(put("a", 2)) and leads() == 2
    assert not table.apply(put("b", 3))
    assert table.apply(delete("a", 4)) and leads() == 3
    assert not table.apply(delete("a", 5))
    assert table.apply(delete("b", 6)) and leads() is None
    # After a compaction there is another snapshot. Candidates that are not in it have left.
    assert table.apply(put("c", 7)) and leads() == 7
    assert table.apply(EventBatch(9, snapshot=True, kvs=(kv("d", 8),))) and leads() == 8
    expected = KeyValue(PREFIX + b"d", b"news", 8, 10, 2)
    assert table.apply(EventBatch(10, (Event(EventType.PUT, expected),)))
    assert table.leader is not None and table.leader.value == b"news"
