"""Answers that are built from cached parts equal fresh ones, amid random changes of instances and rights."""

import json
import random
from collections import Counter

import pytest

from coordinator.catalog.instances import NODES
from coordinator.catalog.reading.cache import RevisionCache
from coordinator.catalog.reading.groups import Group
from coordinator.gateways.consul.services import directory, replies
from coordinator.gateways.rest import overview, prometheus, services
from coordinator.state.commands import (
    DeleteRange,
    GrantPermission,
    Put,
    RevokePermission,
    Selector,
    Write,
)
from coordinator.state.model import Access, Permission
from coordinator.state.view import prefix_end
from tests.support.waiting import soon
from tests.unit.gateways.consul.conftest import serving

PATHS = (
    "/v1/catalog/services?",
    "/v1/catalog/nodes?",
    "/v1/health/state/critical?",
    "/v1/health/state/any?",
    "/v1/health/service/a?passing",
    "/api/v1/services/a",
    "/api/v1/prometheus/targets",
    "/api/v1/machines",
    "/api/v1/overview/services",
)
STATES = ("passing", "warning", "critical")


class Stage:
    """A member with Consul's API and the HTTP API, and three users."""

    def __init__(self, consul, users):
        self.consul, self.granted, self.asked = consul, set(), 0
        self.tokens = {name: headers["X_Consul_Token"] for name, headers in users.items()}

    async def ask(self, user, path, method="GET", body=None):
        own = path.startswith("/api")
        port = self.consul.hosted.port if own else self.consul.port
        # A new parameter keeps Consul's API from reusing a whole answer.
        self.asked += 1
        url = f"http://127.0.0.1:{port}{path}{'' if own or body else f'&n={self.asked}'}"
        headers = {"Authorization": f"Bearer {self.tokens[user]}"}
        async with self.consul.client.request(method, url, json=body, headers=headers) as reply:
            versions = reply.headers.get("X-Consul-Index"), reply.headers.get("ETag")
            return reply.status, versions, await reply.text()

    async def write(self, operation):
        await self.consul.propose(Write(operation, author="root"))

    async def change(self, rng):
        service, n, user = rng.choice("aab"), rng.randrange(3), rng.choice(("root", "ann", "bob"))
        node = {"Node": f"host{n}", "Address": f"10.0.0.{n}"}
        key = f"/services/{service}/instances/{n}".encode()
        match rng.randrange(8):
            case 0 | 1:
                check = {
                    "Name": "c",
                    "Status": rng.choice(STATES),
                    "ServiceID": rng.choice((service, "")),
                }
                described = {
                    "Service": rng.choice((service, service.upper())),
                    "ID": service,
                    "Tags": rng.sample("xyz", 2),
                }
                wanted = node | {"Service": described, "Check": check, "NodeMeta": {"by": user}}
                await self.ask(user, "/v1/catalog/register", "PUT", wanted)
            case 2:
                checks = {"c": {"kind": "ttl", "ttl_ms": 100_000}}
                definition = {"address": f"10.0.0.{rng.randrange(4)}", "port": 1, "checks": checks}
                await self.write(Put(key, json.dumps(definition).encode()))
                result = json.dumps({"state": rng.choice(STATES), "note": "http://me:secret@h/"})
                key = key.replace(b"instances", b"checks") + b"/c"
                await self.write(Put(key, result.encode()))
            case 3:
                await self.write(DeleteRange(Selector(key)))
                await self.ask(user, "/v1/catalog/deregister", "PUT", node | {"ServiceID": service})
            case 4:
                action, body = rng.choice((("drain", {"reason": user}), ("undrain", {})))
                await self.ask(user, f"/api/v1/machines/10.0.0.{n}/{action}", "POST", body)
            case _:
                folder = rng.choice(("", "a/", "b/", "a/instances/1", f"{NODES}/"))
                await self.toggle(
                    rng.choice(("ann", "bob")), folder, rng.choice((Access.READ, Access.READ_WRITE))
                )

    async def toggle(self, role, folder, access):
        low = f"/services/{folder}".encode()
        self.granted ^= {(role, low)}
        if (role, low) in self.granted:
            await self.consul.change(
                GrantPermission(role, Permission(low, prefix_end(low), access))
            )
        else:
            await self.consul.change(RevokePermission(role, low, prefix_end(low)))

    async def compare(self, user, path):
        kept = await self.ask(user, path)
        with pytest.MonkeyPatch.context() as patch:
            for name in ("derived", "awaited"):
                patch.setattr(Group, name, lambda group, derive, *inputs: derive(group, *inputs))
            patch.setattr(RevisionCache, "find", lambda *_: None)
            patch.setattr(RevisionCache, "keep", lambda *_: None)
            patch.setattr(directory.Directory, "troubled", directory.Directory.everything)
            assert kept == await self.ask(user, path), (user, path)
        return kept[2]


@pytest.fixture
async def stage():
    async with serving(gateways=("HTTP API",)) as consul:
        yield Stage(consul, {name: await consul.user(name) for name in ("root", "ann", "bob")})


@pytest.mark.parametrize("seed", [0, pytest.param(1, marks=pytest.mark.full)])
async def test_cached_answers_equal_fresh_ones(stage, seed):
    rng, catalog = random.Random(seed), stage.consul.hosted.catalog
    await stage.toggle("ann", "a/", Access.READ)
    for _ in range(150 if seed else 20):
        await stage.change(rng)
        await catalog.reach(stage.consul.node.state.revision, soon())
        every = [each for name in catalog.services() for each in catalog.service(name)]
        every.sort(key=lambda each: (*each.place, each.service))
        for by in ("node", "machine", "trouble"):
            keys = sorted({getattr(each, by) for each in every} - {""})
            groups = [(key, tuple(i for i in every if getattr(i, by) == key)) for key in keys]
            assert [*catalog.grouped(by).items()] == groups
        for path in PATHS:
            await stage.compare(rng.choice(("root", "ann", "bob")), path)


async def test_a_cached_page_follows_secrets_and_the_author_of_a_drain(stage):
    check = {"checks": {"c": {"kind": "ttl", "ttl_ms": 100_000}}, "address": "10.0.0.1", "port": 1}
    result = {"state": "passing", "note": "http://me:secret@h/"}
    for key, value in ((b"instances/1", check), (b"checks/1/c", result)):
        await stage.write(Put(b"/services/a/" + key, json.dumps(value).encode()))
    await stage.toggle("ann", "", Access.READ)
    await stage.toggle("bob", "", Access.READ_WRITE)
    for author in ("root", "bob"):
        await stage.ask(author, "/api/v1/machines/10.0.0.1/drain", "POST", {"reason": author})
        for user in ("root", "ann"):
            page = await stage.compare(user, "/api/v1/services/a")
            assert ("me:secret" in page) == (
                user == "root"
            ) and f'"state_author":"{author}"' in page


async def test_a_cached_node_follows_the_rights_of_its_records_author(stage):
    for folder in ("a/", f"{NODES}/"):
        await stage.toggle("bob", folder, Access.READ_WRITE)
    node = {"Node": "host", "Address": "10.0.0.1", "Service": {"Service": "a"}}
    await stage.ask("bob", "/v1/catalog/register", "PUT", node | {"NodeMeta": {"by": "bob"}})
    await stage.write(Put(b"/services/b/instances/1", b'{"address": "host", "port": 1}'))
    assert "bob" not in await stage.compare("root", "/v1/catalog/nodes?")
    await stage.toggle("bob", "b/", Access.READ_WRITE)
    assert "bob" in await stage.compare("root", "/v1/catalog/nodes?")


async def test_cached_items_follow_each_part_of_an_instance(stage):
    check = {"address": "10.0.0.1", "port": 1, "checks": {"c": {"kind": "ttl", "ttl_ms": 100_000}}}
    await stage.toggle("ann", "", Access.READ)
    await stage.toggle("bob", "", Access.READ_WRITE)
    for author, key, value in (
        ("root", "instances/1", check),
        ("root", "instances/1", check | {"tags": ["x"]}),
        ("root", "checks/1/c", {"state": "warning", "note": "http://me:secret@h/"}),
        ("root", "state/1", {"state": "critical", "note": "old"}),
        ("root", "state/1", {"state": "critical", "note": "new"}),
        ("bob", "state/1", {"state": "critical", "note": "new"}),
        ("root", "checks/1/c", {"state": "passing"}),
    ):
        put = Put(f"/services/a/{key}".encode(), json.dumps(value).encode())
        await stage.consul.propose(Write(put, author=author))
        page = "/api/v1/services/a"
        for path in (
            "/v1/health/checks/a?",
            page,
            f"{page}?overview=true",
            "/api/v1/prometheus/targets",
        ):
            for user in ("root", "ann"):
                await stage.compare(user, path)


@pytest.mark.parametrize(("user", "changed"), [("root", "a"), ("ann", "b")])
async def test_a_change_costs_no_work_for_other_instances(stage, monkeypatch, user, changed):
    async def register(service, n):
        definition = json.dumps({"address": f"10.0.0.{n}", "port": 1}).encode()
        await stage.write(Put(f"/services/{service}/instances/{n}".encode(), definition))
        calls.clear()

    def counted(function):
        return lambda *given: calls.update([function]) or function(*given)

    calls, summarise = Counter(), overview.interface_of
    for owner, name in (
        (replies, "name_of"),
        (replies, "node_of"),
        (replies, "checks_of"),
        (services, "describe"),
        (prometheus, "_labels"),
        (overview, "interface_of"),
    ):
        monkeypatch.setattr(owner, name, counted(getattr(owner, name)))
    for n in range(20):
        await register("a", n)
    for folder in ("a/", "b/"):
        await stage.toggle("ann", folder, Access.READ)
    for n in (50, 51):
        await register(changed, n)
        for path in PATHS:
            assert (await stage.ask(user, path))[0] == 200
    if changed == "a":
        calls.pop(summarise)  # The table's row of a service sums up all its instances.
    assert 0 < max(calls.values()) <= 5, calls
