"""If users store invalid data below the prefixes that the server interprets, lists and streams serve the valid keys.

Set `SEED` to repeat a run.
"""

import base64
import contextlib
import json
import os
import random
import re
from xml.etree import ElementTree

import pytest
from structlog.processors import format_exc_info
from structlog.testing import capture_logs

from coordinator.catalog.encoding import definition_key
from coordinator.errors import RequestError
from coordinator.gateways.consul import gateway as consul
from coordinator.gateways.etcd.pb import kv_pb2 as etcd
from coordinator.gateways.zookeeper.jute import Reader
from coordinator.gateways.zookeeper.protocol import Op
from coordinator.state import commands
from coordinator_client.pb import kv_pb2, registry_pb2, subscribers_pb2, subtree_pb2, watch_pb2
from tests.support.thoroughness import share
from tests.support.waiting import idle, soon
from tests.unit.access.teams import HERE, NODE, consul_definition, eureka_definition, sharing
from tests.unit.gateways.dns import stage
from tests.zookeeper import messages

NAMES = (
    b"\xff",
    b"a\0b",
    b"",
    b"..",
    b"a/b",
    b"A b",
    "é\u2028".encode(),
    b"\xed\xa0\x80",
    b"%",
    b"x" * 300,
)
ODD = (
    *(
        None,
        True,
        -1,
        0,
        1 << 31,
        1 << 64,
        10**400,
        1e308,
        0.5,
        "",
        " ",
        "\0\x1b<&\uffff",
        "\ud800",
        "é",
        "x" * 5000,
    ),
    *(
        "0001-01-01T00:00:00",
        "9999-12-31T23:59:59-23:59",
        "a..b",
        [],
        [[]],
        [None],
        {},
        {"": ""},
        {"@class": "<"},
    ),
)
TEXTS = (
    b"",
    b"\xff",
    b"NaN",
    b"[" * 5000,
    b'{"a":' * 2000 + b"1" + b"}" * 2000,
    b"a: &a [*a]",
    b"1" * 5000,
)
FLAG = {"variants": {"a": 1, "b": 2}, "defaultVariant": "a", "metadata": {"m": 1}}


def samples(url: str) -> dict[bytes, object]:
    """Returns valid values by their keys, in which `*` stands for a name."""
    alias = {"kind": "alias", "node": NODE, "id": "a", "deregister_critical_after_ms": 600_000}
    instance = {
        "address": HERE,
        "port": 80,
        "tags": ["t"],
        "metadata": {"m": "n"},
        "weight": 1,
        "zone": "z",
    }
    instance |= {
        "ports": {"p": {"port": 1, "protocol": "udp"}},
        "node": NODE,
        "checks": {"c": alias},
    }
    instance |= {"full": {"service": "SHOP", "tags": ["t t"], "metadata": {"m": "n"}}}
    rollout = {"variant": "b", "percent": 5, "steps": [{"percent": 9, "after_s": 9999}]}
    rule = {"if": [{"in": ["x", {"var": "y"}]}, {"fractional": [["a", 1], ["b", 1]]}]}
    webhook = {
        "url": url,
        "secret": "whsec_" + base64.b64encode(bytes(32)).decode(),
        "service": "bank",
    }
    event = {
        "Name": "e",
        "Payload": None,
        "NodeFilter": "",
        "ServiceFilter": "",
        "TagFilter": "",
        "Salt": 1,
    }
    return {
        b"/services/*/instances/a": instance,
        b"/services/shop/instances/*": instance,
        b"/services/shop/instances/e": eureka_definition(
            "shop", data_center="Amazon", data_center_metadata={"a": "b"}
        ),
        b"/services/shop/instances/z": instance | {"interface": "zookeeper", "own": "shop/z"},
        definition_key("shop", f"c@{NODE}"): consul_definition("c", NODE),
        definition_key("consul-nodes", NODE): consul_definition("", NODE, external=True),
        b"/services/shop/state/*": {"state": "critical", "note": "n", "guarded": True},
        b"/services/shop/checks/a/*": {"state": "warning", "note": "n"},
        b"/services/*/settings": {
            "proxies": [instance],
            "guard": {"share_percent": 1, "window_ms": 1},
        },
        b"/flags/*": FLAG | {"targeting": rule},
        b"/flags/shop": FLAG | {"rollout": rollout | {"gates": [{"service": "shop"}]}},
        b"/flags-evaluated/good": b"0001-01-01T00:00:00+23:59",
        b"/flags-evaluated/*": b"9999-12-31T23:59:59-23:59",
        b"/config/*/default.json": {"a": {"b": "${c}"}},
        b"/config/shop/*.yaml": {"a": 1},
        b"/config/shop/default/*": "text",
        b"/config/shop/default.json+next": {"document": "{}", "percent": 5, "labels": {"a": "b"}},
        b"/system/schemas/config/*/default.json": {"type": "object"},
        b"/system/config/programs/shop/*": {
            "instance": "i",
            "versions": {"shop": {"revision": 1, "keys": 1}},
        },
        b"/system/config/refreshes/shop/*": {"versions": {"shop": {"revision": 1, "keys": 1}}},
        b"/system/config/faults/shop/*": {"instance": "i", "error": "e", "since_ms": 1},
        b"/system/webhooks/definitions/*": webhook,
        b"/system/webhooks/progress/*": {
            "revision": 1,
            "failing_since_ms": 1,
            "deliveries": [[1, 1, 1, 1, 1, ""]],
        },
        b"/system/quotas/prefixes/q*": {"keys": 9, "size_bytes": 9},
        b"/system/quotas/users/*": {"sessions": 9},
        b"/system/checks/nodes/*": "n",
        b"/system/consul/sessions/*": {
            "name": "n",
            "node": NODE,
            "lock_delay_ns": 1,
            "node_checks": ["c"],
        },
        b"/system/consul/events/*": event,
        b"/system/consul/lock-delays/*": 1,
        b"/consul/*": "value",
        b"/locks/*/write-a": "holder",
        b"/elections/a/candidate-*": "value",
        b"/semaphores/a/*-a": "holder",
        b"/zk/*": "data",
        b"/zk/services/*/a": {"address": HERE, "port": 80, "payload": {"metadata": {"a": "b"}}},
        b"/zk/services/shop/*": {"address": HERE, "port": 80, "sslPort": 443},
    }


def spoiled(chance: random.Random, value: object) -> object:
    """Returns a document with one part replaced."""
    if isinstance(value, dict) and value and chance.random() < 0.9:
        name = chance.choice(list(value))
        if chance.random() < 0.15:
            return value | {str(chance.choice(ODD)): value[name]}
        return value | {name: spoiled(chance, value[name])}
    if isinstance(value, list) and value and chance.random() < 0.8:
        return [spoiled(chance, item) for item in value]
    return chance.choice(ODD)


async def store(teams, chance: random.Random, session: int) -> None:
    for key, value in samples(f"http://127.0.0.1:{teams.hosted.port}/none").items():
        for name in (b"a", b"shop", chance.choice(NAMES)):
            if isinstance(value, bytes):
                data = chance.choice([value, chance.choice(TEXTS)])
            elif chance.random() < 0.25:
                text, valid = chance.choice(TEXTS), json.dumps(value).encode()
                inside = valid.replace(b': "', b': "' + text), b'{"x":%s,%s' % (text, valid[1:])
                data = chance.choice([text, *inside])
            else:
                data = json.dumps(
                    spoiled(chance, value) if name in (b"a", b"shop") else value
                ).encode()
            # The cluster refuses some values, such as a document that violates its schema.
            with contextlib.suppress(RequestError):
                await teams.put("root", key.replace(b"*", name), data, chance.choice([0, session]))


QUERIES = {
    "/watch": ("?prefix=/&from=1&wait=1", "?service=shop&from=1&wait=1"),
    "/search": ("?text=a",),
    "/history": ("?key=/flags/shop",),
    "/key": ("?name=/flags/shop",),
    "/export": ("", "?format=csv"),
    "/children": ("?path=/flags/",),
    "/flags": ("", "?stale_days=0"),
}
STREAMS = (
    "/api/v1/watch?prefix=/&from=1",
    "/api/v1/services/shop",
    "/ofrep/v1/events",
    "/api/v1/endpoints/shop",
    "/api/v1/endpoints",
)
WHOLE = {
    "/api/v1/flags": "good",
    "/api/v1/flagd": "good",
    "/api/v1/config": "bank",
    "/api/v1/services": "bank",
    "/api/v1/prometheus/targets": "bank",
    "/v1/catalog/services": "bank",
    f"/v1/catalog/node/{NODE}": "bank",
    "/eureka/apps": "BANK",
    "/eureka/apps/delta": "BANK",
    "/spring/bank/default": "port",
}
"""The lists that are read, each with the content that it must still have."""


async def read_http(teams, consul_routes, session: int) -> None:
    paths = [
        *WHOLE,
        "/metrics",
        "/spring/shop/default",
        "/v1/kv/?recurse",
        "/v1/kv/?keys",
        "/v1/health/state/any",
    ]
    paths += ["/eureka/vips/shop", "/eureka/instances/e"]
    for path, verbs in (await teams.read("/api/v1/openapi.json"))["paths"].items():
        path = path.removeprefix("/api/v1")
        if (
            "get" in verbs
            and not path.startswith(("/cluster/live", "/endpoints"))
            and path != "/subscribe"
        ):
            filled = re.sub(
                r"\{\w+\}",
                "shop",
                path.replace("{instance}", "a").replace("sessions/{id}", f"sessions/{session}"),
            )
            paths += [f"/api/v1{filled}{query}" for query in QUERIES.get(path, ("",))]
    for route in (
        route for route in consul_routes if route.method == "GET" and "info" not in route.path
    ):
        paths.append("/v1/" + route.path.replace("*", NODE if "node" in route.path else "shop"))
    paths.remove("/v1/operator/keyring")  # This route always fails, as there is no gossip.
    for path in dict.fromkeys(paths):
        reply = await teams.ask("root", "GET", path)
        # The exempted routes return a single item, and use a 5xx status to report that the item is faulty.
        assert reply.status < 500 or path.startswith(("/spring/shop", "/v1/agent/health")), (
            path,
            reply.text,
        )
        assert path not in WHOLE or (
            reply.status == 200 and WHOLE[path] in json.dumps(reply.json)
        ), path
    for path in ("/eureka/apps", "/eureka/apps/delta"):
        ElementTree.fromstring((await teams.do("root", "GET", path, Accept="application/xml")).text)
    flags = (await teams.do("root", "POST", "/ofrep/v1/evaluate/flags", {})).json["flags"]
    assert [flag["value"] for flag in flags if flag["key"] == "good"] == [1]
    for path in STREAMS:
        async with teams.request("root", "GET", path, Accept="text/event-stream") as stream:
            assert stream.status == 200 and await stream.content.readany(), path


async def read_others(teams) -> None:
    every = {"key": b"/", "range_end": b"0"}
    for method, request in {
        "coordinator.v1.KV/Range": kv_pb2.RangeRequest(selector=every),
        "coordinator.v1.Watch/Watch": watch_pb2.WatchRequest(
            create={"selector": every, "with_snapshot": True}
        ),
        "coordinator.v1.Registry/List": registry_pb2.RegistryListRequest(service="shop"),
        "coordinator.v1.Registry/Watch": registry_pb2.RegistryWatchRequest(),
        "coordinator.v1.Registry/Follow": registry_pb2.FollowRequest(service="shop"),
        "coordinator.v1.Subscribers/List": subscribers_pb2.ListSubscribersRequest(service="shop"),
        "coordinator.v1.Subscribers/Dependencies": None,
        "coordinator.v1.Subtrees/ListChanges": subtree_pb2.ListChangesRequest(revision=2),
        "coordinator.v1.Subtrees/ReadSubtree": subtree_pb2.ReadSubtreeRequest(
            selector={"prefix": True}
        ),
        "etcdserverpb.KV/Range": etcd.RangeRequest(**every),
    }.items():
        assert await teams.call("root", method, request), method
    for service in teams.services:
        for method in service.methods:
            if re.search("List|Leases|Usage|Examine", method.name) and not service.name.endswith(
                ("Subscribers", "Subtrees")
            ):
                await teams.call("root", f"{service.name}/{method.name}")
    for name in (
        "shop.service.consul",
        "t.shop.service.consul",
        f"{NODE}.node.consul",
        "shop.service.coordinator",
        "1.2.0.192.in-addr.arpa",
    ):
        for type in ("A", "SRV", "TXT", "PTR"):
            assert stage.code(stage.ask(teams.dns, name, type, stream=True)) != "SERVFAIL"
    assert stage.found(teams.dns, "bank.service.consul", "A") == [f"A {HERE}"]
    talk = await teams.talk("root")
    for path in (b"/", b"/services/shop"):
        reply = await talk.ask(messages.read(Op.GET_CHILDREN2, path))
        assert reply.error == 0
        for child in Reader(reply.body).vector(Reader.string):
            child.decode()


@contextlib.contextmanager
def without_errors(logged):
    """Fails if an error is logged, such as the crash of a background task."""
    try:
        yield
    finally:
        errors = [each for each in logged if each["log_level"] == "error" or "exception" in each]
        assert not errors, errors[0].get("exception", errors[0])


@pytest.mark.ci
@pytest.mark.parametrize("run", range(share(5)))
async def test_readers_survive_what_users_store(run, monkeypatch):
    seed = int(os.environ.get("SEED") or random.randrange(1 << 30))
    print(f"SEED={seed}")
    chance, routes, router = random.Random(seed), [], consul.Router
    monkeypatch.setattr(
        consul,
        "Router",
        lambda frame, given, *rest: routes.extend(given) or router(frame, given, *rest),
    )
    with capture_logs([format_exc_info]) as logged, without_errors(logged):
        async with sharing() as teams:
            await teams.put("bank", "/services/bank/instances/b", {"address": HERE, "port": 80})
            await teams.put("bank", "/config/bank/default.json", {"port": 1})
            await teams.put("root", "/flags/good", FLAG)
            await teams.node.propose(commands.SessionOpen(7, 3_600_000), soon())
            for _ in range(3):
                await store(teams, chance, 7)
                await idle(0.05)
                await read_http(teams, routes, 7)
                await read_others(teams)


@pytest.mark.parametrize("document", [rb'{"\ud800": 1}', rb'{"\ud800": 1, "\ud800": 2}'])
async def test_half_a_character_is_a_fault_of_its_document(document):
    async with sharing() as teams:
        await teams.put("shop", "/config/shop/default.json", document)
        await teams.do("shop", "GET", "/api/v1/config/shop")
        reply = await teams.ask("root", "GET", "/api/v1/config/shop/merged")
        assert "INVALID_DOCUMENT" in reply.text


@pytest.mark.ci
@pytest.mark.parametrize("value", [b'{"x":' + b"[" * 5000, b'{"error": "\xff"}'])
async def test_a_faulty_webhook_hides_no_other(value):
    async with sharing() as teams:
        wanted = {"url": f"http://127.0.0.1:{teams.hosted.port}/none", "service": "bank"}
        id = (await teams.do("bank", "POST", "/api/v1/webhooks", wanted)).json["id"]
        for key in ("definitions/a", f"progress/{id}"):
            await teams.put("root", f"/system/webhooks/{key}", value)
        assert len((await teams.do("bank", "GET", "/api/v1/webhooks")).json["webhooks"]) == 1


async def test_a_flag_whose_name_is_not_text_is_listed_as_faulty():
    async with sharing() as teams:
        await teams.put("shop", b"/flags/shop/\xff", FLAG)
        (flag,) = (await teams.do("shop", "GET", "/api/v1/flags")).json["flags"]
        assert flag["key"] == r"shop/\xff" and "name" in flag["fault"]
        (found,) = (await teams.do("shop", "POST", "/ofrep/v1/evaluate/flags", {})).json["flags"]
        assert found["errorCode"] == "PARSE_ERROR"
        assert (
            await teams.ask("shop", "POST", "/ofrep/v1/evaluate/flags/shop/%FE", {})
        ).status == 404
