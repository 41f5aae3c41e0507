"""Ranges in a transaction that are larger than the state machine reads at once."""

from collections.abc import AsyncIterator

import pytest

from coordinator.gateways.etcd.pb import kv_pb2 as pb
from coordinator.settings.core import Limits
from tests.etcd.requests import delete, get, put, txn
from tests.unit.gateways.etcd.conftest import Etcd, serving

NAMES = [b"a%d" % number for number in range(5)]
ALL = get(b"a", b"b")


@pytest.fixture
async def filled() -> AsyncIterator[Etcd]:
    """A member with five keys of 1 MB. A reply has room for seven such keys."""
    async for etcd in serving(Limits(etcd_reply_size_bytes_max=7_500_000)):
        for name in NAMES:
            await etcd.put(name, bytes(1_000_000))
        yield etcd


def keys(op: pb.ResponseOp) -> tuple[list[bytes], bool]:
    return [kv.key for kv in op.response_range.kvs], op.response_range.more


async def test_a_range_is_complete(filled: Etcd) -> None:
    (inner,) = (await filled.kv("Txn", txn((), (txn((), (ALL,)),)))).responses
    assert inner.response_txn.responses[0].response_range.kvs == (await filled.kv("Range", ALL)).kvs
    assert keys(inner.response_txn.responses[0]) == (NAMES, False)
    (page,) = (await filled.kv("Txn", txn((), (get(b"a", b"b", limit=4),)))).responses
    assert keys(page) == (NAMES[:4], True) and page.response_range.count == 5


@pytest.mark.ci
async def test_a_range_shows_only_the_writes_before_it(filled: Etcd) -> None:
    before, _ = (await filled.kv("Txn", txn((), (ALL, put(b"a5"))))).responses
    assert keys(before) == (NAMES, False)
    _, after = (await filled.kv("Txn", txn((), (delete(b"a5"), ALL)))).responses
    assert keys(after) == (NAMES, False)
    _, between, _ = (await filled.kv("Txn", txn((), (put(b"x"), ALL, delete(b"a0"))))).responses
    assert keys(between) == (NAMES, False)


@pytest.mark.ci
async def test_the_ranges_share_the_size_of_a_reply(filled: Etcd) -> None:
    first, second = (await filled.kv("Txn", txn((), (ALL, ALL)))).responses
    assert (keys(first), keys(second)) == ((NAMES, False), (NAMES[:2], True))
