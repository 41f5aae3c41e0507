"""Results are converted to messages."""

from coordinator.api import render
from coordinator.node.reads.watches import MatchedBatch
from coordinator.state.model import Cause, Event, KeyValue, Session, Stamp
from coordinator.state.results import (
    DeleteResult,
    PutResult,
    RangeResult,
    TxnResult,
)
from coordinator_client.pb import common_pb2, kv_pb2


def kv(key: bytes, size: int = 1) -> KeyValue:
    return KeyValue(key, b"x" * size, 1, 2, 3, 4)


def test_causes_have_the_numbers_of_the_api() -> None:
    for cause in Cause:
        name = "CAUSE_UNSPECIFIED" if cause is Cause.NONE else f"CAUSE_{cause.name}"
        assert common_pb2.Cause.Value(name) == cause


def test_events_are_split_by_size_and_marked_partial() -> None:
    events = tuple(Event(b"%d" % i, kv(b"%d" % i, 100), None) for i in range(10))
    parts = render.event_batches(MatchedBatch(2, events, Stamp("ann", 7)), False, 300)
    assert {(p.revision, p.author, p.time_ms) for p in parts} == {(2, "ann", 7)}
    assert [p.partial for p in parts] == [True] * (len(parts) - 1) + [False]
    assert len(parts) > 2
    assert [e.kv.key for p in parts for e in p.events] == [e.key for e in events]


def test_a_delete_has_key_revision_cause_and_previous_value() -> None:
    event = Event(b"k", None, kv(b"k"), Cause.SESSION_EXPIRED)
    message = render.event(event, 9, True)
    assert message.type == common_pb2.Event.DELETE
    assert (message.kv.key, message.kv.mod_revision, message.kv.version) == (b"k", 9, 0)
    assert message.prev_kv.version == 3
    assert message.cause == common_pb2.CAUSE_SESSION_EXPIRED
    assert not render.event(event, 9, False).HasField("prev_kv")


def test_a_session_without_grace_has_none() -> None:
    assert not render.session(Session(1, 2, None, (), 3), 4).HasField("disconnect_grace_ms")
    record = render.session(Session(1, 2, 0, (("a", "b"),), 3), 4)
    assert record.HasField("disconnect_grace_ms") and record.metadata["a"] == "b"
    assert (record.id, record.ttl_ms, record.key_count, record.open_revision) == (1, 2, 4, 3)


def test_an_encoded_transaction_is_the_same_message() -> None:
    old = KeyValue(b"/a", b"1", 2, 3, 2, 0)
    inner = TxnResult(False, (DeleteResult(1, (old,)),))
    responses = (PutResult(b"/a"), PutResult(b"/b", old), RangeResult((old,), count=1), inner)
    header = common_pb2.ResponseHeader(revision=7)
    for result in (TxnResult(True, responses), TxnResult(False, ())):
        encoded = render.encoded_txn_response(result, b"\x0a\x02\x18\x07").SerializeToString()
        assert kv_pb2.TxnResponse.FromString(encoded) == render.txn_response(result, header)
