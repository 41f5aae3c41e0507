"""Tests the warnings about ranges that clients read or delete in one call, and that are approaching a limit."""

import pytest

from coordinator.gateways.etcd import whole_ranges
from coordinator_common.diagnosis.facts import LargeRange
from tests.etcd.requests import delete, get, txn
from tests.unit.gateways.etcd.conftest import Etcd


async def grow(etcd: Etcd, count: int) -> None:
    """Writes keys. Each takes 9,051 of the 400,000 bytes that a reply may have."""
    for number in range(count):
        await etcd.put(b"a%02d" % number, bytes(9_000))


@pytest.mark.ci
@pytest.mark.parametrize("in_txn", [False, True])
async def test_a_range_is_reported_before_it_fails(small_etcd: Etcd, in_txn: bool) -> None:
    whole = get(b"a", b"b")
    await (small_etcd.kv("Txn", txn((), (), (whole,))) if in_txn else small_etcd.kv("Range", whole))
    await grow(small_etcd, 35)
    assert not small_etcd.gateway.whole_ranges.large()
    await grow(small_etcd, 36)
    assert small_etcd.gateway.whole_ranges.large() == [
        LargeRange(start="a", used=36 * 9_051, limit=400_000)
    ]
    await small_etcd.kv("DeleteRange", delete(b"a00"))
    assert not small_etcd.gateway.whole_ranges.large()


@pytest.mark.ci
async def test_calls_that_keep_working_are_not_reported(small_etcd: Etcd) -> None:
    for option in ("limit", "count_only", "keys_only", "min_mod_revision"):
        await small_etcd.range(b"a", b"b", **{option: True if "only" in option else 100})
    await small_etcd.range(b"b", b"a")
    await grow(small_etcd, 50)
    assert small_etcd.gateway.whole_ranges.large() == [
        LargeRange(start="", used=50 * 9_051, limit=400_000, assumed=True)
    ]
    await small_etcd.refused(small_etcd.range(b"a", b"b"))
    assert small_etcd.gateway.whole_ranges.large() == [
        LargeRange(start="a", used=50 * 9_051, limit=400_000)
    ]


@pytest.mark.ci
async def test_nothing_is_assumed_without_clients_of_etcd(small_etcd: Etcd) -> None:
    await grow(small_etcd, 50)
    assert not whole_ranges.WholeRanges(small_etcd.node, lambda: False).large()


async def test_a_delete_is_reported_by_its_number_of_keys(
    small_etcd: Etcd, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(whole_ranges, "VISITED_KEYS_MAX", 5)
    await small_etcd.kv("DeleteRange", delete(b"a", b"b"))
    await grow(small_etcd, 4)
    assert small_etcd.gateway.whole_ranges.large() == [
        LargeRange(start="a", deleted=True, used=4, limit=5)
    ]


@pytest.mark.ci
async def test_many_small_ranges_do_not_displace_a_large_one(
    small_etcd: Etcd, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(whole_ranges, "RANGES_MAX", 8)
    monkeypatch.setattr(whole_ranges, "SAMPLED_KEYS", 16)
    await grow(small_etcd, 40)
    await small_etcd.range(b"a", b"b")
    for number in range(30):
        await small_etcd.range(b"a%02d" % number, b"a%02d~" % number)
    assert len(small_etcd.gateway.whole_ranges._ranges) < 8
    assert small_etcd.gateway.whole_ranges.large() == [
        LargeRange(start="a", used=40 * 9_051, limit=400_000)
    ]
