"""Converts etcd's requests to operations of the state machine. Runs the same checks as etcd, in the same order."""

from collections.abc import Iterable, Sequence

from coordinator.gateways.etcd import errors
from coordinator.gateways.etcd.pb import kv_pb2 as pb
from coordinator.net.rpc import Message
from coordinator.settings.core import Limits
from coordinator.state.commands import (
    DEPTH_MAX,
    Compare,
    DeleteRange,
    Op,
    Operator,
    Order,
    Put,
    Range,
    Selector,
    Target,
    Txn,
)
from coordinator.state.model import session_id

FROM_KEY = b"\0"
"""The value of `range_end` that selects all keys from `key` on."""

COMPACTED_REVISION = -1
"""A revision that the state machine always reports as compacted."""

SHORT_BYTES = 0x80
"""Protobuf encodes the length of a field in one byte if the field is shorter than this."""
FIELD_BYTES, FLAG_BYTES = 2, 2
"""In protobuf, a short field's tag and length take `FIELD_BYTES`, and a whole field that is true takes `FLAG_BYTES`."""

Interval = tuple[bytes, bytes | None]
"""A range of keys as (inclusive start, exclusive end). An end of None means that there is no upper bound."""

_OPERATORS = {
    pb.Compare.EQUAL: Operator.EQUAL,
    pb.Compare.GREATER: Operator.GREATER,
    pb.Compare.LESS: Operator.LESS,
    pb.Compare.NOT_EQUAL: Operator.NOT_EQUAL,
}
_TARGETS = {
    pb.Compare.VERSION: (Target.VERSION, "version"),
    pb.Compare.CREATE: (Target.CREATE_REVISION, "create_revision"),
    pb.Compare.MOD: (Target.MOD_REVISION, "mod_revision"),
    pb.Compare.VALUE: (Target.VALUE, "value"),
    pb.Compare.LEASE: (Target.SESSION, "lease"),
}


def selector(key: bytes, range_end: bytes) -> Selector:
    """Converts etcd's `key` and `range_end` to a `Selector`."""
    if not range_end:
        return Selector(key)
    return Selector(key, b"" if range_end == FROM_KEY else range_end)


def sole_key(request: pb.RangeRequest) -> bytes | None:
    """Returns the key of a plain read, the most common kind of range request, or None for any other request.

    A plain read has a key shorter than `SHORT_BYTES`, and sets no other field except perhaps `serializable`.
    """
    key: bytes = request.key
    # Subtract the key and `serializable` from the encoded size. If any bytes remain, another field is set.
    length = len(key)
    rest = request.ByteSize() - length - FIELD_BYTES - FLAG_BYTES * request.serializable
    return key if length < SHORT_BYTES and not rest else None


def range_query(request: pb.RangeRequest, oldest_revision: int = 0) -> Range:
    """Converts a range request to a query. If its revision is older than `oldest_revision`, running the query fails."""
    if not request.key:
        raise errors.empty_key()
    compacted = 0 < request.revision < oldest_revision
    descending = request.sort_order == pb.RangeRequest.DESCEND
    # The default is ascending order of the key. Any other `sort_target` applies even if the request has no
    # `sort_order`.
    sorts = request.sort_order != pb.RangeRequest.NONE
    return Range(
        selector=selector(request.key, request.range_end),
        revision=COMPACTED_REVISION if compacted else max(request.revision, 0),
        limit=max(request.limit, 0),
        keys_only=request.keys_only,
        count_only=request.count_only,
        min_mod_revision=request.min_mod_revision,
        max_mod_revision=request.max_mod_revision,
        min_create_revision=request.min_create_revision,
        max_create_revision=request.max_create_revision,
        order=_order(request.sort_target) if sorts or request.sort_target else Order.KEY,
        descending=descending,
    )


def _order(target: int) -> Order:
    try:
        return Order(target)  # `Order` uses the same numbers as etcd.
    except ValueError:
        return Order.KEY


def put(request: pb.PutRequest) -> Put:
    """Returns the operation for a put."""
    if not request.key:
        raise errors.empty_key()
    if request.ignore_value and request.value:
        raise errors.value_provided()
    if request.ignore_lease and request.lease:
        raise errors.lease_provided()
    return Put(
        key=request.key,
        value=request.value,
        session=session_id(request.lease),
        prev_kv=request.prev_kv,
        keep_value=request.ignore_value,
        keep_session=request.ignore_lease,
    )


def delete(request: pb.DeleteRangeRequest) -> DeleteRange:
    """Returns the operation for a delete."""
    if not request.key:
        raise errors.empty_key()
    return DeleteRange(selector(request.key, request.range_end), request.prev_kv)


class Converter:
    """Checks requests against the node's configured limits, and converts transactions."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits

    def check_size(self, request: Message) -> None:
        """Raises EtcdError if the whole request is too large."""
        if request.ByteSize() > self._limits.request_size_bytes_max:
            raise errors.request_too_large()

    def check_key(self, key: bytes) -> None:
        """Raises EtcdError if a key is too long to be written."""
        if len(key) > self._limits.key_size_bytes_max:
            raise errors.request_too_large()

    def txn(self, request: pb.TxnRequest, oldest_revision: int = 0) -> Txn:
        """Returns the operation for a transaction. Reads in it fail at revisions before `oldest_revision`."""
        self._check_txn(request, 0, min(self._limits.txn_depth_max, DEPTH_MAX))
        check_duplicate_keys(request)
        return self._txn(request, oldest_revision, outermost=True)

    def _check_txn(self, request: pb.TxnRequest, ops_before: int, depth: int) -> None:
        ops = ops_before + max(len(request.compare), len(request.success), len(request.failure))
        if ops > self._limits.txn_ops_max or not depth:
            raise errors.too_many_ops()
        if any(not compare.key for compare in request.compare):
            raise errors.empty_key()
        for op in (*request.success, *request.failure):
            kind = op.WhichOneof("request")
            if kind == "request_range":
                range_query(op.request_range)
            elif kind == "request_put":
                put(op.request_put)
                self.check_key(op.request_put.key)
            elif kind == "request_delete_range":
                delete(op.request_delete_range)
            elif kind == "request_txn":
                self._check_txn(op.request_txn, ops, depth - 1)
            else:
                raise errors.key_not_found()

    def _txn(self, request: pb.TxnRequest, oldest: int, *, outermost: bool = False) -> Txn:
        return Txn(
            compares=tuple(c for each in request.compare if (c := compare(each)) is not None),
            success=tuple(self._ops(request.success, oldest)),
            failure=tuple(self._ops(request.failure, oldest)),
            decided_first=outermost,
        )

    def _ops(self, ops: Iterable[pb.RequestOp], oldest: int) -> Iterable[Op]:
        for op in ops:
            kind = op.WhichOneof("request")
            if kind == "request_range":
                yield range_query(op.request_range, oldest)
            elif kind == "request_put":
                yield put(op.request_put)
            elif kind == "request_delete_range":
                yield delete(op.request_delete_range)
            else:
                yield self._txn(op.request_txn, oldest)


def compare(request: pb.Compare) -> Compare | None:
    """Converts a condition of a transaction. Returns None if the condition always holds.

    In etcd, a condition holds if its operator (the field `result`) is unknown. If its `target` is unknown, the two
    sides of the comparison count as equal.
    """
    operator = _OPERATORS.get(request.result)
    if operator is None:
        return None
    range_ = selector(request.key, request.range_end)
    if request.target not in _TARGETS:
        if operator is Operator.EQUAL:
            return None
        return Compare(range_, Operator.LESS, Target.VERSION, 0)  # This is false for every key.
    target, field = _TARGETS[request.target]
    # Each target has its own field for the operand. If the request sets the wrong field, the operand is 0 or empty.
    operand = getattr(request, field)
    if target is Target.SESSION and operator in (Operator.EQUAL, Operator.NOT_EQUAL):
        operand = session_id(operand)
    return Compare(range_, operator, target, operand)


def check_duplicate_keys(request: pb.TxnRequest) -> None:
    """Raises EtcdError if a transaction may change a key twice. As in etcd, only the request is examined.

    A branch must not put a key twice, or put a key that it deletes. This includes the operations of nested
    transactions. The two branches of a nested transaction may put the same key, because only one of them runs. Deletes
    may overlap.
    """
    for branch in (request.success, request.failure):
        _changes(branch)


def _changes(ops: Sequence[pb.RequestOp]) -> tuple[set[bytes], list[Interval]]:
    """Returns the keys that a branch puts, and the intervals that it deletes."""
    deleted = [
        _interval(op.request_delete_range)
        for op in ops
        if op.WhichOneof("request") == "request_delete_range"
    ]
    put: set[bytes] = set()
    for op in ops:
        if op.WhichOneof("request") != "request_txn":
            continue
        success, success_deleted = _changes(op.request_txn.success)
        failure, failure_deleted = _changes(op.request_txn.failure)
        _add(put, success, deleted)
        for key in failure:
            if key in put and key not in success:
                raise errors.duplicate_key()
            _refuse_deleted(key, deleted)
        put |= failure
        deleted += success_deleted
        deleted += failure_deleted
    for op in ops:
        if op.WhichOneof("request") == "request_put":
            _add(put, (op.request_put.key,), deleted)
    return put, deleted


def _add(put: set[bytes], keys: Iterable[bytes], deleted: list[Interval]) -> None:
    for key in keys:
        if key in put:
            raise errors.duplicate_key()
        _refuse_deleted(key, deleted)
        put.add(key)


def _refuse_deleted(key: bytes, deleted: list[Interval]) -> None:
    if any(first <= key and (end is None or key < end) for first, end in deleted):
        raise errors.duplicate_key()


def _interval(request: pb.DeleteRangeRequest) -> Interval:
    if not request.range_end:
        return request.key, request.key + b"\0"
    return request.key, None if request.range_end == FROM_KEY else request.range_end
