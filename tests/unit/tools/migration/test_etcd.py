"""A store is copied into another one, which then mirrors its changes."""

import asyncio
import contextlib
import threading
import time
from unittest.mock import Mock

import pytest

from coordinator.gateways.etcd.pb import kv_pb2, lease_pb2
from coordinator.tools.migration import etcd_leases
from coordinator.tools.migration.etcd import Stores, bounds
from coordinator.tools.migration.etcd_store import Store
from coordinator.tools.migration.systems import StoreError
from coordinator.tools.migration.transfer import Options, Transfer
from tests.support.ports import NOWHERE
from tests.support.waiting import until
from tests.unit.gateways.etcd.conftest import Etcd, grant
from tests.unit.tools.migration.conftest import Lines


async def copy(stores, prefix=b"", stop=None, before=None, **options) -> list[str]:
    """Runs a copy.

    `before` pairs the name of a method of `Stores` with a coroutine that runs before that method's first call.
    """
    loop, told = asyncio.get_running_loop(), Lines()
    one, other = Store("source", [stores[0].address]), Store("target", [stores[1].address])
    with contextlib.closing(Stores(one, other, prefix, importing=True)) as both:
        if before is not None:

            def delayed(*arguments, **more):
                delattr(both, before[0])
                asyncio.run_coroutine_threadsafe(before[1], loop).result()
                return getattr(both, before[0])(*arguments, **more)

            setattr(both, before[0], delayed)
        transfer = Transfer(both, Options(once=stop is None, **options), told)
        await asyncio.to_thread(transfer.run, lambda: stop)
    return told.lines


async def keys(etcd: Etcd) -> dict[bytes, tuple[bytes, int]]:
    return {kv.key: (kv.value, kv.lease) for kv in (await etcd.range(b"\0", b"\0")).kvs}


@contextlib.asynccontextmanager
async def following(stores, **more):
    async def same() -> bool:
        return await keys(stores[0]) == await keys(stores[1])

    stop = threading.Event()
    moving = asyncio.create_task(copy(stores, stop=stop, **more))
    try:
        yield lambda: until(same)
    finally:
        stop.set()
        lines = await moving
    assert lines[-1].endswith(": no differences")


@pytest.mark.ci
async def test_a_copy_is_mirrored_until_it_is_stopped(stores) -> None:
    one, _ = stores
    for number in range(10):
        await one.put(b"k%d" % number, b"%d" % number)
    await grant(one, 5)
    await one.put(b"leased", b"x", lease=5)
    async with following(stores) as equal:
        await equal()
        await one.put(b"k1", b"new")
        await one.kv("DeleteRange", kv_pb2.DeleteRangeRequest(key=b"k2", range_end=b"k5"))
        await grant(one, 6)
        await one.put(b"later", b"y", lease=6)
        await equal()
        await one.ask("etcdserverpb.Lease/LeaseRevoke", lease_pb2.LeaseRevokeRequest(ID=5))
        await equal()


async def test_a_key_whose_lease_ends_during_the_copy_does_not_stay_for_ever(stores) -> None:
    one, other = stores
    await grant(one, 5)
    await one.put(b"leased", b"x", lease=5)
    revoke = one.ask("etcdserverpb.Lease/LeaseRevoke", lease_pb2.LeaseRevokeRequest(ID=5))
    await copy(stores, before=("write", revoke))
    assert await keys(other) == {b"leased": (b"x", 5)}


@pytest.mark.ci
async def test_keys_return_whose_lease_has_ended_only_in_the_target(stores, monkeypatch) -> None:
    monkeypatch.setattr(etcd_leases, "PERIOD_S", 0.01)
    monkeypatch.setattr(etcd_leases.Leases, "_note", note_as_due)
    one, other = stores
    await grant(one, 5)
    await one.put(b"leased", b"x", lease=5)
    async with following(stores) as equal:
        await equal()
        await other.ask("etcdserverpb.Lease/LeaseRevoke", lease_pb2.LeaseRevokeRequest(ID=5))
        await equal()


def note_as_due(leases, lease: int, ends_at: float) -> None:
    """Makes a copy look as it does after a long pause."""
    leases._copies[lease] = etcd_leases._Copy(0, 0)


@pytest.mark.parametrize(
    ("original_s", "copy_s", "renewed"),
    [(400, 400, False), (590, 400, True), (3, 3, True), (-1, 3, False)],
)
def test_a_lease_is_only_renewed_if_its_original_needs_that(original_s, copy_s, renewed) -> None:
    source, target = Mock(remaining_ttl=lambda lease: original_s), Mock()
    target.renew.return_value = 600
    with contextlib.closing(etcd_leases.Leases(source, target)) as leases:
        leases.following = True
        leases._attend(1, etcd_leases._Copy(0, time.monotonic() + copy_s))
    assert target.renew.called == renewed


@pytest.mark.ci
async def test_keys_of_others_are_neither_deleted_nor_replaced(stores) -> None:
    one, other = stores
    await one.put(b"a", b"1")
    stop = threading.Event()
    moving = asyncio.create_task(copy(stores, stop=stop))
    try:
        await until(lambda: other.node.state.key_count == 1)
        for key in (b"both", b"theirs"):
            await other.put(key, b"own")
        await one.put(b"both", b"2")
        await one.kv("DeleteRange", kv_pb2.DeleteRangeRequest(key=b"both"))
        await one.put(b"last", b"3")
        await until(lambda: other.node.state.key_count == 4)
    finally:
        stop.set()
        await moving
    assert await keys(other) == await keys(one) | dict.fromkeys((b"both", b"theirs"), (b"own", 0))


async def test_keys_that_others_write_during_the_first_copy_stay(stores) -> None:
    one, other = stores
    for key in (b"a", b"both", b"same"):
        await one.put(key, b"1")

    async def meddle() -> None:
        await other.put(b"both", b"own")
        await other.put(b"same", b"1")

    lines = await copy(stores, before=("write", meddle()))
    assert await keys(other) == await keys(one) | {b"both": (b"own", 0)}
    assert lines[0].startswith("left out key 'both': someone else has written it")
    assert lines[-1].endswith(": 1 left out")


async def test_a_value_that_only_fits_without_a_condition_is_copied(stores) -> None:
    one, other = stores
    await one.put(b"k", bytes(4993))
    await copy(stores)
    assert await keys(other) == await keys(one)


@pytest.mark.parametrize("dry_run", [False, True])
async def test_a_prefix_without_keys_is_no_success(stores, dry_run) -> None:
    await stores[0].put(b"/registry/a")
    with contextlib.closing(between(stores[:1], stores[1:], b"/regsitry/")) as both:
        transfer = Transfer(both, Options(once=True, dry_run=dry_run), told := Lines())
        assert not await asyncio.to_thread(transfer.run)
    assert told.lines[-2].startswith("source has no keys that begin with '/regsitry/'")


def between(source, target, prefix: bytes = b"") -> Stores:
    one, other = ([NOWHERE, *(etcd.address for etcd in each)] for each in (source, target))
    return Stores(Store("source", one), Store("target", other), prefix, importing=True)


async def test_clusters_are_told_apart(stores) -> None:
    one, other = stores
    for source, target, message in (
        ([one], [one], "the same cluster"),
        ([one], [other, one], f"{other.address} and {one.address} belong to different clusters"),
    ):
        with (
            contextlib.closing(between(source, target)) as both,
            pytest.raises(StoreError, match=message),
        ):
            await asyncio.to_thread(both.check_clusters)
    with contextlib.closing(between([one, one], [other])) as both:
        await asyncio.to_thread(both.check_clusters)


@pytest.mark.ci
async def test_existing_keys_are_only_replaced_on_request(stores) -> None:
    one, other = stores
    await one.put(b"a/1", b"1")
    await one.put(b"b/1", b"1")
    for key in (b"a/0", b"a/1", b"c", b"/system/own"):
        await other.put(key, b"old")
    with pytest.raises(StoreError, match="target has 2 keys there already"):
        await copy(stores, b"a/")
    await copy(stores, b"a/", overwrite=True)
    assert list(await keys(other)) == [b"/system/own", b"a/1", b"c"]
    await copy(stores, overwrite=True)
    assert await keys(other) == await keys(one) | {b"/system/own": (b"old", 0)}


@pytest.mark.ci
@pytest.mark.parametrize("dry_run", [False, True])
async def test_settings_that_are_too_small_are_named(stores, dry_run) -> None:
    one, other = stores
    await one.put(b"k" * 101)
    await one.put(b"large", bytes(6000))
    # A page of these keys exceeds the target's limit for replies.
    for key in (b"a", b"b", b"c"):
        await one.put(key, bytes(4000))
    lines = await copy(stores, dry_run=dry_run)
    assert lines[-3:-1] == [
        "the setting key_size_bytes_max of target is too small: it must be at least 101",
        "the setting request_size_bytes_max of target is too small: it must be at least 6010",
    ]
    assert other.node.state.key_count == (0 if dry_run else 3)


@pytest.mark.ci
async def test_differences_are_found(stores) -> None:
    one, other = stores
    for number in range(8):
        await one.put(b"k%d" % number, b"1")

    async def meddle() -> None:
        await grant(other, 9)
        await other.put(b"k1", b"2", lease=9)
        await other.put(b"k33\xff", b"2")
        await other.kv("DeleteRange", kv_pb2.DeleteRangeRequest(key=b"k7"))

    assert (await copy(stores, before=("views", meddle()), overwrite=True))[:3] == [
        "key 'k1' differs in lease, value",
        r"key b'k33\xff' should not be there",
        "key 'k7' is missing",
    ]


@pytest.mark.ci
@pytest.mark.parametrize("method", ["changes", "views"])
async def test_after_compaction_everything_is_copied_again(stores, method) -> None:
    one, other = stores
    await one.put(b"a", b"1")
    await one.put(b"b", b"1")
    compacted = asyncio.Event()

    async def compact() -> None:
        await one.kv("DeleteRange", kv_pb2.DeleteRangeRequest(key=b"a"))
        await one.put(b"b", b"2")
        await one.kv("Compact", kv_pb2.CompactionRequest(revision=5))
        compacted.set()

    if method == "views":
        await copy(stores, before=(method, compact()))
    else:
        async with following(stores, before=(method, compact())) as equal:
            await compacted.wait()
            await equal()
    assert await keys(other) == {b"b": (b"2", 0)}


@pytest.mark.parametrize(
    ("prefix", "expected"),
    [
        (b"", (b"\0", b"\0")),
        (b"a/", (b"a/", b"a0")),
        (b"a\xff", (b"a\xff", b"b")),
        (b"\xff", (b"\xff", b"\0")),
    ],
)
def test_bounds(prefix: bytes, expected: tuple[bytes, bytes]) -> None:
    assert bounds(prefix) == expected


@pytest.mark.ci
async def test_later_edits_of_copies_stay(stores) -> None:
    one, other = stores
    for key in (b"changed", b"deleted"):
        await one.put(key, b"1")
    stop = threading.Event()
    moving = asyncio.create_task(copy(stores, stop=stop))
    try:
        await until(lambda: other.node.state.key_count == 2)
        await other.put(b"changed", b"own")
        await other.kv("DeleteRange", kv_pb2.DeleteRangeRequest(key=b"deleted"))
    finally:
        stop.set()
        await moving
    assert await keys(other) == {b"changed": (b"own", 0)}


@pytest.mark.ci
async def test_keys_below_the_prefix_of_a_service_are_named(stores) -> None:
    for key in (
        "pay/a:1",
        "pay/b:1",
        "pay/instances/a",
        "pay/checks/a/b",
        "db/settings",
        "db",
        "A/a",
    ):
        await stores[0].put(f"/services/{key}".encode(), b"{}")
    for options in {"dry_run": True}, {}:
        (note,) = (line for line in await copy(stores, **options) if line.startswith("note:"))
        assert "'/services/pay/a:1' and 1 more keys are below /services/pay/" in note
