"""Streams end when their user is deleted or gets another password, whatever the interface."""

import asyncio
import gc
import weakref
from typing import Any, cast

import grpc
import pytest

from coordinator.access import api_tokens, tokens
from coordinator.access.identity import invalid_token
from coordinator.access.logouts import Logouts
from coordinator.access.user_streams import EndingStream, UserStreams
from coordinator.errors import RequestError
from coordinator.gateways.etcd.pb import concurrency_pb2, lease_pb2
from coordinator.gateways.etcd.pb import watch_pb2 as etcd_watch
from coordinator.net.rpc import Call
from coordinator.server.callers import Client
from coordinator.serving.feed import follow
from coordinator.state.commands import (
    AccountChange,
    AddUser,
    ChangePassword,
    DeleteRange,
    DeleteUser,
    DisableAuth,
    EnableAuth,
    GrantPermission,
    RevokeRole,
    Selector,
    SessionOpen,
    UseVersion,
    Write,
)
from coordinator.state.model import VERSION, Access, Permission
from coordinator_client.pb import (
    common_pb2,
    kv_pb2,
    pipeline_pb2,
    registry_pb2,
    session_pb2,
    watch_pb2,
)
from tests.support.waiting import soon, until
from tests.unit.access.conftest import Gated

pytestmark = pytest.mark.ci

SESSION = 7
SELECTOR = common_pb2.Selector(key=b"/a/1")
CREATE = watch_pb2.WatchCreate(watch_id=1, selector=SELECTOR, local=True)
GET = kv_pb2.RangeRequest(selector=SELECTOR)
STREAMS = {
    "coordinator.v1.Watch/Watch": (watch_pb2.WatchRequest(create=CREATE), watch_pb2.WatchResponse),
    "coordinator.v1.Registry/Watch": (
        registry_pb2.RegistryWatchRequest(service="web"),
        registry_pb2.RegistryWatchResponse,
    ),
    "coordinator.v1.Registry/Follow": (
        registry_pb2.FollowRequest(service="web"),
        registry_pb2.FollowResponse,
    ),
    "coordinator.v1.Session/KeepAlive": (
        session_pb2.SessionKeepAliveRequest(ids=[SESSION]),
        session_pb2.SessionKeepAliveResponse,
    ),
    "coordinator.v1.Pipeline/Run": (
        pipeline_pb2.PipelineRequest(calls=[pipeline_pb2.PipelineCall(id=1, range=GET)]),
        pipeline_pb2.PipelineResponse,
    ),
    "etcdserverpb.Watch/Watch": (
        etcd_watch.WatchRequest(create_request=etcd_watch.WatchCreateRequest(key=b"/a/1")),
        etcd_watch.WatchResponse,
    ),
    "etcdserverpb.Lease/LeaseKeepAlive": (
        lease_pb2.LeaseKeepAliveRequest(ID=SESSION),
        lease_pb2.LeaseKeepAliveResponse,
    ),
}


async def open_stream(gated: Gated, user: str, method: str) -> Any:
    """Opens a stream, and waits until it has answered a request."""
    request, response = STREAMS[method]
    stream = gated.stream(user, method, response)
    await stream.write(request)
    assert await stream.read()
    return stream


@pytest.mark.parametrize("change", [ChangePassword("ann", "new"), DeleteUser("ann")])
@pytest.mark.parametrize("method", STREAMS)
async def test_a_stream_ends(gated: Gated, method: str, change: AccountChange) -> None:
    await gated.apply(SessionOpen(SESSION, 60_000, None, (), "ann"))
    stream = await open_stream(gated, "ann", method)
    unaffected = await open_stream(gated, "root", method)
    await gated.change(AddUser("zoe"), RevokeRole("bob", "bob"))
    assert not stream.done()
    await gated.change(change)
    with pytest.raises(grpc.aio.AioRpcError) as error:
        while await stream.read() is not grpc.aio.EOF:
            pass
    assert error.value.code() is grpc.StatusCode.UNAUTHENTICATED
    assert "token" in str(error.value.details())
    assert not unaffected.done()
    unaffected.cancel()


@pytest.mark.parametrize("method", ["Hold", "Follow"])
async def test_a_stale_member_leaves_an_unknown_token_to_others(
    gated: Gated, method: str, monkeypatch
) -> None:
    async def status() -> grpc.StatusCode:
        call = gated.channel.unary_stream(f"/coordinator.v1.Registry/{method}")
        return await call(b"", metadata=[("token", "new")]).code()

    assert await status() is grpc.StatusCode.UNAUTHENTICATED
    monkeypatch.setattr(gated.node.freshness, "is_stale", lambda: True)
    assert await status() is grpc.StatusCode.UNAVAILABLE


async def test_a_pipeline_answers_what_it_has_begun(gated: Gated) -> None:
    """Clients take the error at the end as a sign that calls without an answer were not carried out."""
    stream = await open_stream(gated, "ann", "coordinator.v1.Pipeline/Run")

    async def call(number: int, min_revision: int = 0) -> None:
        request = kv_pb2.RangeRequest(selector=SELECTOR, local=True, min_revision=min_revision)
        calls = [pipeline_pb2.PipelineCall(id=number, range=request)]
        await stream.write(pipeline_pb2.PipelineRequest(calls=calls))

    async def answer() -> tuple[int, str]:
        (result,) = (await stream.read()).results
        return result.id, result.error.reason

    await call(2, gated.node.state.revision + 1)
    await call(3)
    assert await answer() == (3, "")
    await gated.change(ChangePassword("ann", "new"))
    await call(4)
    assert await answer() == (4, "INVALID_TOKEN")
    await gated.put(b"/b/1")
    assert await answer() == (2, "CREDENTIALS_CHANGED")
    with pytest.raises(grpc.aio.AioRpcError) as error:
        await stream.read()
    assert error.value.code() is grpc.StatusCode.UNAUTHENTICATED


async def test_a_user_with_a_certificate_needs_no_password(gated: Gated) -> None:
    streams = UserStreams(gated.node)
    call = cast(Call, None)
    begun = asyncio.Event()

    async def serve() -> None:
        with streams.checked(call, lambda _: "ann"):
            begun.set()
            await asyncio.Event().wait()

    serving = asyncio.create_task(serve())
    await begun.wait()
    await gated.change(ChangePassword("ann", "new"))
    await asyncio.sleep(0)
    assert not serving.done()
    await gated.change(DeleteUser("ann"))
    with pytest.raises(RequestError, match="permission denied"):
        await serving


async def test_a_stream_is_only_identified_again_for_the_credentials_of_its_user(
    gated: Gated,
) -> None:
    identified = []
    with UserStreams(gated.node).checked(cast(Call, None), lambda _: identified.append(1) or "ann"):
        await gated.change(AddUser("zoe"), DeleteUser("bob"), RevokeRole("ann", "ann"))
        assert len(identified) == 1
        await gated.change(ChangePassword("ann", "new"))
        assert len(identified) == 2


async def test_a_stream_ends_when_its_token_belongs_to_another_user(gated: Gated) -> None:
    owner, ended = "ann", []
    with UserStreams(gated.node).checked(cast(Call, None), lambda _: owner, ended.append):
        owner = "bob"
        await gated.change(ChangePassword("ann", "new"))
    assert [error.reason for error in ended] == ["INVALID_TOKEN"]


async def test_the_token_of_a_stream_expires_after_authentication_was_off(gated: Gated) -> None:
    expired, ended = False, []

    def identify(_: Call) -> str:
        if expired:
            raise invalid_token()
        return "ann"

    streams = UserStreams(gated.node, lambda _: 0 if gated.node.state.accounts.enabled else None)
    await gated.change(DisableAuth())
    with streams.checked(cast(Call, None), identify, ended.append):
        await gated.change(EnableAuth(b"secret"))
        expired = True
        await until(lambda: ended)


async def test_a_stream_that_the_client_ends_is_cancelled(gated: Gated) -> None:
    streams = UserStreams(gated.node)
    begun = asyncio.Event()

    async def serve() -> None:
        with streams.checked(cast(Call, None), lambda _: "ann"):
            begun.set()
            await asyncio.Event().wait()

    serving = asyncio.create_task(serve())
    await begun.wait()
    serving.cancel()
    with pytest.raises(asyncio.CancelledError):
        await serving
    await gated.change(DeleteUser("ann"))


@pytest.mark.parametrize("method", ["coordinator.v1.Pipeline/Run", "etcdserverpb.Watch/Watch"])
async def test_a_stream_ends_when_its_token_expires(gated: Gated, method: str, monkeypatch) -> None:
    clock = gated.node.clock
    now_ms = clock.now_ms()
    monkeypatch.setattr(clock, "now_s", lambda: (now_ms + 0.5) / 1000)
    token = tokens.issue(gated.node.state.accounts, "ann", 20, clock.now_ms)
    monkeypatch.setattr(gated, "metadata", lambda user: [("token", token)])
    stream = await open_stream(gated, "ann", method)
    now_ms += 20
    with pytest.raises(grpc.aio.AioRpcError) as error:
        await stream.read()
    assert error.value.code() is grpc.StatusCode.UNAUTHENTICATED


@pytest.mark.parametrize(
    ("method", "kind"),
    [
        ("v3lockpb.Lock/Lock", concurrency_pb2.LockRequest),
        ("v3electionpb.Election/Campaign", concurrency_pb2.CampaignRequest),
    ],
)
async def test_waiting_for_a_lock_ends_with_the_password(gated: Gated, method: str, kind) -> None:
    await gated.call("ann", method, kind(name=b"/a/lock"))
    keys, watches = gated.node.state.key_count, gated.node.watch_count
    waiting = asyncio.create_task(gated.call("ann", method, kind(name=b"/a/lock")))
    await until(lambda: gated.node.watch_count > watches)
    await gated.change(ChangePassword("ann", "new"))
    with pytest.raises(grpc.aio.AioRpcError, match="invalid auth token"):
        await waiting
    await until(lambda: gated.node.state.key_count == keys)


@pytest.mark.parametrize("then", ["bob", ""])
async def test_what_a_connection_opened_ends_when_its_user_changes(gated: Gated, then: str) -> None:
    await gated.change(GrantPermission("ann", Permission(b"/channels/a", None, Access.READ)))
    caller = Client(gated.access, lambda name: None)

    async def log_in(name: str) -> None:
        caller._use(await gated.access.logins.login_with(name, lambda user: True))

    await log_in("ann")
    subscriber = caller.node.open_subscriber(lambda: None)
    subscriber.subscribe(b"a")
    subscription = caller.catalog.subscribe("web")
    with follow(caller.node, Selector(b"/a/1"), gated.node.state.revision + 1) as feed:
        await log_in("ann")
        await gated.put(b"/a/1")
        assert await feed.take(10) and subscriber.failure is None
        if then:
            await log_in(then)
        else:
            caller.log_out()
        with pytest.raises(RequestError, match="permission denied"):
            await feed.take(10)
    assert subscriber.failure.reason == "USER_CHANGED"
    with pytest.raises(RequestError, match="permission denied"):
        subscription.take()


async def test_a_stream_that_is_cancelled_while_its_user_ends_stays_cancelled(gated: Gated) -> None:
    streams = UserStreams(gated.node)
    begun = asyncio.Event()

    async def serve() -> None:
        with streams.checked(cast(Call, None), lambda _: "ann"):
            begun.set()
            try:
                await asyncio.Event().wait()
            finally:
                serving.cancel()
                await asyncio.Event().wait()

    serving = asyncio.create_task(serve())
    await begun.wait()
    await gated.change(DeleteUser("ann"))
    with pytest.raises(asyncio.CancelledError):
        await serving


async def test_a_cancelled_stream_is_freed_without_the_garbage_collector() -> None:
    """A node exempts long-lived streams from garbage collection, so a reference cycle would keep their connections."""

    class Stream:
        receive = send = None

        async def stopping(self):
            await asyncio.Future()

    stream = Stream()
    found, waiting = weakref.ref(stream), asyncio.create_task(EndingStream(stream).stopping())
    gc.disable()
    try:
        await asyncio.sleep(0)
        waiting.cancel()
        del stream, waiting
        await until(lambda: found() is None, 2)
    finally:
        gc.enable()


class Expiring:
    """Makes all calls use one token of ann, and lets it expire on demand."""

    def __init__(self, gated: Gated, kind: tokens.Kind = tokens.Kind.ETCD) -> None:
        self._gated = gated
        self.token = tokens.issue(gated.node.state.accounts, "ann", 60_000, kind=kind)
        gated.metadata = lambda user: [("token", self.token)]

    async def expire(self) -> None:
        self._gated.access.identify._verifier._now_ms = lambda: 2**50
        self._gated.access.streams.check_users({"ann"})
        with pytest.raises(grpc.aio.AioRpcError, match="invalid auth token"):
            await self._gated.call(
                "", "etcdserverpb.Lease/LeaseGrant", lease_pb2.LeaseGrantRequest()
            )


async def assert_ends(stream: Any) -> None:
    with pytest.raises(grpc.aio.AioRpcError) as error:
        while await asyncio.wait_for(stream.read(), 10) is not grpc.aio.EOF:
            pass
    assert error.value.code() is grpc.StatusCode.UNAUTHENTICATED


WATCH, KEEP_ALIVE = "etcdserverpb.Watch/Watch", "etcdserverpb.Lease/LeaseKeepAlive"


async def test_a_logout_on_another_member_ends_the_streams_of_that_login(gated: Gated) -> None:
    following = asyncio.create_task(gated.access.logins.logouts.follow())
    await gated.apply(SessionOpen(SESSION, 60_000, None, (), "ann"))
    others = [await open_stream(gated, "ann", method) for method in STREAMS]
    login = Expiring(gated)
    streams = [await open_stream(gated, "ann", method) for method in STREAMS]
    await Logouts(gated.node).log_out(login.token, soon())
    for stream in streams:
        await assert_ends(stream)
    assert all(each.cancel() for each in (*others, following))


@pytest.mark.parametrize("end", [ChangePassword("ann", "new"), DeleteUser("ann"), "logout"])
async def test_only_etcds_streams_outlive_a_login_and_not_its_revocation(gated: Gated, end) -> None:
    await gated.apply(SessionOpen(SESSION, 60_000, None, (), "ann"))
    login = Expiring(gated)
    streams = {method: await open_stream(gated, "ann", method) for method in STREAMS}
    await login.expire()
    watch, keep_alive = streams.pop(WATCH), streams.pop(KEEP_ALIVE)
    for stream in streams.values():
        await assert_ends(stream)
    await gated.put(b"/a/1")
    assert (await watch.read()).events
    await keep_alive.write(STREAMS[KEEP_ALIVE][0])
    assert (await keep_alive.read()).TTL == 60
    reopened = await open_stream(gated, "ann", KEEP_ALIVE)
    await gated.change(RevokeRole("ann", "ann"))
    assert "permission denied" in (await watch.read()).cancel_reason
    if end == "logout":
        await gated.access.logins.logouts.log_out(login.token, soon())
    else:
        await gated.change(end)
    for stream in watch, keep_alive, reopened:
        await assert_ends(stream)
    await assert_ends(gated.stream("", KEEP_ALIVE, STREAMS[KEEP_ALIVE][1]))


async def test_an_expired_login_reads_nothing_on_a_new_stream(gated: Gated) -> None:
    await Expiring(gated).expire()
    watch = gated.stream("", WATCH, etcd_watch.WatchResponse)
    await watch.write(STREAMS[WATCH][0])
    reply = await watch.read()
    assert reply.created and reply.canceled and "invalid auth token" in reply.cancel_reason
    await assert_ends(
        gated.stream("", "v3electionpb.Election/Observe", concurrency_pb2.LeaderResponse)
    )
    with pytest.raises(grpc.aio.AioRpcError, match="invalid auth token"):
        await gated.call("", "v3lockpb.Lock/Lock", concurrency_pb2.LockRequest(name=b"/a/l"))


async def test_the_wait_for_a_lock_outlives_a_login(gated: Gated) -> None:
    await gated.apply(SessionOpen(SESSION, 60_000, None, (), "ann"))
    await gated.put(b"/a/l/holder")
    login, request = Expiring(gated), concurrency_pb2.LockRequest(name=b"/a/l", lease=SESSION)
    locked = asyncio.create_task(gated.call("", "v3lockpb.Lock/Lock", request))
    await until(lambda: gated.node.state.session_keys(SESSION))
    await login.expire()
    await gated.apply(Write(DeleteRange(Selector(b"/a/l/holder")), author="root"))
    assert (await locked).key


@pytest.mark.parametrize("api_token", [False, True])
async def test_other_tokens_end_on_time_in_etcds_api(gated: Gated, api_token: bool) -> None:
    await gated.apply(UseVersion(VERSION), SessionOpen(SESSION, 60_000, None, (), "ann"))
    login = Expiring(gated, tokens.Kind.NATIVE)
    if api_token:
        root = gated.access.node_of("root")
        _, login.token = await api_tokens.create(root, "ann", "", soon(), expires_ms=2**49)
    streams = [await open_stream(gated, "ann", method) for method in (WATCH, KEEP_ALIVE)]
    await login.expire()
    for stream in *streams, gated.stream("", KEEP_ALIVE, STREAMS[KEEP_ALIVE][1]):
        await assert_ends(stream)
