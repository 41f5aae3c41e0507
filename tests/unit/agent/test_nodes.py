"""An agent fails over to another node, and no write is applied twice."""

import asyncio
import contextlib

import pytest
from aiohttp import web

from coordinator.agent.nodes import Nodes, Unavailable
from coordinator.errors import RequestError
from coordinator.gateways.consul.errors import NO_HOLD, NOT_APPLIED, ConsulError, failure
from coordinator.gateways.consul.services.host_protocol import CLUSTER
from coordinator.plugins.interface import STALE
from coordinator.shares.quotas import exceeded
from tests.support.ports import find_free_ports
from tests.support.waiting import forever, until


@contextlib.asynccontextmanager
async def scripted(*answers, count=2, probes="works"):
    """Yields nodes that give these answers in turn, whichever is asked, and the requests that they get.

    `probes` is the answer to all probes, which are not recorded.
    """
    script, seen, ports = list(answers), [], find_free_ports(count)

    async def answer(request):
        if not (is_probe := request.path.endswith(CLUSTER)):
            seen.append(request)
        match probes if is_probe else script.pop(0):
            case asyncio.Event() as released:
                await released.wait()
            case RequestError() as error:
                return failure(error, request)
            case "sheds":
                return web.Response(status=503, headers={"Retry-After": "1"})
            case "has no leader":
                return web.Response(text="0")
            case "breaks":
                request.transport.abort()
            case "hangs":
                await forever()
            case "refuses":
                return web.Response(
                    status=500, text="No cluster leader", headers={NOT_APPLIED: "yes"}
                )
            case "denies":
                return web.Response(status=403, text="ACL not found", headers={NOT_APPLIED: "yes"})
            case "lags":
                return web.Response(text="old", headers={STALE: "yes"})
            case "loses leadership":
                return web.Response(status=500, text="leadership lost while committing log")
        return web.Response(text="true")

    runner = web.ServerRunner(web.Server(answer, handler_cancellation=True))
    await runner.setup()
    for port in ports:
        await web.TCPSite(runner, "127.0.0.1", port).start()
    nodes = Nodes([("127.0.0.1", port) for port in ports], None)
    try:
        yield nodes, seen
    finally:
        await nodes.close()
        await runner.cleanup()


def write(nodes, **options):
    return nodes.ask("PUT", "kv/a?", b"1", **{"token": "", "repeatable": False} | options)


@pytest.mark.parametrize("fault", ["breaks", "hangs", "loses leadership"])
async def test_a_write_that_may_be_applied_is_not_repeated(fault):
    async with scripted("works", fault, "works") as (nodes, seen):
        # aiohttp would repeat a request on a connection that was used before.
        await write(nodes)
        with pytest.raises(ConsulError, match="may or may not"):
            await write(nodes, attempt_s=0.2)
        assert len(seen) == 2
        await write(nodes)
        assert seen[2].host != seen[1].host


async def test_a_refused_write_goes_to_the_next_node():
    async with scripted("refuses", "works") as (nodes, seen):
        assert (await write(nodes)).body == b"true"
        assert seen[0].host != seen[1].host


@pytest.mark.parametrize("other", ["works", "denies", "refuses", "breaks", "lags"])
async def test_only_a_current_node_overrules_the_refusal_of_a_stale_one(other):
    async with scripted("denies", other) as (nodes, _):
        reply = await nodes.ask("GET", "kv/a?", token="t", repeatable=True, retry_s=0)
        assert reply.status == (200 if other == "works" else 403)


async def test_a_blocking_query_gets_a_new_retry_time_for_each_break(monkeypatch):
    monkeypatch.setattr("coordinator.agent.nodes.SERVED_S", 0)
    async with scripted("refuses", "refuses", "works") as (nodes, seen):
        reply = await nodes.ask("GET", "kv/a?", token="", repeatable=True, wait_s=60, retry_s=0)
        assert reply.body == b"true" and all(NO_HOLD in each.headers for each in seen)


async def test_without_a_node_a_request_fails():
    nodes = Nodes([("127.0.0.1", port) for port in find_free_ports(2)], None)
    with pytest.raises(Unavailable, match="No cluster leader"):
        await write(nodes, retry_s=0)
    await nodes.close()


async def test_a_blocking_query_leaves_a_node_that_hangs():
    async with scripted("hangs", "hangs", "works", "works") as (nodes, seen):
        asking = nodes.ask("GET", "kv/a?index=7", token="", repeatable=True, wait_s=600)
        query = asyncio.create_task(asking)
        await until(lambda: seen)
        await write(nodes, repeatable=True, is_heartbeat=True, attempt_s=0.2)
        await until(query.done)
        first, second = (request for request in seen if request.method == "GET")
        assert first.host != second.host and second.query["index"] == "7"
        assert float(second.query["wait"].removesuffix("s")) < 600


async def test_in_an_outage_only_a_node_that_still_replies_is_read():
    async with scripted(
        "breaks", "refuses", "breaks", "lags", "breaks", count=3, probes="breaks"
    ) as (nodes, seen):
        with pytest.raises(Unavailable):
            await write(nodes, repeatable=True, is_heartbeat=True, retry_s=0)
        nodes.down = True
        assert (await nodes.read_promptly("GET", "a", b"", token="", work_s=10)).body == b"old"
        for _ in range(2):
            with pytest.raises(Unavailable):
                await nodes.read_promptly("GET", "a", b"", token="", work_s=10)
        assert [each.host for each in seen[3:]] == [seen[1].host] * 2


async def test_in_an_outage_a_node_of_another_cluster_is_not_read(monkeypatch):
    async def find(_, url):
        return 2 if url in moved else 1

    moved = set()
    monkeypatch.setattr(Nodes, "_find_cluster", find)
    async with scripted("refuses", "refuses", "breaks") as (nodes, seen):
        await nodes.cluster.choose()
        for _ in range(2):
            with pytest.raises(Unavailable):
                await write(nodes, repeatable=True, is_heartbeat=True, retry_s=0)
            moved.add(f"http://{seen[0].host}")
        nodes.down = True
        with pytest.raises(Unavailable):
            await nodes.read_promptly("GET", "a", b"", token="", work_s=10)
        assert len(seen) == 3


async def blocking_query(nodes, seen):
    """Starts a query that has no time for retries, and returns its task once a node has it."""
    asking = nodes.ask("GET", "kv/b?index=7", token="", repeatable=True, wait_s=600, retry_s=0)
    query = asyncio.create_task(asking)
    await until(lambda: seen)
    return query


@pytest.mark.parametrize("probes", ["works", "has no leader", "breaks"])
@pytest.mark.parametrize("fault", ["breaks", "hangs", "refuses", "loses leadership"])
async def test_a_request_that_fails_everywhere_disturbs_no_other(fault, probes, monkeypatch):
    monkeypatch.setattr("coordinator.agent.nodes.PROBE_S", 60)
    changed = asyncio.Event()
    async with scripted(changed, fault, fault, probes=probes) as (nodes, seen):
        query = await blocking_query(nodes, seen)
        with pytest.raises(Unavailable):
            await write(nodes, repeatable=True, attempt_s=0.1, retry_s=0)
        changed.set()
        assert (await query).body == b"true" and not nodes.silent
        assert [each.method for each in seen].count("GET") == 1


@pytest.mark.parametrize("fault", ["breaks", "refuses"])
async def test_a_request_leaves_a_healthy_node_alone(fault, monkeypatch):
    monkeypatch.setattr("coordinator.agent.nodes.PROBE_S", 60)
    async with scripted(fault, "works", "works") as (nodes, seen):
        await write(nodes, repeatable=True)
        await write(nodes)
        assert seen[0].host == seen[2].host != seen[1].host


@pytest.mark.parametrize(
    ("fault", "probes"), [("hangs", "hangs"), ("refuses", "has no leader"), ("refuses", "lags")]
)
async def test_all_requests_leave_a_node_that_fails_its_probe(fault, probes):
    async with scripted("hangs", fault, "works", "works", probes=probes) as (nodes, seen):
        query = await blocking_query(nodes, seen)
        await nodes.read_promptly("PUT", "a", b"", token="", work_s=600)
        assert (await query).body == b"true" and seen[3].host != seen[0].host


async def test_a_blocking_query_returns_to_the_node_of_the_heartbeats():
    async with scripted("breaks", "hangs", "works", "works") as (nodes, seen):
        query = await blocking_query(nodes, seen)
        await until(lambda: len(seen) == 2)
        await write(nodes, repeatable=True, is_heartbeat=True)
        assert (await query).body == b"true" and seen[3].host == seen[2].host


async def test_any_reply_ends_the_silence():
    async with scripted("hangs", "works", count=1, probes="hangs") as (nodes, _):
        with pytest.raises(Unavailable):
            await nodes.read_promptly("PUT", "a", b"", token="", work_s=600)
        assert nodes.silent
        await write(nodes)
        assert not nodes.silent


FULL = exceeded("user", "ann", "watches", 5)
TOO_FAST = exceeded("user", "ann", "writes_per_s", 5)


@pytest.mark.parametrize(
    ("answers", "status", "node_count"),
    [
        ((FULL, "works"), 200, 2),
        ((FULL, FULL), 429, 2),
        ((FULL, "refuses"), 429, 2),
        (("refuses", FULL), 429, 2),
        ((TOO_FAST, "works"), 200, 1),
        (("sheds", "sheds", "works"), 200, 2),
        ((exceeded("user", "ann", "writes_per_s", 0),), 429, 1),
        ((exceeded("prefix", "/a", "keys", 5),), 429, 1),
    ],
)
async def test_a_refusal_is_treated_by_its_kind(answers, status, node_count):
    async with scripted(*answers, "works") as (nodes, seen):
        assert (await write(nodes)).status == status
        assert (len(seen), len({each.host for each in seen})) == (len(answers), node_count)
        await write(nodes)
        assert seen[-1].host == seen[0].host, "one caller's limit has moved the whole agent"


@pytest.mark.parametrize(("answer", "status"), [(TOO_FAST, 429), ("sheds", 503)])
async def test_the_wait_at_a_limit_ends(answer, status):
    async with scripted(*[answer] * 9) as (nodes, _):
        assert (await write(nodes, retry_s=0.05)).status == status


async def test_a_change_of_acls_is_not_repeated_at_a_limit():
    async with scripted(TOO_FAST, "works") as (nodes, _):
        assert (await nodes.ask("PUT", "acl/token?", token="", repeatable=False)).status == 429
