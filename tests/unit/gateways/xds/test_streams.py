"""Tests what the xDS gateway sends and refuses. `tests/clients/xds/` tests the gateway with real clients."""

import asyncio
import json
from collections import deque

import grpc
import pytest
from structlog.testing import capture_logs

from coordinator.access import tokens
from coordinator.gateways.xds import assignments, clients, resources, streams
from coordinator.gateways.xds.pb.discovery_pb2 import DiscoveryRequest
from coordinator.gateways.xds.resources import ASSIGNMENT, CLUSTER, LISTENER
from coordinator.gateways.xds.settings import XdsSettings
from coordinator.net.grpc.front import diversions
from coordinator.settings.core import Limits, Settings
from coordinator.state import commands
from coordinator.state.model import SYSTEM, Access, Permission
from coordinator.state.view import prefix_end
from coordinator_common.xds import ID_WITH_ADDRESS_LIST, ID_WITH_FALLBACK
from tests.clients.xds.wire import XdsStream, fields, localities
from tests.support.bus import Bus
from tests.support.hosting import Hosted, listed
from tests.support.hosts import grpc_server
from tests.support.waiting import soon, until
from tests.unit.access.teams import HASH

Code = grpc.StatusCode


class Stage:
    def __init__(self, bus, hosted, channel):
        self.bus = bus
        self.node, self.hosted, self.channel = bus.nodes[0], hosted, channel

    def stream(self, user="", **options):
        if user:
            token = tokens.issue(self.node.state.accounts, user, 3_600_000)
            options["metadata"] = [("token", token)]
        return XdsStream(self.channel, **options)

    async def put(self, key, value):
        put = commands.Put(f"/services/{key}".encode(), json.dumps(value).encode())
        await self.node.propose(commands.Write(put, None, SYSTEM), soon())

    async def add(self, service, number, **details):
        """Nothing connects to these instances."""
        instance = {"address": "192.0.2.1", "port": number} | details
        await self.put(f"{service}/instances/{number}", instance)

    async def change(self, *changes):
        for change in changes:
            await self.node.propose(commands.ChangeAccounts(change, SYSTEM), soon())

    async def add_users(self, *users):
        await self.change(commands.AddUser("root", HASH), commands.GrantRole("root", "root"))
        for user in users:
            await self.change(commands.AddUser(user, HASH), commands.AddRole(user))
            await self.change(commands.GrantRole(user, user), grant(user, user))
        await self.change(commands.EnableAuth(b"s" * 32))

    def metric(self, name):
        samples = (sample for family in self.hosted.host.collect() for sample in family.samples)
        return next(each.value for each in samples if each.name == f"coordinator_xds_{name}")


def grant(user, service):
    prefix = f"/services/{service}/".encode()
    return commands.GrantPermission(user, Permission(prefix, prefix_end(prefix), Access.READ))


@pytest.fixture
async def stage():
    config = Settings().having(XdsSettings(xds_targets_max=20, xds_targets_per_stream_max=8))
    async with Bus("a") as bus, Hosted(bus.nodes[0], *listed("xDS"), config=config) as hosted:
        server = grpc_server(hosted.host.services, Limits())
        async with grpc.aio.insecure_channel(f"127.0.0.1:{server.bind('127.0.0.1:0')}") as channel:
            await server.start()
            await server.set_serving(True)
            yield Stage(bus, hosted, channel)
        await server.stop(0)


async def refusal(stream, *names, **more):
    """Without arguments, no request is sent: grpcio would hide the status of a call that has ended meanwhile."""
    if names or more:
        await stream.ask(*names, **more)
    return await stream.call.code(), await stream.call.details()


async def test_only_changes_are_sent(stage):
    await stage.add("a", 1)
    stream = stage.stream()
    await stream.ask("a")
    assert await stream.ports("a") == [1]
    await stream.ask("a")
    await stage.add("a", 1, metadata={"of": "no concern"})
    await stream.ask("a", "b")
    assert await stream.ports("b") == []
    await stage.put("a/state/1", {"state": "draining"})
    assert await stream.ports("a") == []
    await stream.ask("b")
    await until(lambda: stage.metric("targets") == 1)
    await stage.add("a", 2)
    await stage.add("b", 3)
    assert await stream.ports("b") == [3]
    await stream.ask("a", "b")
    assert await stream.ports("a") == [2]
    await stream.call.done_writing()
    assert await stream.call.code() == Code.OK
    assert stage.metric("targets") == stage.metric("streams") == 0


@pytest.mark.parametrize("type_url", [LISTENER, CLUSTER])
async def test_no_listener_or_cluster_is_ever_missing(stage, type_url):
    stream, names = stage.stream(), {"a", "b", "c/tag", "..", ""}
    await stream.ask(*names, type_url=type_url)
    assert (await stream.next(type_url)).keys() == names
    await stream.ask("a", "d", type_url=type_url)
    assert (await stream.next(type_url)).keys() == {"a", "d"}


async def test_a_name_has_any_spelling_and_a_tag(stage):
    await stage.add("pay-ments", 1)
    await stage.add("pay-ments", 2, tags=["v1.2"])
    stream = stage.stream()
    for name, ports in {"PAY_MENTS": [1, 2], "pay.ments/v1.2": [2], "pay-ments/v": []}.items():
        await stream.ask(name)
        assert await stream.ports(name) == ports


@pytest.mark.parametrize(
    ("zone", "expected"),
    [
        ("a", [(0, 1, [1]), (0, 6, [2, 3]), (1, 5, [4, 5, 6, 7, 8]), (2, 1, [9])]),
        *(
            (zone, [(0, 6, [1, 4, 5, 6, 7, 8]), (0, 6, [2, 3]), (1, 1, [9])])
            for zone in ("small", "weightless", "unknown", "")
        ),
    ],
)
async def test_zones_and_weights(stage, zone, expected):
    instances = [("a", 1), ("a", 3), ("a", 3), *[("b", 1)] * 4, ("small", 1), ("weightless", 0)]
    for port, (own, weight) in enumerate(instances, 1):
        await stage.add("a", port, zone=own, weight=weight)
    stream = stage.stream(zone=zone)
    await stream.ask("a")
    assert localities((await stream.next())["a"]) == expected


async def test_a_new_run_at_the_same_address_is_another_endpoint(stage):
    """If the endpoint were the same, grpcio would keep the reconnect backoff that it built up for the dead run."""
    await stage.add("a", 1)
    stream = stage.stream()
    await stream.ask("a")
    before = (await stream.next())["a"]
    await stage.put("a/instances/new", {"address": "192.0.2.1", "port": 1})
    await stage.put("a/state/1", {"state": "critical"})
    await stage.add("a", 2)
    while localities(after := (await stream.next())["a"])[0][2] == [1]:
        pass
    assert fields(before, 2, 2)[0] not in fields(after, 2, 2)


async def test_ejection_needs_several_instances_that_all_ask_for_it(stage):
    asking = {"xds-ejection": "on"}
    await stage.add("a", 1, metadata=asking)
    stream = stage.stream()
    await stream.ask("a", type_url=CLUSTER)
    assert not fields((await stream.next(CLUSTER))["a"], 19)
    await stage.add("a", 2, metadata=asking)
    assert fields((await stream.next(CLUSTER))["a"], 19, 19, 1) == [1]
    await stage.add("a", 2)
    assert not fields((await stream.next(CLUSTER))["a"], 19)


async def test_grpcio_is_made_to_vacate_a_locality_before_it_is_removed(stage):
    await stage.add("a", 1, zone="x", weight=3)
    stream = stage.stream(agent="gRPC C-core linux", zone="x")
    await stream.ask("a")
    before = (await stream.next())["a"]
    await stage.put("a/state/1", {"state": "draining"})
    after = (await stream.next())["a"]
    assert fields(after, 2, 1) == fields(before, 2, 1) and localities(after) == [(0, 1, [0])]
    assert await stream.ports("a") == []


async def test_a_vacated_locality_stays_with_the_rest_of_its_priority(stage):
    for port, (zone, weight) in enumerate((("x", 1), ("y", 1), ("y", 2)), 1):
        await stage.add("a", port, zone=zone, weight=weight)
    stream = stage.stream(agent="gRPC C-core linux", zone="x")
    await stream.ask("a")
    await stream.next()
    for port, left, placeholder in (
        (3, [(0, 1, [1]), (1, 1, [2])], (1, 1, [0])),
        (1, [(0, 1, [2])], (1, 1, [0])),
    ):
        await stage.put(f"a/state/{port}", {"state": "draining"})
        assert localities((await stream.next())["a"]) == [*left, placeholder]
        assert localities((await stream.next())["a"]) == left


@pytest.mark.parametrize(
    ("agent", "leaving", "connect_s", "renamed"),
    [
        ("gRPC C-core linux", 1, 3600, True),
        ("gRPC C-core linux", 1, 0, False),
        ("gRPC C-core linux", 2, 3600, False),
        ("gRPC Go", 1, 3600, False),
    ],
)
async def test_grpcio_gets_a_new_priority_only_if_all_that_remain_may_be_connecting(
    stage, monkeypatch, agent, leaving, connect_s, renamed
):
    monkeypatch.setattr(streams, "CONNECT_S", connect_s)
    await stage.add("a", 1, weight=1)
    stream = stage.stream(agent=agent)
    await stream.ask("a")
    (first,) = fields((await stream.next())["a"], 2, 1)
    await stage.add("a", 2, weight=2)
    names = fields((await stream.next())["a"], 2, 1)
    assert first in names and len(names) == 2
    await stage.put(f"a/state/{leaving}", {"state": "draining"})
    if "C-core" in agent:
        await stream.next()
    (last,) = fields((await stream.next())["a"], 2, 1)
    assert (last not in names) == renamed


async def test_an_update_is_encoded_once_for_a_zone(stage, monkeypatch):
    await stage.add("a", 1, zone="x")
    callers = [stage.stream(zone=zone) for zone in "xxxyyy"]
    for stream in callers:
        await stream.ask("a")
        await stream.next()
    made = []
    for name in ("endpoint", "locality"):

        def counted(*arguments, name=name, encode=getattr(resources, name)):  # noqa: B008
            made.append(name)
            return encode(*arguments)

        monkeypatch.setattr(resources, name, counted)
    await stage.add("a", 2, zone="y")
    assert [await each.ports("a") for each in callers] == [[1, 2]] * 3 + [[2, 1]] * 3
    assert sorted(made) == ["endpoint"] * 2 + ["locality"] * 4


async def test_omitted_instances_are_reported(stage, monkeypatch):
    monkeypatch.setattr(assignments, "ENDPOINTS_MAX", 2)
    for port, address in enumerate(("host.example", "fe80::1%eth0", "2001:DB8::0:1"), 1):
        await stage.add("a", port, address=address)
    await stage.add("a", 4)
    await stage.add("a", 5)
    stream = stage.stream()
    with capture_logs() as logs:
        await stream.ask("a")
        found = (await stream.next())["a"]
    assert fields(found, 2, 2, 1, 1, 1, 2) == [b"2001:db8::1", b"192.0.2.1"]
    assert [(each["service"], each["instance"]) for each in logs] == [("a", "1")]
    assert stage.metric("omissions_total") == 3


async def test_a_rejection_is_reported_and_not_answered(stage):
    stream = stage.stream()
    await stream.ask("a")
    await stream.next()
    with capture_logs() as logs:
        for _ in range(3):
            await stream.ask("a", error_detail={"message": "bad" * 1_000})
        await until(lambda: stage.metric("rejections_total") == 3)
    assert [(each["why"][:3], len(each["why"])) for each in logs] == [("bad", 1_000)]
    await stage.add("a", 1)
    assert await stream.ports("a") == [1]


@pytest.mark.parametrize(
    ("options", "names", "type_url", "code", "words"),
    [
        ({"agent": "envoy"}, [], CLUSTER, Code.UNIMPLEMENTED, "as Envoy sends them"),
        ({"agent": "envoy"}, ["*"], LISTENER, Code.UNIMPLEMENTED, "all resources"),
        ({}, ["a"], "x.RouteConfiguration", Code.UNIMPLEMENTED, "x.RouteConfiguration"),
        ({}, "abcdefghi", LISTENER, Code.RESOURCE_EXHAUSTED, "is 9, the limit is 8"),
        ({}, ["é" * 257], LISTENER, Code.RESOURCE_EXHAUSTED, "is 514, the limit is 512"),
    ],
)
async def test_refusals_say_why(stage, options, names, type_url, code, words):
    found, message = await refusal(stage.stream(**options), *names, type_url=type_url)
    assert found == code and words in message
    assert stage.metric("targets") == stage.metric("streams") == 0


@pytest.mark.parametrize("odd", ["*", "é" * 257], ids=["star", "long"])
async def test_an_odd_target_leaves_the_others_of_its_stream_alone(stage, odd):
    stream = stage.stream()
    await stream.ask("a")
    assert await stream.ports("a") == []
    await stream.ask("a", odd, type_url=LISTENER)
    assert (await stream.next(LISTENER)).keys() == {"a", odd} & {"a", "*"}
    await stage.add("a", 1)
    assert await stream.ports("a") == [1]


async def test_delta_xds_is_refused(stage):
    code, message = await refusal(stage.stream(method="DeltaAggregatedResources"))
    assert code == Code.UNIMPLEMENTED and "delta xDS" in message


async def test_the_targets_of_a_node_are_limited(stage):
    held = [stage.stream(), stage.stream()]
    for stream in held:
        await stream.ask(*"abcdefgh")
        await stream.next()
    assert "is 21, the limit is 20" in (await refusal(stage.stream(), *"abcde"))[1]
    held[0].call.cancel()
    await until(lambda: stage.metric("targets") == 8)


async def test_a_user_leaves_targets_for_others(stage):
    await stage.add_users("bank", "shop")
    held = [stage.stream("shop"), stage.stream("shop")]
    for stream in held:
        await stream.ask(*(f"shop/{tag}" for tag in "abcdefgh"))
        await stream.next()
    assert "fair share" in (await refusal(stage.stream("shop"), *"abcd"))[1]
    other = stage.stream("bank")
    await other.ask("bank")
    assert await other.ports("bank") == []


async def test_a_missing_right_concerns_only_its_target(stage, monkeypatch):
    monkeypatch.setattr(streams, "RIGHTS_CHECK_S", 0.01)
    await stage.add("bank", 1)
    await stage.add_users("shop")
    assert (await refusal(stage.stream()))[0] == Code.UNAUTHENTICATED
    stream = stage.stream("shop")

    async def is_refused():
        found = (await stream.next())["bank"]
        return not localities(found) and b"permission denied" in fields(found, 4, 2, 1)[0]

    await stream.ask("bank")
    assert await is_refused()
    await stage.change(grant("shop", "bank"))
    assert await stream.ports("bank") == [1]
    await stage.change(commands.RevokeRole("shop", "shop"))
    assert await is_refused()
    await stage.add("bank", 2)
    await stage.change(commands.AddRole("own"), grant("own", "shop"))
    await stage.change(commands.GrantRole("shop", "own"))
    await stream.ask("bank", "shop")
    assert await stream.ports("shop") == []


@pytest.fixture
async def outage(stage, monkeypatch):
    """The services "a" and "b" on a node whose streams last while it is cut off."""
    for module, name, value in (
        (streams, "OPENING_S", 0),
        (streams, "SETTLING_S", 0),
        (clients, "FIRST_STAY_S", 600),
        (clients, "STAY_S", 600),
        (clients, "REFUSALS", 1),
        (diversions, "GREETING_DELAY_S", 0.001),
    ):
        monkeypatch.setattr(module, name, value)
    await stage.add("a", 1)
    await stage.add("b", 2)
    return stage


async def test_a_cut_off_node_sends_only_the_lists_that_a_client_lacks(outage):
    outage.bus.make_stale(1)
    stream = outage.stream()
    await stream.ask("a", version_info="1")
    await stream.ask("a", "b", version_info="1")
    assert await stream.ports("b") == [2]
    outage.bus.make_current(1)
    assert (await stream.next() | await stream.next()).keys() == {"a", "b"}
    outage.bus.make_stale(1)
    assert await stream.call.code() == Code.UNAVAILABLE


async def test_java_keeps_newer_routes(outage):
    outage.bus.make_stale(1)
    stream = outage.stream(agent=clients.JAVA)
    for type_url in (LISTENER, CLUSTER):
        await stream.ask("a", type_url=type_url, version_info="1000")
    assert "a" in await stream.next(CLUSTER)
    # Routes that are sent too early may also follow the first clusters.
    await stream.ask("a", "b", type_url=CLUSTER, version_info="1000")
    assert "b" in await stream.next(CLUSTER)
    outage.bus.make_current(1)
    assert "a" in await stream.next(LISTENER)


@pytest.mark.parametrize(("agent", "code"), [(clients.GO, Code.UNAVAILABLE), (clients.JS, Code.OK)])
async def test_a_cut_off_node_keeps_no_client(outage, monkeypatch, agent, code):
    monkeypatch.setattr(clients, "STAY_S", 0)
    monkeypatch.setattr(clients, "FIRST_STAY_S", 0)
    outage.bus.make_stale(1)
    assert (await refusal(outage.stream(agent=agent), "a", version_info="1"))[0] == code


async def waiting(stream):
    """Reads the next response, which must have the clusters, and returns the targets whose calls wait."""
    clusters = await stream.next(CLUSTER)
    return {name for name, cluster in clusters.items() if any(fields(cluster, 3, 2))}


@pytest.mark.parametrize("how", [{"behind": True}, {"age_s": None}])
async def test_a_node_without_a_good_state_gives_no_list(outage, how):
    outage.bus.make_stale(1)
    outage.bus.make_stale(1, **how)
    stream = outage.stream(agent=clients.JS)
    await stream.ask("a", type_url=CLUSTER)
    assert await waiting(stream) == {"a"}
    await stream.ask(streams.NOWHERE)
    await stream.ask(streams.NOWHERE, "b")
    assert await stream.ports("b") == []
    other = outage.stream()
    await other.ask("a")
    with pytest.raises(grpc.RpcError, match="UNAVAILABLE"):
        await other.next()


async def test_grpc_js_keeps_its_lists_on_a_node_that_is_behind(outage):
    outage.bus.make_stale(1, behind=True)
    stream = outage.stream(agent=clients.JS)
    await stream.ask("a", type_url=CLUSTER, version_info="1.1")
    assert not await waiting(stream)
    await stream.ask("a", version_info="1")
    await stream.ask("a", "b", type_url=CLUSTER)
    assert await waiting(stream) == {"b"}


async def test_a_node_that_falls_behind_does_not_empty_a_list_that_it_gave_grpc_js(outage):
    stream = outage.stream(agent=clients.JS)
    await stream.ask("a")
    assert await stream.ports("a") == [1]
    bus = outage.bus
    bus.held = True
    adding = asyncio.create_task(outage.add("a", 3))
    await until(lambda: len(bus.log) > bus.committed)
    bus.make_stale(1, behind=True)
    bus.held = False
    bus.commit()
    await asyncio.gather(adding, return_exceptions=True)
    assert await stream.ports("a") == [1, 3]


async def test_a_new_target_of_grpc_js_waits_while_its_node_is_behind(outage):
    stream = outage.stream(agent=clients.JS)
    await stream.ask("a")
    assert await stream.ports("a") == [1]
    outage.bus.make_stale(1, behind=True)
    await stream.ask("a", "b", type_url=CLUSTER)
    assert await waiting(stream) == {"b"}
    await stream.ask()
    await stream.ask("b", type_url=CLUSTER)
    await until(lambda: outage.metric("targets") == 1)
    outage.bus.make_current(1)
    while await waiting(stream):
        pass


async def test_rights_hold_on_a_cut_off_node(outage):
    await outage.add_users("a")
    outage.bus.make_stale(1)
    assert (await refusal(outage.stream()))[0] == Code.UNAUTHENTICATED
    stream = outage.stream("a")
    for name, ports in {"a": [1], "b": []}.items():
        await stream.ask(name)
        assert await stream.ports(name) == ports


async def test_a_client_with_other_servers_tries_those_first(outage):
    outage.bus.make_stale(1)
    first, second = (outage.stream(agent=clients.C_CORE, id=ID_WITH_FALLBACK) for _ in range(2))
    await first.ask("a")
    with pytest.raises(grpc.RpcError, match="cut off"):
        await first.next()
    await second.ask("a")
    assert await second.ports("a") == [1]


def client_of(agent, id="", types=(LISTENER,), version=""):
    client, node = clients.Client(), {"id": id, "user_agent_name": agent}
    for type_url in types:
        client.note(DiscoveryRequest(node=node, type_url=type_url, version_info=version))
    return client


@pytest.mark.parametrize(
    ("client", "expected"),
    [
        (client_of(clients.C_CORE, ID_WITH_ADDRESS_LIST), [False, False]),
        (client_of(clients.JAVA, ID_WITH_ADDRESS_LIST), [True] * 4),
        (client_of(clients.C_CORE, ID_WITH_FALLBACK), [True, True, True, False]),
        (client_of(clients.GO, ID_WITH_FALLBACK), [True] * 4),
        (client_of(clients.GO, ID_WITH_FALLBACK, version="1"), [False, False]),
        (client_of(clients.JS, ID_WITH_FALLBACK), [False, False]),
        (client_of(clients.C_CORE, types=(LISTENER, ASSIGNMENT)), [True] * 4),
    ],
)
def test_who_should_fall_back(client, expected):
    refused = deque()
    assert [client.should_fall_back("peer", refused) for _ in expected] == expected


def test_the_streams_of_grpc_js_outlast_its_backoff():
    version = ""
    for count in range(15):
        client = client_of(clients.JS, version=version)
        backoff_s = min(1.6**count, 120)
        assert backoff_s < client.stay_s(was_current=False) <= 2 * backoff_s
        version = client.version(7)


def test_a_diversion_concerns_one_host_and_ends(monkeypatch):
    monkeypatch.setattr(diversions, "HOSTS_MAX", 2)
    hosts, stale = diversions.Diversions(), True
    for host in "abc":
        hosts.add(host, lambda: stale)
    assert [host for host in "abcd" if hosts.delay_s(host)] == ["b", "c"]
    stale = False
    assert not hosts.delay_s("b")


async def test_a_diverted_client_comes_back_if_it_finds_no_other_node(outage):
    stream = outage.stream()
    await stream.ask("a")
    await stream.next()
    outage.bus.make_stale(1)
    assert await stream.call.code() == Code.UNAVAILABLE
    stream = outage.stream(wait_for_ready=True)
    await stream.ask("b")
    assert await stream.ports("b") == [2]
