"""Prepared queries, through the API and DNS."""

import dns.message
import dns.rcode
import pytest

from coordinator.gateways.consul.services import prepared_queries
from coordinator.gateways.consul.services.prepared_queries import QUERIES

WEB = {"Name": "Front", "Service": {"Service": "web"}}
TEMPLATE = {"Type": "name_prefix_match"}


@pytest.fixture
async def fleet(consul):
    """Registers three nodes with one instance each. Each address ends with the number of its node."""
    for number, status in enumerate(("passing", "warning", "critical"), 1):
        service = {"Service": "web", "Tags": [f"V{number % 2}"], "Meta": {"n": str(number)}}
        node = {"Node": f"n{number}", "Address": f"10.0.0.{number}", "Service": service}
        check = {"CheckID": "load", "Name": "load", "ServiceID": "web", "Status": status}
        node |= {"NodeMeta": {"rack": f"r{number}"}, "Check": check}
        assert (await consul.put("catalog/register", node)).status == 200
    return consul


async def create(consul, query, **headers):
    return await consul.ask("POST", "query", query, **headers)


async def executed(consul, name, parameters="", **headers):
    found = (await consul.get(f"query/{name}/execute?{parameters}", **headers)).json["Nodes"]
    return "".join(entry["Node"]["Address"][-1] for entry in found)


async def resolve(consul, name, kind="A"):
    packet = dns.message.make_query(name, kind).to_wire()
    return dns.message.from_wire((await consul.put("coordinator/dns", packet)).body)


@pytest.mark.parametrize(
    ("selection", "wanted"),
    [
        ({}, "12"),
        ({"OnlyPassing": True}, "1"),
        ({"Failover": {"NearestN": 2, "Datacenters": ["dc1"]}}, "12"),
        ({"IgnoreCheckIDs": ["load"]}, "123"),
        ({"IgnoreCheckIDs": ["other"]}, "12"),
        ({"Tags": ["v1"]}, "1"),
        ({"Tags": ["!v1"]}, "2"),
        ({"Tags": ["v0", "v1"]}, ""),
        ({"NodeMeta": {"rack": "r2"}}, "2"),
        ({"ServiceMeta": {"n": "1"}}, "1"),
    ],
)
async def test_the_api_and_dns_select_the_same(fleet, selection, wanted):
    await create(fleet, WEB | {"Service": WEB["Service"] | selection, "DNS": {"TTL": "7s"}})
    assert "".join(sorted(await executed(fleet, "front"))) == wanted
    answer = await resolve(fleet, "front.query.dc1.consul.")
    assert "".join(sorted(r.address[-1] for found in answer.answer for r in found)) == wanted
    assert answer.answer[0].ttl == 7 if wanted else answer.rcode() == dns.rcode.NXDOMAIN


async def test_ids_are_looked_up_without_reading_all_queries(fleet, monkeypatch):
    first = (await create(fleet, WEB)).json["ID"]
    assert await executed(fleet, first)
    with monkeypatch.context() as patch:
        patch.setattr(prepared_queries.PreparedQueries, "stored", None)
        await fleet.put("kv/other", b"1")
        assert await executed(fleet, first)
        assert (await fleet.get(f"query/{first[:-12]}{'0' * 12}/execute")).status == 404
    watches = fleet.node.watch_count
    assert await executed(fleet, (await create(fleet, WEB | {"Name": "second"})).json["ID"])
    assert fleet.node.watch_count == watches


async def test_the_life_of_a_query(fleet):
    id = (await create(fleet, WEB)).json["ID"]
    assert (await create(fleet, WEB | {"Name": "FRONT"})).status == 400
    assert await executed(fleet, id, "near=n2&limit=1") == "2"
    assert len((await resolve(fleet, "_front._tcp.query.consul.", "SRV")).answer[0]) == 2
    before = await fleet.get("query")
    renamed = {"Name": "back", "Service": {"Service": "web", "OnlyPassing": True}}
    assert (await fleet.put(f"query/{id}", renamed)).status == 200
    after = await fleet.get(f"query?index={before.index}")
    assert after.json == (await fleet.get(f"query/{id}")).json != before.json
    assert (await fleet.get("query/front/execute")).status == 404
    assert len((await resolve(fleet, "back.query.consul.")).answer[0]) == 1
    await fleet.ask("DELETE", f"query/{id}")
    assert (await fleet.get(f"query?index={after.index}")).json == []
    assert (await resolve(fleet, "back.query.consul.")).rcode() == dns.rcode.NXDOMAIN


@pytest.mark.ci
async def test_the_template_with_the_longest_prefix_applies(fleet):
    await create(fleet, {"Template": TEMPLATE, "Service": {"Service": "${name.full}"}})
    template = TEMPLATE | {"Regexp": r"^geo-(\w+)(-(\w+))?$", "RemoveEmptyTags": True}
    service = {"Service": "${match(1)}", "Tags": ["${match(3)}"]}
    await create(fleet, {"Name": "geo-", "Template": template, "Service": service})
    for name, wanted in ("web", "12"), ("geo-web", "12"), ("geo-web-v0", "2"), ("db", ""):
        assert "".join(sorted(await executed(fleet, name))) == wanted
    explained = (await fleet.get("query/geo-db-main/explain")).json["Query"]["Service"]
    assert (explained["Service"], explained["Tags"]) == ("db", ["main"])


async def test_a_query_ends_with_its_session_and_gives_up_its_room(consul, monkeypatch):
    monkeypatch.setattr(prepared_queries, "QUERIES_MAX", 1)
    session = (await consul.put("session/create")).json["ID"]
    await create(consul, WEB | {"Session": session})
    assert (await create(consul, WEB | {"Name": "other"})).status == 413
    index = (await consul.get("query")).index
    await consul.put(f"session/destroy/{session}")
    assert (await consul.get(f"query?index={index}")).json == []
    assert (await consul.get("query/front/execute")).status == 404
    assert (await create(consul, WEB | {"Name": "other"})).status == 200


async def test_a_query_gives_no_rights(fleet):
    ann, bob = await fleet.user("ann", QUERIES), await fleet.user("bob", b"/services/web/")
    assert (await create(fleet, WEB, **bob)).status == 403
    assert (await create(fleet, WEB | {"Token": bob["X_Consul_Token"]}, **ann)).status == 501
    id = (await create(fleet, WEB | {"Token": ann["X_Consul_Token"]}, **ann)).json["ID"]
    assert ann["X_Consul_Token"].encode() not in fleet.node.state.get(QUERIES + b"front").value
    assert await executed(fleet, id, **ann) == ""
    assert len(await executed(fleet, id, **bob)) == 2
    assert (await fleet.get(f"query/{id}/execute")).status == 403
    for path in "query", f"query/{id}", "query/front/explain":
        assert (await fleet.get(path, **bob)).status == 403
    assert (await fleet.ask("DELETE", f"query/{id}", **bob)).status == 403


@pytest.mark.parametrize(
    ("wrong", "status"),
    [
        ({"Service": {}}, 400),
        ({"Service": {"Service": "web", "Connect": True}}, 501),
        ({"Service": {"Service": "${a}"}, "Template": TEMPLATE}, 400),
        ({"Service": {"Service": "web", "Tags": ["a" * 5000]}}, 413),
        ({"Template": TEMPLATE | {"Regexp": "("}}, 400),
        ({"Template": {"Type": "other"}}, 400),
        ({"Name": "11111111-2222-3333-4444-555555555555"}, 400),
        ({"Session": "gone"}, 400),
        ({"Service": {"Service": "web", "Failover": {"Datacenters": ["dc1", "dc2"]}}}, 501),
        ({"Service": {"Service": "web", "Failover": {"Targets": [{"Datacenter": "dc2"}]}}}, 501),
        ({"Service": {"Service": "web", "Failover": {"Targets": [{"Peer": "east"}]}}}, 501),
        ({"Service": {"Service": "web", "Failover": {"NearestN": -1}}}, 400),
        ({"DNS": {"TTL": "-1s"}}, 400),
    ],
)
async def test_bad_queries(consul, wrong, status):
    assert (await create(consul, WEB | wrong)).status == status
    assert (await consul.get("query")).json == []
