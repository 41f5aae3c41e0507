"""Requests of etcd's API are converted to operations of the state machine."""

import pytest

from coordinator.gateways.etcd import convert
from coordinator.gateways.etcd.convert import Converter, check_duplicate_keys
from coordinator.gateways.etcd.errors import EtcdError
from coordinator.gateways.etcd.pb import kv_pb2 as pb
from coordinator.settings.core import Limits
from coordinator.state.commands import Compare, Operator, Order, Selector, Target
from coordinator.state.transaction import nests_too_deep


def test_selectors() -> None:
    assert convert.selector(b"a", b"") == Selector(b"a")
    assert convert.selector(b"a", b"\0") == Selector(b"a", b"")
    assert convert.selector(b"a", b"b") == Selector(b"a", b"b")


def test_ranges() -> None:
    plain = convert.range_query(pb.RangeRequest(key=b"a", limit=-1, revision=-5))
    assert (plain.limit, plain.revision, plain.order, plain.descending) == (0, 0, Order.KEY, False)
    request = pb.RangeRequest(key=b"a", sort_target="MOD", sort_order="DESCEND", max_mod_revision=3)
    query = convert.range_query(request)
    assert (query.order, query.descending, query.max_mod_revision) == (
        Order.MOD_REVISION,
        True,
        3,
    )
    # Without an order, results are ascending, by any target. Unknown targets are ignored.
    assert convert.range_query(pb.RangeRequest(key=b"a", sort_target="VALUE")).order is Order.VALUE
    unknown = pb.RangeRequest.FromString(b"\x0a\x01a\x30\x63")
    assert unknown.sort_target == 99 and convert.range_query(unknown).order is Order.KEY


def test_compares() -> None:
    request = pb.Compare(key=b"a", range_end=b"b", result="GREATER", target="MOD", mod_revision=7)
    assert convert.compare(request) == Compare(
        Selector(b"a", b"b"), Operator.GREATER, Target.MOD_REVISION, 7
    )
    # Values for another target are ignored.
    other = convert.compare(pb.Compare(key=b"a", target="LEASE", version=3))
    assert other == Compare(Selector(b"a"), Operator.EQUAL, Target.SESSION, 0)


def test_unknown_compares_have_the_same_result_as_in_etcd() -> None:
    unknown_result = pb.Compare.FromString(b"\x08\x63\x1a\x01a")
    assert unknown_result.result == 99 and convert.compare(unknown_result) is None
    unknown_target = pb.Compare.FromString(b"\x10\x63\x1a\x01a")
    assert unknown_target.target == 99 and convert.compare(unknown_target) is None
    unknown_target.result = pb.Compare.GREATER
    never = convert.compare(unknown_target)
    assert never is not None and (never.operator, never.operand) == (Operator.LESS, 0)


def nested(depth: int) -> pb.TxnRequest:
    request = pb.TxnRequest()
    for _ in range(depth - 1):
        request = pb.TxnRequest(success=[pb.RequestOp(request_txn=request)])
    return request


@pytest.mark.parametrize(
    ("request_", "text"),
    [
        (pb.TxnRequest(success=[pb.RequestOp()]), "key not found"),
        (pb.TxnRequest(compare=[pb.Compare()]), "key is not provided"),
        (
            pb.TxnRequest(failure=[pb.RequestOp(request_put=pb.PutRequest())]),
            "key is not provided",
        ),
        (
            pb.TxnRequest(success=[pb.RequestOp(request_range=pb.RangeRequest(key=b"a"))] * 129),
            "too many operations in txn request",
        ),
        (pb.TxnRequest(compare=[pb.Compare(key=b"a")] * 129), "too many operations in txn request"),
        (nested(17), "too many operations in txn request"),
        (
            pb.TxnRequest(success=[pb.RequestOp(request_put=pb.PutRequest(key=b"k" * 9_000))]),
            "request is too large",
        ),
    ],
)
def test_transactions_that_are_refused(request_: pb.TxnRequest, text: str) -> None:
    with pytest.raises(EtcdError, match=text):
        Converter(Limits()).txn(request_)


def test_transactions_are_decided_first() -> None:
    txn = Converter(Limits()).txn(nested(8))
    assert txn.decided_first and not txn.success[0].decided_first  # type: ignore[union-attr]  # a Txn


def test_nested_transactions_have_the_depth_limit_of_the_state_machine() -> None:
    assert not nests_too_deep(Converter(Limits()).txn(nested(16)))
    # The depth limit applies regardless of the settings.
    with pytest.raises(EtcdError, match="too many operations"):
        Converter(Limits(txn_depth_max=99)).txn(nested(17))


def test_negative_leases_are_large_sessions() -> None:
    assert convert.put(pb.PutRequest(key=b"a", lease=-5)).session == (1 << 64) - 5
    same = convert.compare(pb.Compare(key=b"a", target="LEASE", lease=-5))
    assert same is not None and same.operand == (1 << 64) - 5


def put_op(key: bytes) -> pb.RequestOp:
    return pb.RequestOp(request_put=pb.PutRequest(key=key))


def delete_op(key: bytes, end: bytes = b"") -> pb.RequestOp:
    return pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key, range_end=end))


def inner(success: list[pb.RequestOp], failure: list[pb.RequestOp] | None = None) -> pb.RequestOp:
    return pb.RequestOp(request_txn=pb.TxnRequest(success=success, failure=failure or []))


@pytest.mark.parametrize(
    "ops",
    [
        [put_op(b"a"), put_op(b"b")],
        [delete_op(b"a", b"c"), delete_op(b"b", b"d")],
        [delete_op(b"b", b"c"), put_op(b"a"), put_op(b"c")],
        [inner([put_op(b"a")], [put_op(b"a")])],
        [put_op(b"a"), inner([], [put_op(b"b")])],
    ],
)
def test_allowed_changes_of_keys(ops: list[pb.RequestOp]) -> None:
    check_duplicate_keys(pb.TxnRequest(success=ops, failure=ops))


@pytest.mark.parametrize(
    "ops",
    [
        [put_op(b"a"), put_op(b"a")],
        [put_op(b"b"), delete_op(b"a", b"c")],
        [delete_op(b"a"), put_op(b"a")],
        [put_op(b"z"), delete_op(b"a", b"\0")],
        [put_op(b"a"), inner([], [put_op(b"a")])],
        [inner([put_op(b"a")]), inner([put_op(b"a")])],
        [delete_op(b"a"), inner([put_op(b"a")])],
        [put_op(b"a"), inner([delete_op(b"a")])],
    ],
)
def test_duplicate_keys_are_refused(ops: list[pb.RequestOp]) -> None:
    for request in (pb.TxnRequest(success=ops), pb.TxnRequest(failure=ops)):
        with pytest.raises(EtcdError, match="duplicate key given in txn request"):
            check_duplicate_keys(request)
