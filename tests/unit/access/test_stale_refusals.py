"""A stale member never refuses a request for good, on any interface, unless the caller asks for its local state."""

import asyncio
import base64
import contextlib
from functools import partial
from unittest.mock import Mock

import grpc
import pytest

from coordinator.gateways.consul.errors import NO_HOLD, NOT_APPLIED
from coordinator.gateways.etcd.pb import concurrency_pb2 as etcd_locks
from coordinator.gateways.etcd.pb import kv_pb2 as etcd
from coordinator.gateways.etcd.pb import watch_pb2 as etcd_watch
from coordinator.gateways.zookeeper.protocol import Error
from coordinator.plugins.interface import ANONYMOUS_SIZE_BYTES_MAX, STALE
from coordinator.state.model import VERSION
from coordinator_client.pb import auth_pb2, cluster_pb2, kv_pb2, pipeline_pb2, watch_pb2
from tests.support.waiting import until
from tests.unit.access.teams import sharing
from tests.zookeeper import messages

NEW = "Bearer new"
PASSWORD = "Basic " + base64.b64encode(b"bank:new").decode()
INVALID, DENIED, ELSEWHERE = "UNAUTHENTICATED", "PERMISSION_DENIED", "UNAVAILABLE"
KEY = {"key": b"/a"}
LOCAL = kv_pb2.RangeRequest(selector=KEY, local=True)
SERIALIZABLE = etcd.RangeRequest(**KEY, serializable=True)
ETCD_WATCH = etcd_watch.WatchRequest(create_request=KEY)


@pytest.fixture
async def teams(monkeypatch):
    # Without these patches, a busy machine would make the member allow for a pause, or reach `STALE_WAIT_S`.
    monkeypatch.setattr("coordinator.node.health.freshness.Freshness._lagged", lambda *_: None)
    monkeypatch.setattr("coordinator.node.health.freshness.STALE_WAIT_S", 600)
    async with sharing(VERSION, "Redis clients", "xDS") as teams:
        yield teams


def cut_off(teams):
    """Makes the member stale. `STALE_WAIT_S` has not passed, so it closes no connection by itself."""
    teams.zookeeper.bus.make_stale(1, age_s=teams.node.freshness.limit_s)
    assert teams.node.freshness.is_stale()


async def http(teams, line, credentials="", headers=(), body=None):
    """Without credentials, this and the other requests come from `bank`, which lacks the right."""
    method, path = line.split()
    port = teams.consul_port if path.startswith("/v1/") else teams.hosted.port
    headers = {"Authorization": credentials or teams.token("bank"), **dict(headers)}
    url = f"http://127.0.0.1:{port}{path}"
    async with teams.client.request(method, url, headers=headers, json=body) as reply:
        return (reply.status, "repeat") if NOT_APPLIED in reply.headers else reply.status


async def rpc(teams, method, request=None, token=""):
    call = teams.channel.unary_stream(f"/{method}")(
        request.SerializeToString() if request else b"",
        metadata=[("token", token or teams.token("bank"))],
        timeout=20,
    )
    return (await call.code()).name


async def pipelined(teams, call):
    request = pipeline_pb2.PipelineRequest(calls=[call])
    reply = await teams.call("bank", "coordinator.v1.Pipeline/Run", request)
    code = pipeline_pb2.PipelineResponse.FromString(reply).results[0].error.code
    return next(each.name for each in grpc.StatusCode if each.value[0] == code)


async def watch(teams, options):
    create = {"watch_id": 1, "selector": KEY, "start_revision": 1} | options
    call = teams.channel.stream_stream("/coordinator.v1.Watch/Watch")(
        metadata=[("token", teams.token("bank"))]
    )
    await call.write(watch_pb2.WatchRequest(create=create).SerializeToString())
    reason = watch_pb2.WatchResponse.FromString(await call.read()).canceled.reason
    call.cancel()
    return watch_pb2.WatchCanceled.Reason.Name(reason).removeprefix("REASON_")


def etcd_txn(**op):
    return "etcdserverpb.KV/Txn", etcd.TxnRequest(success=[op])


LOGIN = {"user": "bank", "password": "new"}
REQUESTS = [
    # Each row has the result on a current member, the result on a stale member, and the request.
    (401, 503, http, "GET /api/v1/keys/a", NEW),
    (401, 503, http, "GET /api/v1/keys/a", PASSWORD),
    (403, 503, http, "DELETE /api/v1/keys/a"),
    (401, 401, http, "GET /api/v1/keys/a?local=1", NEW),
    (403, 403, http, "GET /api/v1/keys/a?local=1"),
    (401, 401, http, "GET /api/v1/cluster", NEW),
    (401, 401, http, "POST /api/v1/login", "", {STALE: "allow"}, LOGIN),
    (403, 403, http, "DELETE /api/v1/keys/a", "", {"Origin": "null"}),
    (401, 503, http, "GET /spring/shop/default", NEW),
    (401, 503, http, "GET /eureka/apps", PASSWORD),
    (403, 503, http, "POST /ofrep/v1/evaluate/flags/a"),
    (403, (500, "repeat"), http, "GET /v1/kv/a", NEW),
    (403, (500, "repeat"), http, "PUT /v1/kv/a"),
    (403, (500, "repeat"), http, "PUT /v1/coordinate/update", "", {}, {"Node": "db1"}),
    (403, 403, http, "GET /v1/kv/a?stale", NEW),
    (403, (403, "repeat"), http, "GET /v1/kv/a", NEW, {NO_HOLD: "yes"}),
    (401, 503, http, "POST /v3/kv/put", NEW, {}, {"key": "YQ=="}),
    (401, 503, http, "POST /v3/kv/put", NEW, {}, {"key": "a" * ANONYMOUS_SIZE_BYTES_MAX}),
    (INVALID, ELSEWHERE, rpc, "coordinator.v1.KV/Range", None, NEW),
    (DENIED, ELSEWHERE, rpc, "coordinator.v1.KV/Put", kv_pb2.PutRequest(**KEY)),
    (DENIED, ELSEWHERE, rpc, "coordinator.v1.Auth/Disable"),
    (INVALID, INVALID, rpc, "coordinator.v1.KV/Range", LOCAL, NEW),
    (DENIED, DENIED, rpc, "coordinator.v1.KV/Range", LOCAL),
    (INVALID, INVALID, rpc, "coordinator.v1.Cluster/Status", None, NEW),
    (
        INVALID,
        ELSEWHERE,
        rpc,
        "coordinator.v1.Cluster/MemberList",
        cluster_pb2.MemberListRequest(linearizable=True),
        NEW,
    ),
    (
        INVALID,
        ELSEWHERE,
        rpc,
        "coordinator.v1.Auth/Login",
        auth_pb2.LoginRequest(**LOGIN, allow_stale=True),
    ),
    (INVALID, ELSEWHERE, rpc, "coordinator.v1.Registry/Follow", None, NEW),
    (DENIED, ELSEWHERE, pipelined, {"put": KEY}),
    (DENIED, ELSEWHERE, pipelined, {"compact": {"revision": 1}}),
    (DENIED, DENIED, pipelined, {"range": LOCAL}),
    (DENIED, ELSEWHERE, watch, {}),
    (DENIED, ELSEWHERE, watch, {"allow_stale": True}),
    (DENIED, DENIED, watch, {"local": True}),
    (INVALID, ELSEWHERE, rpc, "etcdserverpb.KV/Range", None, NEW),
    (DENIED, ELSEWHERE, rpc, *etcd_txn(request_put=KEY)),
    (DENIED, DENIED, rpc, *etcd_txn(request_range=SERIALIZABLE)),
    (INVALID, INVALID, rpc, "etcdserverpb.KV/Range", SERIALIZABLE, NEW),
    (INVALID, INVALID, rpc, "etcdserverpb.Maintenance/Status", None, NEW),
    (INVALID, INVALID, rpc, "etcdserverpb.Maintenance/Snapshot", None, NEW),
    (INVALID, ELSEWHERE, rpc, "etcdserverpb.Watch/Watch", ETCD_WATCH, NEW),
    ("UNKNOWN", ELSEWHERE, rpc, "v3lockpb.Lock/Lock", etcd_locks.LockRequest(name=b"/a", lease=1)),
    (
        INVALID,
        ELSEWHERE,
        rpc,
        "envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources",
        None,
        NEW,
    ),
]


def just_started(teams):
    teams.zookeeper.bus.make_stale(1, behind=True, age_s=None)


@pytest.mark.parametrize(
    "trouble",
    [cut_off, *(pytest.param(each, marks=pytest.mark.ci) for each in (None, just_started))],
)
async def test_requests(teams, trouble):
    if trouble:
        trouble(teams)
    wrong = []
    for current, stale, ask, *request in REQUESTS:
        if (found := await ask(teams, *request)) != (stale if trouble else current):
            wrong.append((found, *request[:2]))
    assert not wrong


async def zookeeper(teams, user, request, connected):
    talk = await (teams.talk(user) if user else teams.zookeeper.connect())
    connected()
    reply = await talk.ask(request)
    return reply and reply.error


async def redis(teams, user, request, connected):
    reader, writer = await asyncio.open_connection("127.0.0.1", teams.redis_port)
    with contextlib.closing(writer):
        writer.write(f"AUTH {user} secret\r\n".encode() if user else b"PING\r\n")
        assert await reader.readline()
        connected()
        writer.write(f"{request}\r\n".encode())
        with contextlib.suppress(ConnectionError):
            return (await reader.readline()).partition(b" ")[0] or None


CONNECTIONS = [
    (Error.AUTH_FAILED, zookeeper, "", messages.auth(b"digest", b"bank:new")),
    (Error.NO_AUTH, zookeeper, "bank", messages.create(b"/a")),
    (b"-WRONGPASS", redis, "", "AUTH bank new"),
    (b"-NOPERM", redis, "bank", "SUBSCRIBE a"),
    (b"-NOPERM", redis, "bank", "PUBLISH a b"),
]


@pytest.mark.ci
async def test_connections_close(teams):
    for refusal, ask, *request in CONNECTIONS:
        teams.zookeeper.bus.make_current(1)
        assert await ask(teams, *request, lambda: None) == refusal
        assert await ask(teams, *request, partial(cut_off, teams)) is None, request


@pytest.mark.ci
async def test_a_read_only_client_of_zookeeper_is_refused(teams):
    cut_off(teams)
    talk = await teams.zookeeper.connect(read_only=True)
    assert (await talk.ask(messages.auth(b"digest", b"bank:new"))).error == Error.AUTH_FAILED


@pytest.mark.ci
@pytest.mark.parametrize("granted", [False, True])
async def test_a_watch_of_etcd_waits_for_what_the_member_has_missed(teams, granted, monkeypatch):
    cut_off(teams)
    asked = Mock(wraps=teams.node.freshness.may_have_missed_changes)
    monkeypatch.setattr(teams.node.freshness, "may_have_missed_changes", asked)
    reply = asyncio.create_task(teams.call("bank", "etcdserverpb.Watch/Watch", ETCD_WATCH))
    await until(lambda: asked.called or reply.done())
    await teams.grant("bank", "/a" if granted else "/b")
    teams.zookeeper.bus.make_current(1)
    assert etcd_watch.WatchResponse.FromString(await reply).canceled != granted
