"""Tests how each interface records the subscribers of a service, and which of these records each user may see."""

import asyncio
import contextlib
from unittest.mock import Mock

import grpc
import pytest

from coordinator.access.control import AccessControl
from coordinator.access.user_subscribers import UserSubscribers
from coordinator.audit.log import AuditLog
from coordinator.catalog.catalog import Catalog
from coordinator.catalog.reading import subscribers
from coordinator.catalog.reading.subscribers import Use, followed
from coordinator.errors import RequestError
from coordinator.gateways.etcd.pb import watch_pb2 as etcd_watch
from coordinator.node.messages import (
    Progress,
    ProgressQuestion,
    SubscriberReport,
    decode_message,
    encode_message,
)
from coordinator.state import commands
from coordinator.state.commands import Selector
from coordinator.state.model import Access, Permission
from coordinator.state.view import with_prefix
from coordinator_client.pb import registry_pb2, session_pb2, subscribers_pb2, watch_pb2
from tests.support.bus import Bus
from tests.support.waiting import soon, until
from tests.unit.access.teams import HERE, THERE, sharing
from tests.unit.work.costs import measured


@pytest.mark.parametrize(
    ("selector", "in_graph", "for_web"),
    [
        (with_prefix(b"/services/web/"), "web", "web"),
        (with_prefix(b"/services/web"), "web", "web"),
        (with_prefix(b"/services/web/instances/"), "web", "web"),
        (with_prefix(b"/services/we"), "we", ""),
        (with_prefix(b"/services/"), "", ""),
        (with_prefix(b""), "", ""),
        (Selector(b"/services/a", b"/services/m"), "", None),
        (with_prefix(b"/services/db/"), "db", None),
        (with_prefix(b"/services/web/state/"), None, None),
        (Selector(b"/services/web/instances/1"), None, None),
        (with_prefix(b"/services/\xff/"), None, None),
        (with_prefix(b"/config/"), None, None),
    ],
)
def test_the_service_that_a_watch_follows(selector, in_graph, for_web):
    assert (followed(selector), followed(selector, "web")) == (in_graph, for_web)


# --- the interfaces, and the rights -------------------------------------------------------------------


@contextlib.asynccontextmanager
async def streaming(teams, user, method, request):
    """Keeps a stream open that has got its first reply."""
    call = teams.channel.stream_stream(f"/{method}")(metadata=[("token", teams.token(user))])
    try:
        await call.write(request.SerializeToString())
        await call.read()
        yield
    finally:
        call.cancel()


def watching(teams, user, prefix):
    create = watch_pb2.WatchCreate(watch_id=1, selector={"key": prefix, "prefix": True})
    return streaming(
        teams, user, "coordinator.v1.Watch/Watch", watch_pb2.WatchRequest(create=create)
    )


async def listed(teams, user, *fields):
    found = (await teams.do(user, "GET", "/api/v1/subscribers/bank")).json
    assert not found["coverage"]["missing"] and "ZooKeeper" in found["coverage"]["not_seen"]
    return [tuple(each[name] for name in fields) for each in found["subscribers"]]


async def edges(teams, user):
    found = (await teams.do(user, "GET", "/api/v1/dependencies")).json["dependencies"]
    return [(each["caller"], each["user"], each["service"], each["guessed"]) for each in found]


async def register(teams, service, address, user="", session=0):
    key = f"/services/{service}/instances/1"
    await teams.put(user or service, key, {"address": address, "port": 80}, session)


@pytest.mark.ci
async def test_every_interface_is_seen_without_a_write():
    async with sharing() as teams, contextlib.AsyncExitStack() as stack:
        await register(teams, "bank", HERE)
        index = teams.node.consensus_status.applied_index
        etcd = etcd_watch.WatchCreateRequest(key=b"/services/bank/", range_end=b"/services/bank0")
        for stream in (
            watching(teams, "shop", b"/services/bank/"),
            watching(teams, "shop", b"/services/shop/"),
            streaming(
                teams,
                "reader",
                "coordinator.v1.Registry/Watch",
                registry_pb2.RegistryWatchRequest(),
            ),
            streaming(
                teams,
                "shop",
                "etcdserverpb.Watch/Watch",
                etcd_watch.WatchRequest(create_request=etcd),
            ),
            teams.request("shop", "GET", "/api/v1/watch?service=bank"),
        ):
            await stack.enter_async_context(stream)
        known = await teams.do("shop", "GET", "/v1/health/service/Bank", X_Forwarded_For=THERE)
        path = f"/v1/catalog/service/bank?index={known.headers['X-Consul-Index']}"
        blocked = asyncio.ensure_future(teams.request("bank", "GET", path))
        stack.callback(blocked.cancel)
        await teams.do("reader", "GET", "/eureka/apps/delta")
        await teams.do("reader", "GET", "/api/v1/services/bank")
        # The dashboard does not count as a subscriber, and neither does a user who gets no instances.
        await teams.do("root", "GET", "/api/v1/services/bank", X_Coordinator_Page="")
        await teams.do("agent", "GET", "/v1/health/service/bank")
        await until(
            lambda: any(use.user == "bank" for use in teams.hosted.access.subscribers._open)
        )
        assert await listed(teams, "root", "user", "interface", "follows_all", "watches") == [
            ("bank", "consul", False, 1),
            ("reader", "http", False, 0),
            ("shop", "etcd", False, 1),
            ("shop", "grpc", False, 1),
            ("shop", "http", False, 1),
            ("shop", "consul", False, 0),
            ("reader", "eureka", True, 0),
            ("reader", "grpc", True, 1),
        ]
        assert teams.node.consensus_status.applied_index == index


async def test_the_own_service_is_known_by_the_connection_or_guessed_by_the_address():
    async with sharing() as teams, watching(teams, "shop", b"/services/bank/"):
        await register(teams, "bank", HERE)
        await register(teams, "cron", "127.0.0.1", "root")
        await register(teams, "mail", "127.0.0.1", "root")
        assert await listed(teams, "root", "services", "guessed") == [(["cron", "mail"], True)]
        assert await edges(teams, "root") == [("", "shop", "bank", False)]
        await register(teams, "shop", "127.0.0.1")
        assert await edges(teams, "root") == [("shop", "", "bank", True)]
        await teams.node.propose(commands.SessionOpen(7, 600_000, None, (), "shop"), soon())
        await register(teams, "shop", THERE, session=7)
        # A session that owns only the state key of an instance is not identified as that instance.
        await teams.grant("shop", "/services/cron/state/")
        await teams.put("shop", "/services/cron/state/1", {"state": "draining"}, 7)
        renewal = session_pb2.SessionKeepAliveRequest(ids=[7])
        async with streaming(teams, "shop", "coordinator.v1.Session/KeepAlive", renewal):
            assert await listed(teams, "root", "services", "guessed") == [(["shop"], False)]
            assert await edges(teams, "root") == [("shop", "", "bank", False)]
        await until(lambda: not teams.hosted.access.subscribers._sessions)


@pytest.mark.ci
async def test_only_operators_see_subscribers_and_only_root_sees_who_others_are():
    async with sharing() as teams:
        await register(teams, "bank", HERE)
        await register(teams, "shop", THERE)
        await teams.do("shop", "GET", "/v1/health/service/bank", X_Forwarded_For=THERE)
        await teams.do("shop", "GET", "/v1/health/service/shop", X_Forwarded_For=THERE)
        await teams.do("bank", "GET", "/v1/health/service/bank")
        fields = "services", "user", "address"
        own = (["bank"], "bank", HERE)
        assert await listed(teams, "root", *fields) == [own, (["shop"], "shop", THERE)]
        assert await listed(teams, "bank", *fields) == [own, (["shop"], None, None)]
        assert await edges(teams, "bank") == [
            ("bank", "", "bank", True),
            ("shop", "", "bank", True),
        ]
        # The team shop sees its own programs, and none of bank's.
        assert await edges(teams, "shop") == [
            ("shop", "", "bank", True),
            ("shop", "", "shop", True),
        ]

        await teams.change(commands.RevokePermission("bank", b"/services/", b"/services0"))
        assert await listed(teams, "bank", *fields) == [own, ([], None, None)]
        assert await edges(teams, "bank") == [("bank", "", "bank", True), ("", "", "bank", False)]
        request = subscribers_pb2.ListSubscribersRequest(service="bank")
        reply = await teams.call("bank", "coordinator.v1.Subscribers/List", request)
        assert HERE.encode() in reply and b"shop" not in reply and THERE.encode() not in reply

        writing = Permission(b"/services/bank/", b"/services/bank0", Access.WRITE)
        await teams.change(commands.GrantPermission("agent", writing))
        for user in ("shop", "reader", "agent"):
            assert (await teams.ask(user, "GET", "/api/v1/subscribers/bank")).status == 403
            with pytest.raises(grpc.aio.AioRpcError, match="permission denied"):
                await teams.call(user, "coordinator.v1.Subscribers/List", request)
        assert await edges(teams, "agent") == []
        assert (await teams.ask("reader", "GET", "/api/v1/dependencies")).status == 403
        for path in ("subscribers/bank", "dependencies"):
            url = f"http://127.0.0.1:{teams.hosted.port}/api/v1/{path}"
            async with teams.client.get(url) as answer:
                assert answer.status == 401


# --- several members ----------------------------------------------------------------------------------


class Members:
    """Three members with the service web."""

    def __init__(self, bus: Bus) -> None:
        self.bus = bus
        self.catalogs = [Catalog(node) for node in bus.nodes]
        self.gates = [
            AccessControl(node, catalog, Mock(spec=AuditLog))
            for node, catalog in zip(bus.nodes, self.catalogs, strict=True)
        ]

    def look_up(self, member: int, address: str, service: str = "web") -> None:
        self.gates[member].subscribers.note(Use(service, "", address, "dns"))

    async def ask(self, limit: int = 100):
        node = self.gates[0].node_of("")
        reader = UserSubscribers(node, self.gates[0].catalog_of(node))
        return await reader.of_service("web", limit, soon(60))


@pytest.fixture
async def members():
    async with Bus() as bus:
        members = Members(bus)
        tasks = [asyncio.create_task(catalog.run()) for catalog in members.catalogs]
        put = commands.Put(b"/services/web/instances/1", b'{"address":"10.9.9.9","port":80}')
        await bus.nodes[0].propose(commands.Write(put), soon())
        await until(lambda: all(catalog.services() for catalog in members.catalogs))
        yield members
        for task in tasks:
            task.cancel()


@pytest.mark.virtual_clock
async def test_members_that_are_silent_or_faulty_are_named(members):
    for member in range(3):
        members.look_up(member, f"10.0.0.{member}")
    found = await members.ask()
    assert (found.total, found.coverage.missing) == (3, {})
    report = None

    def tap(origin: int, member: int, payload: bytes) -> bool:
        message = decode_message(payload)
        if member == 2 and isinstance(message, ProgressQuestion) and message.subscribers:
            reply = encode_message(Progress(message.number, 0, subscribers=report))
            members.bus.nodes[0].message_received(2, reply)
            return False
        return member != 3 or not isinstance(message, ProgressQuestion)

    members.bus.tap = tap
    found = await members.ask()
    assert [each.address for each in found.subscribers] == ["10.0.0.0"]
    assert found.coverage.missing == {"b": "did not answer", "c": "did not answer"}
    report = SubscriberReport((b"\xc1",))
    assert (await members.ask()).coverage.missing["b"] == "sent an invalid answer"


@pytest.mark.virtual_clock
async def test_lookups_are_bounded_in_time_and_number(members, monkeypatch):
    monkeypatch.setattr(subscribers, "RECENT_MAX", 2)
    for name in ("a", "b", "c", "web"):
        members.look_up(1, "10.0.0.1", name)
    monkeypatch.setattr(members.gates[1].subscribers, "_now", lambda: soon(5.5))
    found = await members.ask()
    assert ([each.idle_s for each in found.subscribers], found.coverage.missing) == ([5], {})
    members.look_up(1, "10.0.0.2")
    members.look_up(1, "10.0.0.3")
    found = await members.ask()
    assert (found.total, list(found.coverage.missing)) == (2, ["b"])
    monkeypatch.setattr(
        members.gates[1].subscribers, "_now", lambda: soon(subscribers.RECENT_S + 6)
    )
    found = await members.ask()
    assert (found.total, found.coverage.missing) == (0, {})


@pytest.mark.virtual_clock
async def test_a_report_reads_lookups_in_steps_while_they_change(members, monkeypatch):
    monkeypatch.setattr(subscribers, "RECENT_MAX", 2_000)
    addresses = [f"10.0.{number >> 8}.{number & 255}" for number in range(2_001)]
    for address in addresses[:-1]:
        members.look_up(1, address)
    rows = filter(None, members.gates[1].subscribers._rows("web"))
    with measured(calls_max=500, bytes_max=8_000):
        first = next(rows)
    for address in addresses[0], addresses[5], addresses[-1]:
        members.look_up(1, address)
    assert sorted(row.address for row in (first, *rows)) == sorted({*addresses} - {addresses[1]})


@pytest.mark.ci
@pytest.mark.virtual_clock
async def test_reports_and_questions_are_bounded(members, monkeypatch):
    for number in range(1_500):
        members.look_up(2, f"10.0.{number >> 8}.{number & 255}")
    found = await members.ask(limit=1_200)
    addresses = [each.address for each in found.subscribers]
    assert (found.total, len(addresses), addresses) == (1_500, 1_200, sorted(addresses))
    monkeypatch.setattr(subscribers, "REPORT_SIZE_BYTES_MAX", 10_000)
    found = await members.ask()
    assert 0 < found.total < 1_500 and list(found.coverage.missing) == ["c"]
    members.bus.tap = lambda _, __, payload: type(decode_message(payload)) is not ProgressQuestion
    asked = [members.ask() for _ in range(subscribers.QUESTIONS_MAX + 1)]
    results = await asyncio.gather(*asked, return_exceptions=True)
    assert [each.reason for each in results if isinstance(each, RequestError)] == ["OVERLOADED"]
    assert not members.gates[0].subscribers._asking
