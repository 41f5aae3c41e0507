"""Tests where services and checks behave differently from Consul's. tests/consul/ compares them with a real Consul."""

import asyncio
from dataclasses import replace

import pytest

from coordinator.catalog.writing.registration import Registration, deregister, register
from coordinator.consensus.interface import AddLearner
from coordinator.gateways.consul.blocking import Queries
from coordinator.gateways.consul.callers import Proxies
from coordinator.state.commands import Put, Txn, Write
from coordinator.state.model import Access
from tests.support.waiting import soon, until
from tests.unit.checks.stage import target
from tests.unit.gateways.consul.conftest import serving

REGISTER = "agent/service/register"
A, B = ({"X_Forwarded_For": address} for address in ("192.0.2.1", "192.0.2.2"))
WEB = {"Name": "web", "Port": 80}


@pytest.fixture
async def consul():
    """A member that trusts the test as its proxy, and lacks the gateway that would run checks."""
    async with serving(consul_proxies=("127.0.0.1/32",)) as consul:
        yield consul


async def put(consul, path, body=None, **headers):
    answer = await consul.put(path, body, **headers)
    assert answer.status == 200, answer.text
    await consul.hosted.catalog.reach(consul.node.state.revision, soon())


def instances(consul, name="web"):
    return consul.hosted.catalog.service(name)


async def test_the_caller_stands_for_its_node(consul):
    await put(consul, REGISTER, WEB, **A)
    await put(consul, REGISTER, WEB | {"Port": 81}, **B)
    assert [(i.full_id, i.address) for i in instances(consul)] == [
        ("web@ip-192-0-2-1", "192.0.2.1"),
        ("web@ip-192-0-2-2", "192.0.2.2"),
    ]
    assert (await consul.get("agent/services", **B)).json["web"]["Port"] == 81
    assert (await consul.get("agent/services")).json == {}
    assert (await consul.get("agent/self", **A)).json["Config"]["NodeName"] == "ip-192-0-2-1"
    await put(consul, "agent/service/deregister/web", **A)
    (entry,) = (await consul.get("health/service/WEB")).json
    assert (entry["Node"]["Address"], entry["Service"]["Address"]) == ("192.0.2.2", "")


async def test_deregistering_what_belongs_to_another_address_is_refused(consul):
    await put(consul, REGISTER, WEB | {"Check": {"TTL": "1h"}}, **A)
    await register(consul.node, Registration(service="pay", id="p", address="h", port=1), soon())
    for path, body, hint in (
        ("agent/service/deregister/web", None, '"ip-192-0-2-1" has one'),
        ("agent/service/deregister/web@ip-192-0-2-1", None, '"ip-192-0-2-1" has one'),
        ("agent/check/deregister/service:web", None, '"ip-192-0-2-1" has one'),
        ("agent/service/deregister/p", None, "another interface"),
        ("catalog/deregister", {"Node": "h", "ServiceID": "p"}, "another interface"),
        ("catalog/deregister", {"Node": "h"}, "another interface"),
    ):
        answer = await consul.put(path, body, **B)
        assert answer.status == 404 and hint in answer.text, path
    assert instances(consul)[0].checks and instances(consul, "pay")
    await put(consul, "agent/service/deregister/nowhere", **B)
    stranger = await consul.user("stranger", b"/services/other/")
    await put(consul, "agent/service/deregister/web", **B, **stranger)


@pytest.mark.parametrize("host", ["localhost", "a.LOCALHOST.", "127.1", "[::1]", "0.0.0.0", ""])
async def test_the_loopback_in_a_check_is_the_callers(consul, host):
    checks = [
        {"HTTP": f"http://u:p@{host}:80/a b"},
        {"TCP": f"{host}:80"},
        {"GRPC": f"{host}:80/s"},
    ]
    await put(consul, REGISTER, WEB | {"Checks": [c | {"Interval": "1s"} for c in checks]}, **A)
    http, tcp, grpc = instances(consul)[0].whole.check_definitions.values()
    assert http["url"] == "http://192.0.2.1:80/a%20b"
    assert http["headers"]["Authorization"] == "Basic dTpw"
    assert (tcp["host"], grpc["host"], grpc["service"]) == ("192.0.2.1", "192.0.2.1", "s")
    assert [check["loopback"] for check in (http, tcp, grpc)] == [False] * 3


async def test_a_caller_on_the_loopback_has_the_address_of_this_node(consul):
    consul.node.member = replace(consul.node.member, address="192.0.2.5:2380")
    await put(consul, REGISTER, WEB | {"Check": {"TCP": "localhost:80", "Interval": "1s"}})
    (check,) = instances(consul)[0].whole.check_definitions.values()
    assert (check["host"], check["loopback"]) == ("192.0.2.5", False)


def test_the_loopback_of_a_proxy_is_the_proxy():
    assert Proxies(["192.0.2.9/32"]).address_of("192.0.2.9", ["127.0.0.1"]) == "192.0.2.9"


async def publish(consul, address):
    value = b'{"proxies": [{"address": "%b", "port": 443}]}' % address.encode()
    await consul.propose(Write(Txn((), (Put(b"/services/web/settings", value),))))


async def ports(consul, query="", **headers):
    answer = await consul.get(f"health/service/web?passing&{query}", **headers)
    return [entry["Service"]["Port"] for entry in answer.json]


async def test_a_balancer_that_is_published_while_it_waits_keeps_the_instances(consul, monkeypatch):
    waiting, change = [], Queries.change
    monkeypatch.setattr(
        Queries, "change", lambda *given: waiting.append(given[1]) or change(*given)
    )
    await put(consul, REGISTER, WEB, **A)
    index = f"index={consul.node.state.revision}"
    both = asyncio.gather(ports(consul, index, **A), ports(consul, index, **B))
    await until(lambda: len(waiting) == 2)
    assert waiting[0] == waiting[1], "ordinary callers share their answers"
    await publish(consul, "192.0.2.2")
    assert await both == [[443], [80]]


async def test_a_request_chooses_where_its_address_does_not_tell(consul):
    await publish(consul, "192.0.2.2")
    assert await ports(consul, **B) == [443], "an external service"
    assert await ports(consul, "tag=no-proxies", **B) == []
    await put(consul, REGISTER, WEB, **A)
    assert await ports(consul, "proxies=true", **B) == [443]
    await publish(consul, "127.0.0.1")
    assert await ports(consul) == [443]
    assert await ports(consul, "proxies=false") == await ports(consul, "tag=no-proxies") == [80]


async def test_an_operator_changes_a_callers_node_through_the_catalog(consul):
    await put(consul, REGISTER, WEB | {"Check": {"TTL": "1h"}}, **A)
    await put(consul, "catalog/deregister", {"Node": "ip-192-0-2-1", "CheckID": "service:web"})
    assert [(i.address, i.healthy) for i in instances(consul)] == [("192.0.2.1", True)]
    await put(consul, "catalog/deregister", {"Node": "IP-192-0-2-1"})
    assert consul.node.state.key_count == 0


async def test_a_repeated_report_is_a_keep_alive(consul):
    body = WEB | {"Check": {"TTL": "1h"}}
    await put(consul, REGISTER, body)
    await put(consul, "agent/check/pass/service:web")
    state = consul.node.state
    revision = state.revision
    await put(consul, "agent/check/pass/service:web")
    await put(consul, REGISTER, body)
    assert (state.revision, state.session_count) == (revision, 1) and instances(consul)[0].healthy
    await put(consul, "agent/service/deregister/web")
    assert (state.key_count, state.session_count) == (0, 0)
    assert (await consul.put("agent/check/pass/service:web")).status == 404


@pytest.mark.ci
async def test_checks_run_and_count_in_every_interface():
    async with serving(gateways=["health checks"]) as consul, target() as server:

        async def becomes(status, name="web"):
            await until(lambda: instances(consul, name)[0].state.status == status, 30)

        check = {"TCP": f"localhost:{server.port}", "Interval": "1s"}
        await put(consul, REGISTER, WEB | {"Check": check})
        await put(consul, REGISTER, {"Name": "side", "Check": {"AliasService": "web"}})
        await becomes("passing", "side")
        await put(consul, "agent/maintenance?enable=true")
        assert (await consul.get("health/service/web?passing")).json == []
        await becomes("critical")
        await put(consul, "agent/maintenance?enable=false")
        await becomes("passing")
        assert instances(consul, "consul-nodes") == ()
        await put(consul, REGISTER, {"Name": "job", "Check": {"TTL": "1ms", "Status": "passing"}})
        await becomes("critical", "job")
        assert (await consul.get("health/checks/job")).json[0]["Output"] == "TTL expired"


async def test_instances_of_other_interfaces_are_found_until_they_are_gone(consul):
    mine = Registration(service="Pay_Out", id="a:1", address="192.0.2.7", port=80, zone="z")
    await register(consul.node, mine, soon())
    assert "pay_out" in (await consul.get("catalog/services")).json
    found = await consul.get("health/service/pay-out?passing")
    (entry,) = found.json
    assert (entry["Node"]["Node"], entry["Service"]["ID"]) == ("ip-192-0-2-7", "a:1")
    assert entry["Service"]["Meta"] == {"zone": "z"}
    assert [check["CheckID"] for check in entry["Checks"]] == ["serfHealth", "_service_state:a:1"]
    waiting = asyncio.create_task(consul.get(f"health/service/pay-out?index={found.index}"))
    await deregister(consul.node, "Pay_Out", "a:1", soon())
    gone = await waiting
    assert gone.json == [] and gone.index > found.index


async def test_rights(consul):
    await put(consul, REGISTER, {"Name": "secret"})
    parts = (f"/services/web/{part}/".encode() for part in ("instances", "state", "checks"))
    writer = await consul.user("writer", *parts)
    reader = await consul.user("reader", b"/services/web/", access=Access.READ)
    await put(consul, REGISTER, WEB | {"Check": {"TTL": "1h"}}, **writer)
    await put(consul, "agent/check/pass/service:web", **writer)
    assert [*(await consul.get("agent/services", **writer)).json] == ["web"]
    assert (await consul.get("catalog/services", **reader)).json == {"web": []}
    assert (await consul.get("health/service/secret", **reader)).json == []
    for path, body, user in (
        (REGISTER, WEB, {}),
        (REGISTER, WEB, reader),
        ("agent/check/pass/service:web", None, reader),
        ("agent/service/deregister/secret", None, writer),
        ("agent/maintenance?enable=true", None, writer),
    ):
        assert (await consul.put(path, body, **user)).status == 403, path


async def test_bad_registrations_write_nothing(consul):
    for more, status, text in (
        ({"Check": {"Args": ["true"], "Interval": "1s"}}, 500, "Scripts are disabled"),
        ({"Check": {"UDP": "localhost:1", "Interval": "1s"}}, 400, "only HTTP"),
        ({"Check": {"HTTP": "localhost", "Interval": "1s"}}, 400, "not a URL"),
        ({"Check": {"TCP": "localhost:x", "Interval": "1s"}}, 400, "not host:port"),
        ({"Check": {"TTL": "25h"}}, 400, "at most 86400s"),
        ({"Check": {"TTL": "1s", "CheckID": "serfHealth"}}, 400, "reserved"),
        ({"Checks": [{"TTL": "1s"}] * 32}, 400, "31 checks"),
        ({"Connect": {"SidecarService": {}}}, 501, "service mesh"),
        ({"Name": "Consul_Nodes"}, 400, "reserved"),
        ({"Name": "a/b"}, 400, "service"),
        ({"Port": 70_000}, 400, "port"),
        ({"Port": "80"}, 400, "decode failed"),
        ({"Address": "a b"}, 400, "address"),
    ):
        answer = await consul.put(REGISTER, WEB | more)
        assert answer.status == status and text in answer.text, (more, answer.text)
    assert (consul.node.state.key_count, consul.node.state.session_count) == (0, 0)


async def test_filters_have_limits(consul):
    await put(consul, REGISTER, WEB | {"Meta": {"a": "x" * 16_000}, "Tags": ["blue"]})
    for expression, status in (
        ("blue in Service.Tags and not Service.Port == 81", 200),
        ("Service.Service matches `(w*)*eb`", 200),
        ("Service.Meta.a matches `x{200}y`", 400),
        ("Service.Meta.a matches `(x{999}){999}`", 500),
        ("(" * 99 + "Service.Port == 80" + ")" * 99, 500),
    ):
        # The second request gets the cached answer of the first.
        for _ in range(2):
            query = "".join(f"%{byte:02x}" for byte in expression.encode())
            answer = await consul.get(f"health/service/web?filter={query}")
            assert answer.status == status and (status != 200 or len(answer.json) == 1), expression


async def test_the_definition_of_a_check_is_flat(consul):
    """Nesting would multiply the size of every reply with `pretty`."""
    flat = {"HTTP": "a", "Header": {"A": ["b"]}, "Interval": 5, "TLSSkipVerify": False, "B": None}
    for definition, status in ((flat, 200), ({"a": [[[]]]}, 400)):
        body = {"Node": "n", "Address": "a", "Check": {"Name": "c", "Definition": definition}}
        assert (await consul.put("catalog/register", body)).status == status
    assert (await consul.get("health/node/n")).json[0]["Definition"] == flat


async def test_the_index_of_a_user_rises_when_its_service_is_gone(consul):
    await put(consul, "agent/maintenance?enable=true", **B)
    await put(consul, REGISTER, WEB, **A)
    ann = await consul.user("ann", b"/services/web/", b"/services/consul-nodes/")
    before = await consul.get("catalog/services", **ann)
    await put(consul, "agent/service/deregister/web", **A, **ann)
    after = await consul.get("catalog/services", **ann)
    assert after.json == {} and after.index > before.index


async def test_the_service_of_the_members_follows_them(consul):
    assert len((await consul.get("catalog/service/consul")).json) == 2
    await consul.node.change_members(AddLearner(3, "c", "c:1"), force=False, deadline=soon())
    assert len((await consul.get("catalog/service/consul")).json) == 3
