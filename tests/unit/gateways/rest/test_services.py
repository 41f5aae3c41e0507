"""Registration and discovery with HTTP requests only."""

import asyncio
from typing import Any

import pytest

from coordinator.catalog.instances import parse_object
from coordinator.catalog.writing import registration
from coordinator.gateways.rest import sessions
from coordinator.state.commands import Compact, SessionOpen
from coordinator_client._services.instances import Instance as ClientInstance
from tests.support.waiting import soon, until
from tests.unit.gateways.rest.conftest import Rest

WEB = {"address": "10.0.0.1", "port": 80, "ttl_s": 60}


async def service(rest: Rest, name: str = "web", **headers: str) -> Any:
    return (await rest.get(f"/services/{name}", **headers)).json


async def test_register_keep_alive_drain_and_deregister(rest: Rest) -> None:
    assert (await rest.ask("POST", "/services/web/1/keepalive")).reason == "INSTANCE_NOT_FOUND"
    made = await rest.put("/services/web/1", WEB)
    assert made.status == 201 and made.json["ttl_s"] == 60
    alive = (await rest.ask("POST", "/services/web/1/keepalive")).json
    assert alive == {"session": made.json["session"], "ttl_s": 60}
    (found,) = (await service(rest))["instances"]
    assert (found["state"], found["healthy"], found["registered"][:2]) == ("passing", True, "20")
    body = {"state": "draining", "reason": "update"}
    assert (await rest.ask("POST", "/services/web/1/state", body)).status == 200
    (found,) = (await service(rest))["instances"]
    assert (found["state"], found["note"], found["healthy"]) == ("draining", "update", False)
    assert (await rest.get("/services")).json["services"] == [
        {"name": "web", "instances": 1, "healthy": 0, "warning": 0, "health": "unavailable"}
    ]
    gone = await rest.ask("DELETE", "/services/web/1")
    after = await service(rest)
    assert after["instances"] == [] and after["revision"] >= gone.json["revision"]
    (removed,) = after["removed"]
    assert (removed["id"], removed["cause"]) == ("1", "deregistered")
    assert (await rest.get("/sessions")).json == {"sessions": []}


async def test_the_session_that_a_program_holds_is_neither_closed_nor_taken_over(
    rest: Rest,
) -> None:
    deadline = asyncio.get_running_loop().time() + 10
    instance = registration.Registration(service="web", id="1", address="10.0.0.1", port=80)
    held = await registration.register_with_ttl(rest.node, instance, 60_000, deadline, held=True)
    assert (await rest.ask("DELETE", "/services/web/1")).status == 200
    assert rest.node.state.session(held.session) is not None
    await registration.register(rest.node, instance, deadline, session=held.session)
    assert int((await rest.put("/services/web/1", WEB)).json["session"]) != held.session


async def test_a_repeated_registration_changes_nothing(rest: Rest) -> None:
    made = await rest.put("/services/web/1", WEB)
    await rest.ask("POST", "/services/web/1/state", {"state": "maintenance"})
    revision = rest.node.state.revision
    again = await rest.put("/services/web/1", WEB)
    assert (again.status, again.json) == (200, made.json)
    assert rest.node.state.revision == revision
    # Another definition is written under the same session, and the operator's state stays.
    other = await rest.put("/services/web/1", {**WEB, "weight": 81})
    assert other.json["session"] == made.json["session"]
    (found,) = (await service(rest))["instances"]
    assert (found["weight"], found["state"]) == (81, "maintenance")
    await rest.put("/services/web/1", {**WEB, "state": "up"})
    assert (await service(rest))["instances"][0]["state"] == "maintenance"
    # After the session has ended, there is another one.
    await rest.ask("DELETE", f"/sessions/{made.json['session']}")
    assert (await rest.ask("POST", "/services/web/1/keepalive")).status == 404
    assert (await rest.put("/services/web/1", WEB)).json["session"] != made.json["session"]


@pytest.mark.parametrize(
    "new", [{"port": 81}, {"address": "10.0.0.2"}, {"version": "2"}, {"metadata": {"version": "2"}}]
)
async def test_a_new_version_inherits_nothing(rest: Rest, new: dict[str, object]) -> None:
    old = (await rest.put("/services/web/1", WEB)).json["session"]
    await rest.ask("POST", "/services/web/1/state", {"state": "draining"})
    await rest.put("/services/web/1", WEB | new)
    assert (await rest.ask("DELETE", f"/services/web/1?session={old}")).reason == "SESSION_MISMATCH"
    assert [each["state"] for each in (await service(rest))["instances"]] == ["passing"]
    assert rest.node.state.session_count == 1


async def test_an_etag_outlasts_compaction(rest: Rest) -> None:
    await rest.put("/services/web/1", WEB)
    old = (await rest.get("/services/web")).headers["ETag"]
    await rest.put("/services/web/2", WEB)
    tag = (await rest.get("/services/web")).headers["ETag"]
    await rest.put("/keys/other", b"")
    await rest.node.propose(Compact(rest.node.state.revision), soon())
    assert (await rest.get("/services/web", If_None_Match=tag)).status == 304
    for other in (old, '"999"'):
        assert (await rest.get("/services/web", If_None_Match=other)).status == 200


async def test_definitions_are_those_of_the_client_library(rest: Rest) -> None:
    fields = {
        "ports": {"metrics": 9090, "game": {"port": 5000, "protocol": "udp"}},
        "metadata": {"team": "größer"},
        "tags": ["blue"],
        "weight": 0,
        "zone": "a",
        "version": "1.2",
    }
    checks = {"up": {"kind": "http", "url": "/health", "interval_ms": 5000}}
    reply = await rest.put("/services/web/1", {**WEB, **fields, "checks": checks})
    assert reply.status == 201, reply.json
    ours = rest.node.state.get(b"/services/web/instances/1")
    theirs = ClientInstance(
        "web",
        "1",
        "10.0.0.1",
        80,
        metadata=fields["metadata"],
        ports={"metrics": 9090, "game": 5000},
        protocols={"game": "udp"},
        tags=("blue",),
        weight=0,
        zone="a",
        version="1.2",
        check_definitions=checks,
    ).to_json()
    assert ours is not None and parse_object(ours.value) == parse_object(theirs)
    state = rest.node.state.get(b"/services/web/state/1")
    assert state is not None and state.value == b'{"state":"passing"}'
    assert state.session == ours.session


async def test_invalid_registrations(rest: Rest) -> None:
    for path, body, reported in (
        ("web/1", {**WEB, "port": 0}, "port: "),
        ("web/1", {**WEB, "port": -1}, "port: -1 is out of range"),
        ("web/1", {**WEB, "address": "http://x"}, "address: "),
        ("web%20/1", WEB, "service: "),
        ("web/%0A", WEB, "id: "),
        ("web/1", {**WEB, "ttl_s": 0.1}, "ttl_s: must be from 0.5 to 86400"),
        ("web/1", {**WEB, "state": "great"}, "state: is none of up, starting"),
        ("web/1", {**WEB, "checks": {"a": {}}}, "checks[a]: has no kind"),
        ("web/1", {**WEB, "checks": {"a": {"kind": "tcp", "timeout": 1}}}, "checks[a].timeout"),
        ("web/1", {**WEB, "checks": {"a": {"kind": "tcp", "port": "1"}}}, "checks[a].port"),
        (
            "web/1",
            {**WEB, "checks": {"a": {"kind": "tcp", "timeout_ms": 10**6}}},
            "instance.checks[a].timeout_ms",
        ),
        (
            "web/1",
            b'{"address":"a","port":1,"checks":{"a":{"b":' + b"[" * 100_000,
            "the body: is nested",
        ),
    ):
        refused = await rest.put(f"/services/{path}", body)
        assert refused.status == 400 and refused.json["error"].startswith(reported), refused.json
    assert not rest.node.state.key_count


async def test_waiting_for_a_change_of_a_service(rest: Rest) -> None:
    empty = await rest.get("/services/web")
    assert (empty.status, empty.json["instances"], empty.headers["ETag"]) == (200, [], '"0"')
    waiting = asyncio.create_task(rest.get("/services/web?wait=30", If_None_Match='"0"'))
    await until(lambda: rest.node.watch_count >= 2)
    await rest.put("/keys/other", b"")
    await rest.put("/services/web/1", WEB)
    found = await waiting
    assert len(found.json["instances"]) == 1
    tag = found.headers["ETag"]
    assert (await rest.get("/services/web", If_None_Match=tag)).status == 304
    assert (await rest.get("/services/web?wait=1", If_None_Match=tag)).status == 304


async def test_filters_and_pages(rest: Rest) -> None:
    for number in range(3):
        body = {**WEB, "zone": "ab"[number % 2], "tags": [f"t{number}"]}
        await rest.put(f"/services/web/{number}", body)
    assert [i["id"] for i in (await rest.get("/services/web?zone=a")).json["instances"]] == [
        "0",
        "2",
    ]
    assert [i["id"] for i in (await rest.get("/services/web?tag=t1")).json["instances"]] == ["1"]
    page = (await rest.get("/services/web?limit=2")).json
    rest_of_it = (await rest.get(f"/services/web?limit=2&next={page['next']}")).json
    assert [i["id"] for i in page["instances"] + rest_of_it["instances"]] == ["0", "1", "2"]


async def test_sessions(rest: Rest) -> None:
    opened = await rest.ask("POST", "/sessions", {"ttl_s": 60, "metadata": {"for": "test"}})
    id = opened.json["session"]
    assert (opened.status, opened.json["ttl_s"]) == (201, 60)
    await rest.put(f"/keys/lock?session={id}", b"")
    assert (await rest.get("/keys/lock")).headers["X-Coordinator-Session"] == id
    assert (await rest.get("/sessions")).json["sessions"] == [
        {"id": id, "ttl_s": 60, "metadata": {"for": "test"}, "keys": 1, "first_key": "/lock"}
        | {"has_ttl": True, "protocol": "native"}
    ]
    assert (await rest.ask("POST", f"/sessions/{id}/keepalive")).status == 200
    assert (await rest.ask("DELETE", f"/sessions/{id}")).json == {"revision": 3, "deleted": 1}
    assert (await rest.ask("POST", f"/sessions/{id}/keepalive")).reason == "SESSION_NOT_FOUND"
    assert (await rest.ask("DELETE", f"/sessions/{id}")).status == 404
    assert (await rest.ask("DELETE", "/sessions/x")).status == 400


async def test_overview_and_the_filters_by_state_and_text(rest: Rest) -> None:
    for id, state, zone in (("A", "warning", "a"), ("b", "up", "a"), ("c", "critical", "")):
        fields = {"state": state, "zone": zone, "tags": ["all", id, id]}
        await rest.put(f"/services/web/{id}", WEB | fields)
    (summary,) = (await rest.get("/services")).json["services"]
    assert summary == {
        "name": "web",
        "instances": 3,
        "healthy": 2,
        "warning": 1,
        "health": "degraded",
    }
    found = (await rest.get("/services/web?overview=true&zone=a&limit=1")).json
    assert found["overview"] == {
        "matching": 2,
        "states": {"warning": 1, "passing": 1, "critical": 1},
        "zones": {"a": 2},
        "tags": {"all": 3, "A": 1, "b": 1, "c": 1},
    }
    for query, ids in (("state=critical", "c"), ("search=a", "A"), ("search=0.0.1", "Abc")):
        found = (await rest.get(f"/services/web?{query}")).json
        assert [each["id"] for each in found["instances"]] == list(ids)
        assert "overview" not in found


async def test_filters_by_endpoint_metadata_and_any_text(rest: Rest) -> None:
    await rest.put("/services/web/a", WEB | {"metadata": {"team": "pay=1"}, "zone": "eu-1"})
    await rest.put("/services/web/b", {"address": "fd00::8", "port": 81, "metadata": {"team": "p"}})
    for query, ids in (
        ("search=10.0.0.1:80", "a"),
        ("search=[FD00::8]:81", "b"),
        ("search=81", ""),
        ("text=81", "b"),
        ("metadata=team", "ab"),
        ("metadata=team%3Dp", "b"),
        ("metadata=team%3Dpay%3D1", "a"),
        ("text=EU-", "a"),
        ("text=passing", "ab"),
        ("text=pass", ""),
    ):
        found = (await rest.get(f"/services/web?overview=true&{query}")).json
        assert [each["id"] for each in found["instances"]] == list(ids), query
        assert found["overview"]["matching"] == len(ids)


async def test_instances_that_need_attention_come_first_across_pages(rest: Rest) -> None:
    for id, state in enumerate(("up", "draining", "up", "warning", "critical", "critical")):
        await rest.put(f"/services/web/{id}", WEB | {"state": state})
    for path in ("/services/web", "/machines/10.0.0.1"):
        url = f"{path}?attention_first=true&limit=1"
        pages = [(await rest.get(url)).json]
        while "next" in pages[-1]:
            pages.append((await rest.get(f"{url}&next={pages[-1]['next']}")).json)
        assert [page["instances"][0]["id"] for page in pages] == list("453102")


async def test_a_service_without_instances_is_listed_until_compaction(rest: Rest) -> None:
    await rest.put("/services/web/host:1", WEB)
    await rest.ask("DELETE", "/services/web/host:1")
    assert (await rest.get("/services")).json["emptied"] == ["web"]
    (removed,) = (await service(rest))["removed"]
    assert (removed["id"], removed["address"], removed["port"]) == ("host:1", "10.0.0.1", 80)
    await rest.put("/services/web/2", WEB)
    assert (await rest.get("/services")).json["emptied"] == []
    await rest.ask("DELETE", "/services/web/2")
    assert len((await rest.get("/services/web?removed=1")).json["removed"]) == 1
    await rest.node.propose(
        Compact(rest.node.state.revision), asyncio.get_running_loop().time() + 5
    )
    assert (await rest.get("/services")).json["emptied"] == []
    assert (await rest.get("/services/web/2")).reason == "INSTANCE_NOT_FOUND"


async def test_an_instance_with_its_checks_and_changes(rest: Rest) -> None:
    checks = {"db": {"kind": "ttl", "ttl_ms": 5000}, "web": {"kind": "http", "url": "/health"}}
    await rest.put("/services/web/1", WEB | {"checks": checks})
    await rest.put("/services/web/1", WEB | {"checks": checks, "port": 81, "tags": ["new"]})
    for _ in range(2):
        await rest.put("/keys/services/web/checks/1/db", {"state": "warning", "note": "slow"})
    await rest.ask("POST", "/services/web/1/state", {"state": "draining", "reason": "update"})
    found = (await rest.get("/services/web/1")).json
    assert (found["interface"], found["key"]) == ("http", "/services/web/instances/1")
    db, web = found["checks"]
    assert (db["state"], db["output"], db["time"][:2]) == ("warning", "slow", "20")
    assert (web["target"], web["interval_s"]) == ("http://10.0.0.1:81/health", 10)
    await rest.ask("DELETE", "/keys/services/web/checks/1/db")
    await rest.ask("DELETE", "/services/web/1")
    await rest.put("/keys/services/web/checks/1/db", {"state": "passing", "note": "too late"})
    found = (await rest.get("/services/web/1")).json
    assert (found["instance"]["state"], found["instance"]["port"]) == ("removed", 81)
    assert (found["interface"], found["checks"]) == (None, [])
    assert "may_remove" not in found["instance"]
    for change in found["changes"]:
        del change["time"], change["revision"]
    assert found["changes"] == [
        {"kind": "removed", "cause": "deregistered"},
        {
            "kind": "check",
            "check": "db",
            "check_id": "db",
            "state": "critical",
            "note": "nothing is reported",
        },
        {"kind": "state", "state": "draining", "note": "update"},
        {"kind": "check", "check": "db", "check_id": "db", "state": "warning", "note": "slow"},
        {"kind": "changed", "fields": ["port", "tags", "session"]},
        {"kind": "registered"},
    ]


async def test_an_invalid_definition_is_no_instance(rest: Rest) -> None:
    await rest.put("/keys/services/web/instances/1", b"\xff")
    assert (await rest.get("/services/web/1")).status == 404
    assert (await rest.get("/services/web/%201")).status == 400
    await rest.ask("DELETE", "/keys/services/web/instances/1")
    (removed,) = (await service(rest))["removed"]
    assert (removed["id"], removed["address"]) == ("1", None)


async def test_sessions_are_found_by_their_number_of_keys(rest: Rest) -> None:
    for id in 7, 8:
        await rest.node.propose(SessionOpen(id, 60_000), rest.node.timing.deadline())
    await rest.put("/keys/a?session=8", b"")
    assert [each["id"] for each in (await rest.get("/sessions?text=0")).json["sessions"]] == ["7"]


async def test_sessions_are_searched_and_shown(rest: Rest, monkeypatch) -> None:
    monkeypatch.setattr(sessions, "BATCH", 2)
    ids = []
    for number in range(7):
        wanted = {"ttl_s": 60, "metadata": {"Odd": str(number % 2)}}
        ids.append((await rest.ask("POST", "/sessions", wanted)).json["session"])
    page = (await rest.get("/sessions?search=odd%3D1&limit=2")).json
    last = (await rest.get(f"/sessions?search=odd%3D1&limit=2&next={page['next']}")).json
    assert [each["id"] for each in page["sessions"] + last["sessions"]] == sorted(
        ids[1::2], key=int
    )
    assert "next" not in last
    await rest.put(f"/keys/a%FF?session={ids[0]}", b"value")
    found = (await rest.get(f"/sessions/{ids[0]}")).json
    assert (found["first_key"], found["may_close"]) == ("/a\\xff", True)
    assert 0 < found["left_s"] <= 60 and [each["size"] for each in found["owned"]] == [5]
    assert (await rest.get("/sessions/5")).reason == "SESSION_NOT_FOUND"
