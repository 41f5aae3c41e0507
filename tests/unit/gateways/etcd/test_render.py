"""Results are converted to messages of etcd's API."""

from coordinator.gateways.etcd import render
from coordinator.gateways.etcd.pb import kv_pb2 as pb
from coordinator.gateways.etcd.pb import mvcc_pb2
from coordinator.gateways.etcd.render import TxnResponses
from coordinator.state.model import Event, KeyValue
from coordinator.state.results import DeleteResult, PutResult, RangeResult, TxnResult

KEY = KeyValue(b"a", b"1", 2, 3, 2, 7)


def test_keys_have_their_lease() -> None:
    assert render.key_value(KEY) == mvcc_pb2.KeyValue(
        key=b"a", value=b"1", create_revision=2, mod_revision=3, version=2, lease=7
    )


def test_events() -> None:
    put = render.event(Event(b"a", KEY, None), 3, True)
    assert put.type == mvcc_pb2.Event.PUT and put.kv.value == b"1" and not put.HasField("prev_kv")
    gone = render.event(Event(b"a", None, KEY), 4, True)
    assert gone.kv == mvcc_pb2.KeyValue(key=b"a", mod_revision=4)
    assert gone.type == mvcc_pb2.Event.DELETE and gone.prev_kv.value == b"1"


READ = pb.RequestOp(request_range=pb.RangeRequest(key=b"a"))
PUT = pb.RequestOp(request_put=pb.PutRequest(key=b"a"))
DELETE = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=b"a"))


def test_revisions_of_the_parts_of_a_transaction() -> None:
    inner = pb.RequestOp(request_txn=pb.TxnRequest(failure=[READ, PUT, READ]))
    request = pb.TxnRequest(success=[READ, DELETE, inner, READ])
    inner_result = TxnResult(False, (RangeResult(()), PutResult(b"a"), RangeResult(())))
    result = TxnResult(True, (RangeResult(()), DeleteResult(0), inner_result, RangeResult(())))
    first, second, third, fourth = TxnResponses(9).txn(request, result).responses
    assert first.response_range.header.revision == 8
    assert second.response_delete_range.header.revision == 8
    parts = third.response_txn.responses
    assert parts[0].response_range.header.revision == 8
    assert parts[1].response_put.header.revision == 9
    assert parts[2].response_range.header.revision == 9
    assert third.response_txn.HasField("header") and not third.response_txn.header.revision
    assert fourth.response_range.header.revision == 9


def test_the_revision_without_a_write() -> None:
    result = TxnResult(True, (DeleteResult(0), RangeResult(())))
    done = TxnResponses(9).txn(pb.TxnRequest(success=[DELETE, READ]), result)
    assert done.responses[0].response_delete_range.header.revision == 9
    assert done.responses[1].response_range.header.revision == 9
