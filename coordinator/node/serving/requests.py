"""Checks requests and their replies against the limits of a member, whichever interface they came through."""

from collections.abc import Iterable

from coordinator.errors import RequestError, Status, invalid, too_large, too_many_bytes
from coordinator.settings.core import Limits
from coordinator.state.commands import SEQUENCE_DIGITS, Put
from coordinator.state.results import DeleteResult, PutResult, RangeResult, Result, TxnResult
from coordinator_common.sizes import over_limit

ITEM_OVERHEAD_BYTES = 8
"""The most bytes that protobuf adds to each item of a reply."""


def check_request_size(limits: Limits, size: int) -> None:
    """Raises RequestError if a request of this many bytes is too large."""
    if size > limits.request_size_bytes_max:
        raise too_many_bytes("the request's size", size, limits.request_size_bytes_max)


def size_of_put(put: Put) -> int:
    """Returns the encoded size of a put's key and value in the native API. All interfaces measure puts in this way."""
    sizes = len(put.key), len(put.value)
    return sum(1 + (size.bit_length() + 6) // 7 + size for size in sizes if size)


def check_key_size(limits: Limits, field: str, key: bytes, extra: int = 0) -> None:
    """Raises RequestError if a key is too long. `extra` is the number of bytes that will be appended to the key."""
    if len(key) + extra > limits.key_size_bytes_max:
        # The error must give the exact size in bytes, because the import from Consul parses that number.
        what = f"{field}: the key's size in bytes"
        raise too_large(what, len(key) + extra, limits.key_size_bytes_max)


def check_key(limits: Limits, field: str, key: bytes, extra: int = 0) -> None:
    """Like `check_key_size`, but also refuses an empty key."""
    if not key:
        raise invalid(field, "is empty")
    check_key_size(limits, field, key, extra)


def check_put(limits: Limits, put: Put) -> None:
    """Raises RequestError if a put has an empty key, or exceeds the size limits of the native API."""
    size = len(put.key) + SEQUENCE_DIGITS
    if size > limits.key_size_bytes_max or not put.key:
        check_key(limits, "key", put.key, SEQUENCE_DIGITS if put.sequence else 0)
    if size + len(put.value) + 2 * ITEM_OVERHEAD_BYTES > limits.request_size_bytes_max:
        check_request_size(limits, size_of_put(put))


def check_operation_count(limits: Limits, count: int) -> None:
    """Raises RequestError if a transaction with this many compares and operations is too large."""
    if count > limits.txn_ops_max:
        raise too_large("the number of compares and operations", count, limits.txn_ops_max)


def check_reply(limits: Limits, result: TxnResult) -> None:
    """Raises RequestError if the reply to a read-only transaction is too large.

    For writes, see `serving/whole_replies.py`.
    """
    size, size_max = reply_size(result), limits.txn_reply_size_bytes_max
    if size > size_max:
        raise RequestError(
            Status.RESOURCE_EXHAUSTED,
            "REPLY_TOO_LARGE",
            f"the reply would be {over_limit(size, size_max)}; read the keys in parts",
            {"limit": str(size_max), "applied": "yes"},
        )


def reply_size(result: Result) -> int:
    """Returns about how many bytes the keys and values of a result take in a reply."""
    if isinstance(result, TxnResult):
        return sum(map(reply_size, result.responses))
    if isinstance(result, RangeResult):
        return sum(len(kv.key) + len(kv.value) + 32 for kv in result.kvs)
    if isinstance(result, DeleteResult):
        return sum(len(kv.key) + len(kv.value) + 32 for kv in result.prevs)
    prev = result.prev if isinstance(result, PutResult) else None
    return 0 if prev is None else len(prev.key) + len(prev.value) + 32


def fit(sizes: Iterable[int], size_bytes_max: int) -> int:
    """Returns how many items of these sizes fit into one reply, at least one."""
    count = total = 0
    for size in sizes:
        total += size + ITEM_OVERHEAD_BYTES
        if count and total > size_bytes_max:
            break
        count += 1
    return count
