"""A write returns all that it reads of the keys it changes, or changes nothing. The user has no special rights."""

import aiohttp
import grpc
import pytest

from coordinator.gateways.etcd.pb import kv_pb2 as etcd
from coordinator.state.commands import Compact, SessionOpen
from coordinator_client.pb import kv_pb2 as native

VALUE = b"x" * 500_000
BOX = {"selector": {"key": b"/a/box/", "prefix": True}}
ETCD_BOX = {"key": b"/a/box/", "range_end": b"/a/box0"}
TAKE = [{"range": BOX}, {"delete_range": BOX}]
NUMBERED = {"session": 7, "sequence": 1}


async def fill(gated, count):
    for number in range(count):
        await gated.put(b"/a/box/%d" % number, VALUE)


def fill_after_the_trial(gated, monkeypatch, count):
    offer = gated.node.offer

    async def overtaken(*given):
        monkeypatch.undo()
        await fill(gated, count)
        return await offer(*given)

    monkeypatch.setattr(gated.node, "offer", overtaken)


async def call(gated, request):
    """Returns the number of values in the reply, or the error's text."""
    package, name = request.DESCRIPTOR.full_name.removesuffix("Request").rsplit(".", 1)
    package = package if package == "coordinator.v1" else "etcdserverpb"
    options = [("grpc.max_receive_message_length", -1)]
    async with grpc.aio.insecure_channel(gated.address, options) as channel:
        stub = channel.unary_unary(f"/{package}.KV/{name}")
        try:
            reply = await stub(request.SerializeToString(), metadata=gated.metadata("ann"))
        except grpc.aio.AioRpcError as error:
            return error.details()
    return len(reply) // len(VALUE)


ETCD_TAKE = [{"request_range": ETCD_BOX}, {"request_delete_range": ETCD_BOX}]
KEYS = [b"/a/box/%d" % number for number in range(30)]
WRITES = {
    "range": (native.TxnRequest(success=TAKE), 6, 7),
    "nested": (native.TxnRequest(success=[{"txn": {"success": TAKE[:1]}}, TAKE[1]]), 6, 7),
    "limit": (native.TxnRequest(success=[{"range": BOX | {"limit": 9}}, TAKE[1]]), 6, 7),
    "put": (native.TxnRequest(success=[TAKE[0], {"put": {"key": KEYS[6]}}]), 6, 7),
    "delete": (native.DeleteRangeRequest(**BOX, prev_kv=True), 8, 30),
    "puts": (
        native.TxnRequest(success=[{"put": {"key": k, "prev_kv": True}} for k in KEYS]),
        8,
        30,
    ),
    "etcd delete": (etcd.DeleteRangeRequest(**ETCD_BOX, prev_kv=True), 8, 30),
    "etcd between writes": (
        etcd.TxnRequest(success=[{"request_put": {"key": b"/a/x"}}, *ETCD_TAKE]),
        8,
        101,
    ),
}


@pytest.mark.ci
@pytest.mark.parametrize(("write", "fitting", "too_many"), WRITES.values(), ids=WRITES)
async def test_all_or_nothing(gated, write, fitting, too_many):
    await fill(gated, fitting)
    assert await call(gated, write) == fitting
    await fill(gated, too_many)
    digest = gated.node.state.digest()
    assert "nothing was changed" in await call(gated, write)
    assert gated.node.state.digest() == digest


async def test_http(gated, monkeypatch):
    take = {"then": [{"range": {"prefix": "/a/"}}, {"delete": {"prefix": "/a/"}}]}
    headers = {"Authorization": f"Bearer {gated.metadata('ann')[0][1]}"}
    async with gated.hosted, aiohttp.ClientSession(headers=headers) as http:
        url = f"http://127.0.0.1:{gated.hosted.port}/api/v1/txn"
        fill_after_the_trial(gated, monkeypatch, 8)
        async with http.post(url, json=take) as reply:
            assert len((await reply.json())["results"][0]["entries"]) == 8
        await fill(gated, 8)
        async with http.post(url, json=take) as reply:
            assert reply.status == 413 and gated.node.state.get(KEYS[7])


async def test_a_member_catches_up_before_its_trial(gated, monkeypatch):
    monkeypatch.setattr(gated.node, "read", lambda **_: fill(gated, 40))
    assert "nothing was changed" in await call(gated, WRITES["delete"][0])


async def test_paging_goes_on_beside_a_write(gated):
    await fill(gated, 8)
    for fields, returned in (
        ({"success": TAKE[:1]}, 6),
        ({"success": [TAKE[0], {"put": {"key": b"/a/other"}}]}, 6),
        ({"success": [{"put": {"key": KEYS[9]}}, TAKE[0]]}, 6),
        ({"success": [{"delete_range": {"selector": {"key": KEYS[9]}}}, TAKE[0]]}, 6),
        ({"success": TAKE[:1], "failure": TAKE}, 6),
        ({"success": [{"range": BOX | {"limit": 2}}, TAKE[1]]}, 2),
    ):
        assert await call(gated, native.TxnRequest(**fields)) == returned


async def test_a_retry_gets_its_result_although_a_new_write_would_be_refused(gated):
    await gated.apply(SessionOpen(7, 60_000, author="ann"))
    take = native.TxnRequest(success=TAKE, request=NUMBERED)
    await fill(gated, 6)
    assert await call(gated, take) == 6
    await fill(gated, 8)
    await gated.apply(Compact(gated.node.state.revision))
    assert await call(gated, take) == 6 and gated.node.state.get(KEYS[0])


async def test_keys_that_overtake_the_write_are_returned_also_to_a_retry(gated, monkeypatch):
    await gated.apply(SessionOpen(7, 60_000, author="ann"))
    take = native.TxnRequest(success=[{"txn": {"success": TAKE}}], request=NUMBERED)
    fill_after_the_trial(gated, monkeypatch, 9)
    assert await call(gated, take) == 9
    await fill(gated, 1)
    assert await call(gated, take) == 9
    await gated.apply(Compact(gated.node.state.revision))
    assert "was carried out at revision" in await call(gated, take)


async def test_a_reply_may_grow_a_little_beyond_its_limit(gated, monkeypatch):
    fill_after_the_trial(gated, monkeypatch, 31)
    assert await call(gated, WRITES["delete"][0]) == 31
    fill_after_the_trial(gated, monkeypatch, 34)
    assert "was carried out at revision" in await call(gated, WRITES["delete"][0])
