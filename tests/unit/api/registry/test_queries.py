"""List and Watch, through a real gRPC server."""

import asyncio
import json
from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Any

import grpc
import pytest

from coordinator.settings.core import Limits
from coordinator_client.pb import common_pb2, kv_pb2
from coordinator_client.pb import registry_pb2 as pb
from tests.support.waiting import until
from tests.unit.api.calls import closed, opened, put, put_op, refused, txn
from tests.unit.api.conftest import SMALL, Api, serving
from tests.unit.api.registry.calls import deregister, instance, register, set_state

pytestmark = pytest.mark.ci

ADDED, CHANGED, REMOVED = pb.Change.ADDED, pb.Change.CHANGED, pb.Change.REMOVED


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    async for one in serving(Limits(), follows=True):
        yield one


@pytest.fixture
async def small_api() -> AsyncIterator[Api]:
    async for one in serving(SMALL, follows=True):
        yield one


async def listed(api: Api, service: str = "", **fields: Any) -> pb.RegistryListResponse:
    request = pb.RegistryListRequest(service=service, **fields)
    response = await api.call("Registry/List", request, pb.RegistryListResponse)
    assert isinstance(response, pb.RegistryListResponse)
    return response


async def ids(api: Api, **fields: Any) -> list[str]:
    """Returns the instance ids from all pages."""
    found: list[str] = []
    token = ""
    while True:
        page = await listed(api, "pay", page_token=token, **fields)
        found += [each.id for each in page.instances]
        token = page.next_page_token
        if not token:
            return found


async def define(api: Api, *ids: str, service: str = "pay", **more: object) -> None:
    """Writes definitions without a session, in one revision."""
    value = json.dumps({"address": "10.0.0.1", "port": 80, **more})
    ops = [put_op(f"/services/{service}/instances/{id}", value) for id in ids]
    for start in range(0, len(ops), 100):
        await txn(api, kv_pb2.TxnRequest(success=ops[start : start + 100]))


async def test_a_registered_instance_is_listed_unchanged(api: Api) -> None:
    described = instance(
        ports={"admin": pb.Port(port=8081, protocol="tcp")},
        metadata={"team": "blue"},
        tags=["primary", "v2"],
        weight=7,
        zone="eu-1a",
        version="2.4.1",
        state="STATE_WARNING",
        note="queue is long",
    )
    reply = await register(api, described)
    page = await listed(api, "pay")
    described.healthy = True
    described.session = reply.session
    described.create_revision = described.mod_revision = reply.header.revision
    assert list(page.instances) == [described]
    assert page.revision >= reply.header.revision and not page.next_page_token
    await set_state(api, "STATE_CRITICAL")
    (found,) = (await listed(api, "pay")).instances
    assert (found.state, found.healthy, found.note) == (pb.STATE_CRITICAL, False, "")
    assert not (await listed(api, "nobody")).instances


async def test_checks_are_listed_with_their_results(api: Api) -> None:
    check = pb.Check(tcp=pb.TcpCheck(port=81), timeout_ms=500, deregister_critical_after_ms=9)
    described = instance(checks={"tcp": check, "queue": pb.Check(ttl=pb.TtlCheck(ttl_ms=500))})
    # Results in the request are ignored.
    described.check_results["tcp"].state = pb.STATE_PASSING
    await register(api, described)
    (found,) = (await listed(api, "pay")).instances
    assert dict(found.checks) == dict(described.checks)
    assert {name: (r.state, r.note) for name, r in found.check_results.items()} == {
        "tcp": (pb.STATE_STARTING, "no result yet"),
        "queue": (pb.STATE_CRITICAL, "nothing is reported"),
    }
    assert (found.state, found.note) == (pb.STATE_CRITICAL, "queue: nothing is reported")
    stream = watch(api)
    await stream.read()
    await put(api, "/services/pay/checks/p-1/queue", '{"state": "warning", "note": "long"}')
    (change,) = (await stream.read()).changes
    result = change.instance.check_results["queue"]
    assert (change.type, result.state, result.note) == (CHANGED, pb.STATE_WARNING, "long")
    stream.cancel()


async def test_valid_fields_of_an_invalid_check_are_listed(api: Api) -> None:
    await define(api, "a", checks={"x": {"kind": "http", "url": [], "interval_ms": 1e9, "n": {}}})
    (found,) = (await listed(api, "pay")).instances
    assert found.checks["x"] == pb.Check(http=pb.HttpCheck())


async def test_a_guarded_instance_is_marked(api: Api) -> None:
    await define(api, "a")
    await put(api, "/services/pay/state/a", '{"state": "critical", "guarded": true}')
    (found,) = (await listed(api, "pay")).instances
    assert found.guarded and not found.HasField("weight")


async def test_services_are_listed_with_their_numbers_of_instances(api: Api) -> None:
    await define(api, "1", "2", "3")
    await define(api, "1", service="mail")
    await put(api, "/services/pay/state/2", '{"state": "critical"}')
    await put(api, "/services/empty/state/1", '{"state": "passing"}')
    page = await listed(api)
    assert [(s.name, s.instances, s.healthy) for s in page.services] == [
        ("mail", 1, 1),
        ("pay", 3, 2),
    ]
    first = await listed(api, limit=1)
    assert [s.name for s in first.services] == ["mail"] and first.next_page_token
    second = await listed(api, limit=1, page_token=first.next_page_token, local=True)
    assert [s.name for s in second.services] == ["pay"] and not second.next_page_token
    assert second.header.local


async def test_pages_are_in_order_of_registration(api: Api) -> None:
    for id in ("c", "a", "d", "b"):
        await define(api, id)
    assert await ids(api) == ["c", "a", "d", "b"]
    assert await ids(api, limit=1) == await ids(api, limit=3) == ["c", "a", "d", "b"]
    page = await listed(api, "pay", limit=2)
    await deregister(api, "a")
    await define(api, "e")
    rest = await listed(api, "pay", page_token=page.next_page_token)
    assert [each.id for each in rest.instances] == ["d", "b", "e"]
    assert not (await listed(api, "pay", limit=4)).next_page_token


async def test_pages_have_a_size_and_filters(small_api: Api) -> None:
    names = [f"i-{n:03}" for n in range(60)]
    for start in range(0, 60, 5):
        await define(
            small_api, *names[start : start + 5], zone=f"z{start // 30}", tags=["blue", "x" * 90]
        )
    page = await listed(small_api, "pay")
    assert 1 < len(page.instances) < 60 and page.ByteSize() < 6_000
    assert await ids(small_api) == names
    assert await ids(small_api, zone="z1", tag="blue") == names[30:]
    assert await ids(small_api, tag="green") == []
    await put(small_api, "/services/pay/state/i-000", '{"state": "draining"}')
    assert await ids(small_api, healthy=True) == names[1:]
    assert (await ids(small_api, healthy=True, limit=59)) == names[1:]


async def test_a_large_service_is_listed_and_watched_in_pages(api: Api) -> None:
    count = 2_500
    await define(api, *(f"i-{n}" for n in range(count)))
    page = await listed(api, "pay", limit=100_000)
    assert len(page.instances) == 1_000
    assert len(await ids(api)) == len(set(await ids(api))) == count


async def test_a_local_read_sees_writes_through_the_same_member(api: Api) -> None:
    for n in range(20):
        reply = await register(api, instance(f"p-{n}"))
        assert len((await listed(api, "pay", local=True)).instances) == n + 1
        await put(api, "/elsewhere")
        page = await listed(api, "pay", min_revision=reply.header.revision + 1)
        assert page.revision >= reply.header.revision + 1


@pytest.mark.parametrize(
    ("fields", "field"),
    [
        ({"service": "p/y"}, "service"),
        ({"limit": -1}, "limit"),
        ({"min_revision": -1}, "min_revision"),
        ({"service": "pay", "page_token": "x"}, "page_token"),
        ({"service": "pay", "page_token": "x/y"}, "page_token"),
        ({"service": "pay", "page_token": "9" * 30 + "/y"}, "page_token"),
        ({"healthy": True}, "healthy"),
        ({"tag": "a"}, "tag"),
        ({"zone": "a"}, "zone"),
    ],
)
async def test_bad_lists_name_the_field(api: Api, fields: dict[str, Any], field: str) -> None:
    code, _, details = await refused(listed(api, **fields))
    assert code == grpc.StatusCode.INVALID_ARGUMENT and details["field"] == field


async def test_without_a_quorum_since_the_start_reads_fail() -> None:
    async for api in serving(Limits(), follows=True, quorum=False):
        api.node.timing = replace(api.node.timing, request_timeout_ms_default=100)
        request = pb.RegistryListRequest(local=True)
        stub = api.channel.unary_unary(
            "/coordinator.v1.Registry/List",
            request_serializer=pb.RegistryListRequest.SerializeToString,
            response_deserializer=pb.RegistryListResponse.FromString,
        )
        assert (await refused(stub(request)))[:2] == (
            grpc.StatusCode.UNAVAILABLE,
            "NOT_READY",
        )
        api.bus.quorum = True
        await listed(api, local=True)


# --- Watch ------------------------------------------------------------------------------------------


def watch(api: Api, service: str = "pay", **fields: Any) -> Any:
    request = pb.RegistryWatchRequest(service=service, **fields)
    return api.watch(request, pb.RegistryWatchResponse)


def content(message: pb.RegistryWatchResponse) -> list[tuple[int, str, int]]:
    return [(change.type, change.instance.id, change.cause) for change in message.changes]


async def test_a_watch_sends_a_snapshot_and_then_changes(api: Api) -> None:
    first = await register(api, instance("b"))
    stream = watch(api)
    message = await stream.read()
    assert message.snapshot and not message.reset and not message.partial
    assert message.revision == message.header.revision >= first.header.revision
    assert content(message) == [(ADDED, "b", 0)]
    second = await register(api, instance("a"), session=first.session)
    message = await stream.read()
    assert not message.snapshot and not message.partial
    assert message.revision == message.header.revision == second.header.revision
    assert content(message) == [(ADDED, "a", 0)]
    # There are no messages for other services, other keys, and writes without changes.
    await register(api, instance("x", service="mail"))
    await put(api, "/services/pay/settings", "{}")
    await put(api, "/services/pay/state/nobody", '{"state": "critical"}')
    third = await set_state(api, "STATE_WARNING", "slow", id="a")
    message = await stream.read()
    assert message.revision == third.header.revision and content(message) == [(CHANGED, "a", 0)]
    assert message.changes[0].instance.note == "slow"
    gone = await closed(api, first.session)
    message = await stream.read()
    assert message.revision == gone.header.revision
    reason = common_pb2.CAUSE_SESSION_CLOSED
    assert content(message) == [(REMOVED, "b", reason), (REMOVED, "a", reason)]
    await register(api, instance("c"))
    assert content(await stream.read()) == [(ADDED, "c", 0)]
    await deregister(api, "c")
    assert content(await stream.read()) == [(REMOVED, "c", common_pb2.CAUSE_DEREGISTERED)]
    stream.cancel()
    await until(lambda: not api.catalog._subscriptions._subscriptions)


async def test_a_watch_of_an_unknown_service_begins_with_an_empty_snapshot(api: Api) -> None:
    stream = watch(api, "nobody")
    message = await stream.read()
    assert message.snapshot and not message.partial and not message.changes


async def test_all_services_in_one_watch(api: Api) -> None:
    await define(api, "b", "a")
    await define(api, "z", service="mail")
    stream = watch(api, "")
    message = await stream.read()
    found = [(change.instance.service, change.instance.id) for change in message.changes]
    assert found == [("mail", "z"), ("pay", "a"), ("pay", "b")]
    await define(api, "c", service="web")
    assert content(await stream.read()) == [(ADDED, "c", 0)]


async def test_instances_appear_and_disappear_by_the_filter(api: Api) -> None:
    await define(api, "a", tags=["blue"], zone="z")
    await define(api, "b", tags=["green"], zone="z")
    stream = watch(api, healthy=True, tag="blue", zone="z")
    assert content(await stream.read()) == [(ADDED, "a", 0)]
    await set_state(api, "STATE_DRAINING", id="b")
    await set_state(api, "STATE_DRAINING", id="a")
    message = await stream.read()
    assert content(message) == [(REMOVED, "a", common_pb2.CAUSE_UNSPECIFIED)]
    assert message.changes[0].instance.state == pb.STATE_DRAINING
    await set_state(api, "STATE_WARNING", id="a")
    assert content(await stream.read()) == [(ADDED, "a", 0)]
    await define(api, "a", tags=["blue"], zone="y")
    assert content(await stream.read()) == [(REMOVED, "a", 0)]
    # An invalid definition is not an instance, although its key was not deleted.
    await define(api, "a", tags=["blue"], zone="z")
    assert content(await stream.read()) == [(ADDED, "a", 0)]
    await put(api, "/services/pay/instances/a", "junk")
    assert content(await stream.read()) == [(REMOVED, "a", 0)]


async def test_large_changes_are_sent_in_parts(small_api: Api) -> None:
    session = (await opened(small_api)).id
    names = [f"i-{n:02}" for n in range(60)]
    for name in names:
        await register(small_api, instance(name), session=session)
    stream = watch(small_api)
    parts = [await stream.read()]
    while parts[-1].partial:
        parts.append(await stream.read())
    assert len(parts) > 1 and all(part.snapshot and not part.reset for part in parts)
    assert [each[1] for part in parts for each in content(part)] == names
    assert len({part.revision for part in parts}) == 1
    assert all(part.ByteSize() < 3_000 for part in parts)
    gone = await closed(small_api, session)
    parts = [await stream.read()]
    while parts[-1].partial:
        parts.append(await stream.read())
    assert len(parts) > 1 and {part.revision for part in parts} == {gone.header.revision}
    assert [each[1] for part in parts for each in content(part)] == names


async def test_a_slow_watch_gets_a_new_snapshot() -> None:
    limits = Limits(watch_backlog_batches_max=2, watch_message_size_bytes_max=200_000)
    async for api in serving(limits, follows=True):
        filler = {f"{n}": "x" * 500 for n in range(50)}
        names = [f"i-{n}" for n in range(20)]
        for name in names:
            await register(api, instance(name, metadata=filler))
        stream = watch(api)
        # The client does not read while more changes happen than connection and queue can hold.
        for n in range(60):
            await define(api, *names[:5], weight=n, metadata=filler)
        await deregister(api, "i-19")
        known: dict[str, pb.Instance] = {}
        resets = 0
        async with asyncio.timeout(30):
            while len(known) != 19 or known["i-0"].weight != 59:
                message = await stream.read()
                if message.reset:
                    assert message.snapshot
                    resets += 1
                    known.clear()
                for change in message.changes:
                    if change.type == REMOVED:
                        del known[change.instance.id]
                    else:
                        known[change.instance.id] = change.instance
        assert resets


async def test_bad_watches_name_the_field(api: Api) -> None:
    for stream, field in (
        (watch(api, "p/y"), "service"),
        (watch(api, min_revision=-1), "min_revision"),
    ):
        code, _, details = await refused(stream.read())
        assert code == grpc.StatusCode.INVALID_ARGUMENT and details["field"] == field


# --- Follow ---------------------------------------------------------------------------------------


async def follow(api: Api, **fields: Any) -> Any:
    stream = api.stream("Registry/Follow", pb.FollowResponse)
    await stream.write(pb.FollowRequest(**fields))
    return stream


async def test_follow_sends_whole_lists(api: Api) -> None:
    await define(api, "a")
    stream = await follow(api, prefix="p")
    first, complete = await stream.read(), await stream.read()
    assert (first.service, first.complete) == ("pay", False)
    assert first.endpoints == (await listed(api, "pay")).instances
    assert (complete.service, complete.complete) == ("", True)
    await define(api, "b")
    second = await stream.read()
    assert [each.id for each in second.endpoints] == ["a", "b"] and second.revision > first.revision
    stream.cancel()
    with pytest.raises(grpc.aio.AioRpcError, match="exclude each other"):
        await (await follow(api, service="pay", prefix="p")).read()


async def test_follow_gives_the_last_list_to_those_who_ask(api: Api, monkeypatch) -> None:
    monkeypatch.setattr("coordinator.catalog.reading.last_lists.LINGER_S", 0)
    await define(api, "a")
    before = await follow(api, service="pay", allow_stale=True)
    current = await before.read()
    api.bus.make_stale(2)
    during = await follow(api, service="pay", allow_stale=True)
    last = await during.read()
    assert (current.stale, last.stale) == (False, True)
    assert (last.revision, last.endpoints) == (current.revision, current.endpoints)
    for stream in (before, during, await follow(api, service="pay")):
        assert (await refused(stream.read()))[1] == "NO_LEADER"
    api.bus.make_stale(2, behind=True)
    behind = await follow(api, service="pay", allow_stale=True)
    assert (await refused(behind.read()))[1] == "BEHIND"
