"""A change of rights is atomic for clients of every interface, even if the node that makes it dies halfway."""

import asyncio
import contextlib
import itertools
import os
import random
import re
from functools import partial

import dns.asyncquery
import dns.message
import dns.rcode
import pytest

from coordinator.access.user_node import UserNode
from coordinator.errors import OutcomeUnknown
from coordinator.gateways.consul.blocking import Queries
from coordinator.gateways.etcd.pb import watch_pb2 as etcd_watch
from coordinator.gateways.zookeeper.protocol import Op
from coordinator.state import commands as c
from coordinator.state.accounts import Need
from coordinator.state.model import VERSION, Access
from coordinator.work.workers import Workers
from coordinator_client.pb import common_pb2, registry_pb2, watch_pb2
from tests.clients.xds.wire import XdsStream
from tests.support.waiting import until
from tests.unit.access.teams import HASH, sharing
from tests.unit.agent.conftest import Agent
from tests.unit.gateways.redis.conftest import Talk
from tests.zookeeper import messages

SEED = int(os.environ.get("SEED") or random.randrange(1 << 32))
NAMES = ("it-a", "it-b", "it-kept", "it-x", "it-y")
"""The names of services, and of keys in FOLDER. Every policy lets its tokens read `it-kept`."""
FOLDER = "zk/"
KEPT = b"/zk/it-kept"
LISTS = (
    f"/v1/kv/{FOLDER}?recurse",
    f"/v1/kv/{FOLDER}?keys",
    "/v1/catalog/services?",
    "/v1/health/service/it-kept?passing",
    "/api/v1/services?",
    "/eureka/apps?",
)
STREAMS = {
    "coordinator.v1.Watch/Watch": watch_pb2.WatchRequest(
        create=watch_pb2.WatchCreate(watch_id=1, selector=common_pb2.Selector(key=KEPT))
    ),
    "coordinator.v1.Registry/Watch": registry_pb2.RegistryWatchRequest(service="it-kept"),
    "coordinator.v1.Registry/Follow": registry_pb2.FollowRequest(service="it-kept"),
    "etcdserverpb.Watch/Watch": etcd_watch.WatchRequest(
        create_request=etcd_watch.WatchCreateRequest(key=KEPT)
    ),
}


@pytest.fixture(autouse=True)
def rules_are_read_in_this_process(monkeypatch):
    async def run(self, user, function, *arguments, limit_s):
        return function(*arguments)

    monkeypatch.setattr(Workers, "run", run)


class Operator:
    """Has three policies, two roles and two tokens, and changes them at random."""

    def __init__(self, teams, seed):
        print(f"SEED={seed}")
        self.teams, self.chance = teams, random.Random(seed)
        self.paths, self.tokens = {}, {}
        self.send = partial(teams.ask, "root", "PUT")

    async def begin(self):
        for kind, names in ("policy", "pqr"), ("role", "uv"), ("token", "12"):
            for name in names:
                path = f"/v1/acl/{kind}"
                body = self.body(kind, name, plain=True)
                made = (await self.teams.do("root", "PUT", path, body)).json
                self.paths[kind, name] = f"{path}/{made.get('ID') or made['AccessorID']}"
                if kind == "token":
                    self.tokens[made["SecretID"]] = made["AccessorID"]
        return self

    def rules(self):
        pick = self.chance.choice
        lines = [f'key_prefix "channels/{pick(["", "it-"])}" {{ policy = "read" }}']
        for kind, start in ("key", FOLDER), ("service", ""):
            wide = pick([(f"{kind}_prefix", "it-"), (f"{kind}_prefix", "it-k"), (kind, "it-kept")])
            rules = [(*wide, pick(["read", "write"]))]
            for name in self.chance.sample([each for each in NAMES if each != "it-kept"], 2):
                rules.append((kind, name, pick(["read", "write", "deny"])))
            lines += [f'{what} "{start}{name}" {{ policy = "{how}" }}' for what, name, how in rules]
        return "\n".join(lines)

    def body(self, kind, name, plain=False):
        pick = self.chance.choice
        body = {"Description": pick("de")} | ({} if kind == "token" else {"Name": name})
        if kind == "policy":
            return body | {"Rules": self.rules()}
        if kind == "token" and pick([True, False]):
            return body | {"Roles": [{"Name": pick("uv")}]}
        if not plain and pick([True, False, False]):
            body["ServiceIdentities"] = [{"ServiceName": pick(NAMES)}]
        policies = self.chance.sample("pqr", 1 if plain else pick([1, 1, 2]))
        return body | {"Policies": [{"Name": each} for each in policies]}

    def changes(self, count):
        """Yields the paths and bodies of requests. A request in which one policy narrows another gets status 501."""
        for wanted in itertools.islice(
            itertools.cycle(["policy", "token", "role", "token"]), count
        ):
            kind, name = self.chance.choice([each for each in self.paths if each[0] == wanted])
            yield self.paths[kind, name], self.body(kind, name)

    def user_of(self, secret):
        found = self.teams.node.state.accounts.token(self.tokens[secret])
        return found[0] if found else ""

    def allowed(self):
        keys = [
            f"{at}".encode()
            for n in NAMES
            for at in (f"/{FOLDER}{n}", f"/services/{n}/instances/1")
        ]
        return {
            (secret, access, key)
            for secret, access, key in itertools.product(
                self.tokens, (Access.READ, Access.WRITE), keys
            )
            if self.teams.node.state.accounts.rights(self.user_of(secret)).allow(
                Need(access, key, key + b"\0")
            )
        }


async def listed(teams, secret, path, index=0, port=0):
    """Returns the names in a list, and its index."""
    port = port or (teams.consul_port if path.startswith("/v1/") else teams.hosted.port)
    headers = {"Authorization": f"Bearer {secret}", "Accept": "application/json"}
    url = f"http://127.0.0.1:{port}{path}" + (f"&index={index}" if index else "")
    async with teams.client.get(url, headers=headers) as reply:
        text = await reply.text()
        assert reply.status == 200, (path, reply.status, text)
        return set(re.findall("|".join(NAMES), text.lower())), reply.headers.get("X-Consul-Index")


async def resolved(port, name, _index=0):
    """Like `listed`, but through DNS. Each name takes its own query, so only one name that can change is queried."""
    found = set()
    for each in name, "it-kept":
        query = dns.message.make_query(f"{each}.service.consul", "A")
        reply = await dns.asyncquery.udp(query, "127.0.0.1", timeout=20, port=port)
        assert reply.rcode() in (dns.rcode.NOERROR, dns.rcode.NXDOMAIN)
        found |= {each} if reply.answer else set()
    return found, 0


@contextlib.asynccontextmanager
async def asking(teams, secrets, folder):
    """Yields functions that each ask for a list: at the node and at an agent, over HTTP and DNS."""
    await teams.change(c.AddUser("dns"), c.GrantRole("dns", "consul-policy:p"))
    agent = Agent(folder, teams.consul_port, ttl_s=60)
    agent.write("acl", acl={"tokens": {"agent": teams.token("agent"), "dns": secrets[0]}})
    async with agent.running():
        yield [
            *(partial(listed, teams, *each) for each in itertools.product(secrets, LISTS)),
            *(partial(listed, teams, secrets[0], path, port=agent.port) for path in LISTS[:4]),
            *(partial(resolved, at.dns_port, name) for at in (teams, agent) for name in NAMES[:2]),
        ]


async def touch(teams, mark, name="it-kept", port=80):
    await teams.put("root", f"/{FOLDER}{name}", mark)
    instance = {"address": "192.0.2.1", "port": port, "metadata": {"mark": mark.decode()}}
    await teams.put("root", f"/services/{name}/instances/1", instance)
    await teams.node.publish(name.encode(), mark)


async def open_streams(teams, secret, stack):
    """Returns functions that read from a stream of each kind. All streams have begun."""
    reads = []
    for method, request in STREAMS.items():
        call = teams.channel.stream_stream(f"/{method}")(metadata=[("token", secret)])
        stack.callback(call.cancel)
        await call.write(request.SerializeToString())
        if "Registry" in method:
            await call.done_writing()
        reads.append(call.read)
    url = f"http://127.0.0.1:{teams.hosted.port}/api/v1/watch?key={KEPT.decode()}"
    headers = {"Authorization": f"Bearer {secret}", "Accept": "text/event-stream"}
    events = await teams.client.get(url, headers=headers)
    stack.callback(events.close)
    assert events.status == 200
    reads.append(events.content.readline)
    for read in reads:
        assert await read()
    return reads


@contextlib.asynccontextmanager
async def watching_as(teams, policy):
    """Watches through ZooKeeper, Redis and xDS as a user with a policy.

    Yields a function that waits for the changes that `touch` makes.
    """
    await teams.change(c.AddUser(policy, HASH), c.GrantRole(policy, f"consul-policy:{policy}"))
    zookeeper = await teams.talk(policy)
    watch = messages.read(Op.GET_DATA, b"/it-kept", watch=True)
    await zookeeper.do(watch)
    xds = XdsStream(teams.channel, metadata=[("token", teams.token(policy))])
    await xds.ask("it-kept")
    assert await xds.ports("it-kept") == [80]

    async def expect(mark, port):
        assert await xds.ports("it-kept") == [port]
        assert len(await zookeeper.events()) == 1
        assert mark in (await zookeeper.ask(watch)).body
        assert await redis.read() == [b"message", b"it-kept", mark]

    async with Talk(teams.redis_port) as redis:
        assert await redis.ask("AUTH", policy, "secret") == b"+OK"
        await redis.ask("SUBSCRIBE", "it-kept")
        yield expect
    xds.call.cancel()


async def receive(read, mark):
    async with asyncio.timeout(20):
        while mark not in (message := await read() or b""):
            assert message, "the stream has ended"


@pytest.mark.parametrize(
    "count",
    [
        pytest.param(8, marks=pytest.mark.ci),
        pytest.param(60, marks=[pytest.mark.full, pytest.mark.timeout(900)]),
    ],
)
async def test_each_answer_is_right_before_or_after_a_change(count, tmp_path):
    async with (
        sharing(VERSION, "Redis clients", "xDS", "DNS") as teams,
        contextlib.AsyncExitStack() as lasting,
    ):
        operator = await Operator(teams, SEED).begin()
        for name in NAMES:
            await touch(teams, b"first", name)
        others = [await lasting.enter_async_context(watching_as(teams, each)) for each in "pqr"]
        questions = await lasting.enter_async_context(asking(teams, [*operator.tokens], tmp_path))

        async def answers():
            return {each: await each() for each in questions}

        async def follow(question, index, seen):
            while True:
                names, index = await question(index)
                seen.append((question, names))

        after = await answers()
        for step, change in enumerate(operator.changes(count)):
            before, seen, mark = after, [], b"mark-%d" % step
            users = {secret: operator.user_of(secret) for secret in operator.tokens}
            with contextlib.ExitStack() as stack:
                streams = {secret: await open_streams(teams, secret, stack) for secret in users}
                async with asyncio.TaskGroup() as group:
                    tasks = [group.create_task(follow(q, before[q][1], seen)) for q in questions]
                    assert (await operator.send(*change)).status in (200, 501)
                    await touch(teams, mark, port=100 + step)
                    await until(lambda seen=seen: len(dict(seen)) == len(questions))
                    for task in tasks:
                        task.cancel()
                for secret, reads in streams.items():
                    # The streams of a token end when it gets another user.
                    for read in reads if operator.user_of(secret) == users[secret] else ():
                        await receive(read, mark)
            for expect in others:
                await expect(mark, 100 + step)
            after = await answers()
            for question, names in seen:
                ends = before[question][0], after[question][0]
                assert "it-kept" in names and names in ends, (question, change)


@pytest.mark.parametrize(
    "count", [pytest.param(12, marks=pytest.mark.ci), pytest.param(80, marks=pytest.mark.full)]
)
async def test_a_node_dies_after_each_entry_of_a_change(count, monkeypatch):
    """Each attempt logs only one change of the accounts, and the next attempt starts from the resulting state."""
    async with sharing(VERSION) as teams:
        operator = await Operator(teams, SEED).begin()
        accounts, offer = teams.node.state.accounts, UserNode.offer

        def offer_while_alive(node, command, deadline):
            if accounts.revision != revision:
                raise OutcomeUnknown("the node has died")
            return offer(node, command, deadline)

        revision = accounts.revision
        monkeypatch.setattr(UserNode, "offer", offer_while_alive)
        for path, body in operator.changes(count):
            states, status = [operator.allowed()], 500
            while status == 500:
                revision = accounts.revision
                status = (await operator.send(path, body)).status
                states.append(operator.allowed())
                assert len(states) < 100
            assert status == 200 or (status, states[1:]) == (501, states[:1])
            assert all(each in (states[0], states[-1]) for each in states), body
            if status == 200:
                stored = (await teams.do("root", "GET", path)).json
                assert all(stored.get(name) == body.get(name) for name in ("Description", "Rules"))


@pytest.mark.ci
@pytest.mark.parametrize("path", [*LISTS[:3], "/v1/health/state/any?"])
async def test_an_edit_of_a_policy_wakes_the_lists_that_it_changes(path, monkeypatch):
    def policy(*names):
        rules = (
            f'key "{FOLDER}{n}" {{ policy = "read" }}\nservice "{n}" {{ policy = "read" }}'
            for n in names
        )
        return {"Name": "p", "Rules": "\n".join(rules)}

    def note_wait(*arguments):
        waits.append(arguments)
        return change(*arguments)

    waits, change = [], Queries.change
    monkeypatch.setattr(Queries, "change", note_wait)
    async with sharing(VERSION) as teams, asyncio.timeout(20), asyncio.TaskGroup() as group:
        put = partial(teams.do, "root", "PUT")
        made = await put("/v1/acl/policy", policy("it-a", "it-kept"))
        secret = (await put("/v1/acl/token", {"Policies": [{"Name": "p"}]})).json["SecretID"]
        for name in NAMES[:3]:
            await touch(teams, b"first", name)
            await put("/v1/agent/service/register", {"Name": name, "Check": {"TTL": "1h"}})
        _, index = await listed(teams, secret, path)
        waiting = group.create_task(listed(teams, secret, path, index))
        await until(lambda: waits)
        # The first edit only adds a name that does not exist.
        for names in ("it-a", "it-x"), ("it-b",):
            await put(f"/v1/acl/policy/{made.json['ID']}", policy("it-kept", *names))
            late = await listed(teams, secret, path, index)
        assert await waiting == late
        assert late[0] == {"it-b", "it-kept"} and int(late[1]) > int(index)
