"""Whatever the interface, a user reads, watches and changes what its roles allow, and nothing else."""

from typing import Any

import grpc
import pytest

from coordinator.access import tokens
from coordinator.gateways.etcd.pb import auth_pb2 as etcd_auth
from coordinator.gateways.etcd.pb import kv_pb2 as etcd_kv
from coordinator.gateways.etcd.pb import lease_pb2, maintenance_pb2
from coordinator.gateways.etcd.pb import watch_pb2 as etcd_watch
from coordinator.state.commands import (
    ChangePassword,
    DisableAuth,
    EnableAuth,
    GrantRole,
    Put,
    RevokeRole,
    SessionOpen,
    Txn,
    Write,
)
from coordinator.state.model import SYSTEM
from coordinator_client.pb import (
    auth_pb2,
    cluster_pb2,
    common_pb2,
    kv_pb2,
    registry_pb2,
    session_pb2,
    watch_pb2,
)
from tests.unit.access.conftest import Gated, code_of

DENIED = grpc.StatusCode.PERMISSION_DENIED
UNKNOWN = grpc.StatusCode.UNAUTHENTICATED
ONE = common_pb2.Selector(key=b"/b/1")
ALL = common_pb2.Selector(prefix=True)
GET = kv_pb2.RequestOp(range=kv_pb2.RangeRequest(selector=ONE))
INNER = kv_pb2.RequestOp(txn=kv_pb2.TxnRequest(failure=[GET]))

NATIVE = {
    "get": ("KV/Range", kv_pb2.RangeRequest(selector=ONE)),
    "range": ("KV/Range", kv_pb2.RangeRequest(selector=ALL)),
    "count": ("KV/Range", kv_pb2.RangeRequest(selector=ALL, count_only=True)),
    "children": ("KV/Range", kv_pb2.RangeRequest(selector=ALL, delimiter=b"/")),
    "open end": (
        "KV/Range",
        kv_pb2.RangeRequest(selector=common_pb2.Selector(key=b"/a/", range_end=b"\0")),
    ),
    "put": ("KV/Put", kv_pb2.PutRequest(key=b"/b/1")),
    "sequence": ("KV/Put", kv_pb2.PutRequest(key=b"/a", sequence=True)),
    "delete": ("KV/DeleteRange", kv_pb2.DeleteRangeRequest(selector=ONE)),
    "history of a prefix": ("KV/History", kv_pb2.HistoryRequest(prefix=b"/config/b/")),
    "archive": ("KV/Range", kv_pb2.RangeRequest(selector={"key": b"/config/b/1"}, revision=1)),
    "history": ("KV/History", kv_pb2.HistoryRequest(key=b"/b/1")),
    "sizes": ("KV/Sizes", kv_pb2.SizesRequest(prefix=b"/b/")),
    "compact": ("KV/Compact", kv_pb2.CompactRequest(revision=1)),
    "txn, success": ("KV/Txn", kv_pb2.TxnRequest(success=[GET])),
    "txn, failure": ("KV/Txn", kv_pb2.TxnRequest(failure=[GET])),
    "txn, nested": ("KV/Txn", kv_pb2.TxnRequest(success=[INNER])),
    "txn, compare": (
        "KV/Txn",
        kv_pb2.TxnRequest(compares=[kv_pb2.Compare(selector=ONE, exists=True)]),
    ),
    "deregister": ("Registry/Deregister", registry_pb2.DeregisterRequest(service="db", id="1")),
    "leadership": ("Cluster/TransferLeadership", cluster_pb2.TransferLeadershipRequest()),
    "finalize": ("Cluster/FinalizeUpgrade", cluster_pb2.FinalizeUpgradeRequest()),
    "member": ("Cluster/MemberRemove", cluster_pb2.MemberRemoveRequest(id=2)),
    "add user": ("Auth/AddUser", auth_pb2.AddUserRequest(name="x", password="y")),
    "disable": ("Auth/Disable", auth_pb2.AuthDisableRequest()),
    "users": ("Auth/ListUsers", auth_pb2.ListUsersRequest()),
    "roles": ("Auth/ListRoles", auth_pb2.ListRolesRequest()),
    "user": ("Auth/GetUser", auth_pb2.GetUserRequest(name="bob")),
    "role": ("Auth/GetRole", auth_pb2.GetRoleRequest(name="bob")),
    "explain": (
        "Auth/Explain",
        auth_pb2.ExplainRequest(
            user="bob", permission=auth_pb2.Permission(selector=ONE, access="ACCESS_READ")
        ),
    ),
}


@pytest.mark.ci
@pytest.mark.parametrize("name", NATIVE)
async def test_native_calls_without_the_right(gated: Gated, name: str) -> None:
    await gated.put(b"/b/1")
    method, request = NATIVE[name]
    for user, code in (("ann", DENIED), ("", UNKNOWN)):
        with pytest.raises(grpc.aio.AioRpcError) as error:
            await gated.call(user, f"coordinator.v1.{method}", request)
        assert code_of(error) is code, error.value
        expected = "permission denied: this needs the r" if user else "authentication is on"
        assert str(error.value.details()).startswith(expected)


async def test_calls_within_the_rights(gated: Gated) -> None:
    await gated.call("ann", "coordinator.v1.KV/Put", kv_pb2.PutRequest(key=b"/a/1", value=b"1"))
    mine = common_pb2.Selector(key=b"/a/", prefix=True)
    found = await gated.call("ann", "coordinator.v1.KV/Range", kv_pb2.RangeRequest(selector=mine))
    assert [kv.key for kv in found.kvs] == [b"/a/1"]
    history = await gated.call(
        "ann", "coordinator.v1.KV/History", kv_pb2.HistoryRequest(key=b"/a/1")
    )
    assert [version.author for version in history.versions] == ["ann"]
    everything = kv_pb2.RangeRequest(selector=ALL)
    assert (await gated.call("root", "coordinator.v1.KV/Range", everything)).count == 1
    assert not await gated.audited()


async def test_users_see_their_own_sessions(gated: Gated) -> None:
    await gated.apply(SessionOpen(5, 60_000, None, (("host", "b1"),), "bob"))
    await gated.put(b"/b/1", session=5)
    for user, seen in (("root", True), ("bob", True), ("ann", False)):
        listing, getting = session_pb2.SessionListRequest(), session_pb2.SessionGetRequest(id=5)
        listed = (await gated.call(user, "coordinator.v1.Session/List", listing)).sessions
        assert [(s.id, s.metadata["host"], s.key_count) for s in listed] == [(5, "b1", 1)] * seen
        leases = await gated.call(
            user, "etcdserverpb.Lease/LeaseLeases", lease_pb2.LeaseLeasesRequest()
        )
        assert [lease.ID for lease in leases.leases] == [5] * seen
        if seen:
            got = await gated.call(user, "coordinator.v1.Session/Get", getting)
            assert list(got.keys) == [b"/b/1"]
        else:
            with pytest.raises(grpc.aio.AioRpcError) as error:
                await gated.call(user, "coordinator.v1.Session/Get", getting)
            assert code_of(error) is DENIED


async def test_only_users_who_may_end_a_session_can_keep_it_alive(gated: Gated) -> None:
    """A broken stream may end the sessions that it kept alive, so it must not keep other users' sessions alive."""
    await gated.apply(SessionOpen(5, 60_000, 1000, author="bob"))
    for user, allowed in (("ann", False), ("bob", True), ("root", True)):
        for method, request, response in (
            (
                "coordinator.v1.Session/KeepAlive",
                session_pb2.SessionKeepAliveRequest(ids=[5]),
                session_pb2.SessionKeepAliveResponse,
            ),
            (
                "etcdserverpb.Lease/LeaseKeepAlive",
                lease_pb2.LeaseKeepAliveRequest(ID=5),
                lease_pb2.LeaseKeepAliveResponse,
            ),
        ):
            stream = gated.stream(user, method, response)
            await stream.write(request)
            if allowed:
                assert await stream.read() != grpc.aio.EOF
            else:
                with pytest.raises(grpc.aio.AioRpcError) as error:
                    await stream.read()
                assert code_of(error) is DENIED
            stream.cancel()


# --- etcd's interface ---------------------------------------------------------------------------------

ETCD = {
    "get": ("KV/Range", etcd_kv.RangeRequest(key=b"/b/1")),
    "from key": ("KV/Range", etcd_kv.RangeRequest(key=b"/a/", range_end=b"\0")),
    "prev_kv": ("KV/Put", etcd_kv.PutRequest(key=b"/w", prev_kv=True)),
    "put": ("KV/Put", etcd_kv.PutRequest(key=b"/b/1")),
    "delete": ("KV/DeleteRange", etcd_kv.DeleteRangeRequest(key=b"\0", range_end=b"\0")),
    "hash": ("Maintenance/HashKV", maintenance_pb2.HashKVRequest()),
    "move leader": ("Maintenance/MoveLeader", maintenance_pb2.MoveLeaderRequest(targetID=2)),
}


@pytest.mark.parametrize("name", ETCD)
async def test_calls_of_etcds_clients_without_the_right(gated: Gated, name: str) -> None:
    method, request = ETCD[name]
    with pytest.raises(grpc.aio.AioRpcError) as error:
        await gated.call("ann", f"etcdserverpb.{method}", request)
    assert (code_of(error), error.value.details()) == (DENIED, "etcdserver: permission denied")


async def test_calls_of_etcds_clients_without_a_user(gated: Gated) -> None:
    request = etcd_kv.RangeRequest(key=b"/a/1")
    with pytest.raises(grpc.aio.AioRpcError) as error:
        await gated.call("", "etcdserverpb.KV/Range", request)
    assert error.value.details() == "etcdserver: user name is empty"
    with pytest.raises(grpc.aio.AioRpcError) as error:
        await gated.raw([("token", "x")], "etcdserverpb.KV/Range", request, etcd_kv.RangeResponse)
    assert (code_of(error), error.value.details()) == (UNKNOWN, "etcdserver: invalid auth token")


async def test_the_lease_of_others(gated: Gated) -> None:
    """A user can't list the keys of another user's lease, revoke that lease, or attach keys to it."""
    await gated.apply(SessionOpen(5, 60_000), Write(Put(b"/b/1", b"", 5), author=SYSTEM))
    for method, request in (
        ("Lease/LeaseTimeToLive", lease_pb2.LeaseTimeToLiveRequest(ID=5, keys=True)),
        ("Lease/LeaseRevoke", lease_pb2.LeaseRevokeRequest(ID=5)),
        ("KV/Put", etcd_kv.PutRequest(key=b"/a/1", lease=5)),
    ):
        with pytest.raises(grpc.aio.AioRpcError) as error:
            await gated.call("ann", f"etcdserverpb.{method}", request)
        assert code_of(error) is DENIED, method
    assert gated.node.state.session(5) is not None


# --- tokens and accounts that change ------------------------------------------------------------------


async def test_a_token_ends_with_its_password(gated: Gated) -> None:
    request = kv_pb2.RangeRequest(selector=common_pb2.Selector(key=b"/a/1"))
    old = gated.metadata("ann")

    async def get(metadata: object) -> None:
        await gated.raw(metadata, "coordinator.v1.KV/Range", request, kv_pb2.RangeResponse)

    await get(old)
    await get([("authorization", f"Bearer {old[0][1]}")])
    await gated.change(ChangePassword("ann", "new"))
    expired = [("token", tokens.issue(gated.node.state.accounts, "ann", -1))]
    new = gated.metadata("ann")
    await get(new)
    for invalid in (old, expired, [("token", new[0][1][:-4] + "AAAA")], [("token", "x")]):
        with pytest.raises(grpc.aio.AioRpcError) as error:
            await get(invalid)
        assert code_of(error) is UNKNOWN
    await gated.change(DisableAuth(), EnableAuth(b"another"))
    with pytest.raises(grpc.aio.AioRpcError):
        await get(new)


async def test_logging_in_with_an_old_token(gated: Gated) -> None:
    await gated.change(ChangePassword("root", await gated.access.logins.hash("secret")))
    old = [("token", tokens.issue(gated.node.state.accounts, "root", -1))]
    login = auth_pb2.LoginRequest(user="root", password="secret")
    answer = await gated.raw(old, "coordinator.v1.Auth/Login", login, auth_pb2.LoginResponse)
    assert answer.token
    authenticate = etcd_auth.AuthenticateRequest(name="root", password="secret")
    method = "etcdserverpb.Auth/Authenticate"
    assert (await gated.raw(old, method, authenticate, etcd_auth.AuthenticateResponse)).token


async def test_etcd_tells_everybody_whether_authentication_is_on(gated: Gated) -> None:
    method, request = "etcdserverpb.Auth/AuthStatus", etcd_auth.AuthStatusRequest()
    valid = tokens.issue(gated.node.state.accounts, "ann", 60_000)
    for metadata in [], [("token", valid)]:
        assert (await gated.raw(metadata, method, request, etcd_auth.AuthStatusResponse)).enabled
    with pytest.raises(grpc.RpcError, match="invalid auth token"):
        await gated.raw([("token", "wrong")], method, request, etcd_auth.AuthStatusResponse)


async def test_a_watch_ends_with_the_right_to_read(gated: Gated) -> None:
    stream = gated.stream("ann", "coordinator.v1.Watch/Watch", watch_pb2.WatchResponse)
    for watch_id, key in ((1, b"/a/"), (2, b"/b/"), (3, b"/")):
        selector = common_pb2.Selector(key=key, prefix=True)
        create = watch_pb2.WatchCreate(watch_id=watch_id, selector=selector, local=True)
        await stream.write(watch_pb2.WatchRequest(create=create))
    reason = watch_pb2.WatchCanceled.REASON_PERMISSION_DENIED
    first = {response.watch_id: response for response in [await stream.read() for _ in range(3)]}
    assert first[1].HasField("created")
    assert first[2].canceled.reason == first[3].canceled.reason == reason
    await gated.apply(Write(Put(b"/a/1", b"1"), author="ann"))
    (batch,) = (await stream.read()).events.batches
    assert batch.author == "ann" and batch.events[0].kv.key == b"/a/1"
    # An idle watch ends, too.
    await gated.change(RevokeRole("ann", "ann"))
    response = await stream.read()
    assert (response.watch_id, response.canceled.reason) == (1, reason)
    stream.cancel()


async def test_a_watch_of_etcds_clients(gated: Gated) -> None:
    stream = gated.stream("ann", "etcdserverpb.Watch/Watch", etcd_watch.WatchResponse)
    for key in (b"/b/", b"/a/"):
        create = etcd_watch.WatchCreateRequest(key=key, range_end=key[:-1] + b"0")
        await stream.write(etcd_watch.WatchRequest(create_request=create))
    refused, created = [await stream.read() for _ in range(2)]
    assert refused.canceled and "permission denied" in refused.cancel_reason
    assert created.created and not created.canceled
    await gated.change(RevokeRole("ann", "ann"))
    ended = await stream.read()
    assert ended.canceled and "permission denied" in ended.cancel_reason
    stream.cancel()


@pytest.mark.ci
async def test_services_that_a_user_may_not_see(gated: Gated) -> None:
    definition = b'{"address":"10.0.0.1","port":80}'
    for service in (b"web", b"db"):
        await gated.put(b"/services/%s/instances/1" % service, definition)

    async def names(user: str) -> list[str]:
        listed = await gated.call(
            user, "coordinator.v1.Registry/List", registry_pb2.RegistryListRequest()
        )
        return [service.name for service in listed.services]

    assert await names("root") == ["db", "web"]
    assert await names("ann") == ["web"]
    assert await names("bob") == []
    with pytest.raises(grpc.aio.AioRpcError, match="--discover db"):
        await gated.call(
            "ann", "coordinator.v1.Registry/List", registry_pb2.RegistryListRequest(service="db")
        )
    watches = {}
    for service in ("web", "db", ""):
        stream = gated.stream(
            "ann", "coordinator.v1.Registry/Watch", registry_pb2.RegistryWatchResponse
        )
        await stream.write(registry_pb2.RegistryWatchRequest(service=service))
        watches[service] = stream
    assert len((await watches["web"].read()).changes) == 1
    await gated.change(RevokeRole("ann", "ann"))
    for stream in watches.values():
        with pytest.raises(grpc.aio.AioRpcError) as error:
            await stream.read()
        assert code_of(error) is DENIED


async def test_a_watch_of_what_the_user_may_read(gated: Gated) -> None:
    for key in (b"/0", b"/a/1", b"/b/1", b"/services/web/x", b"/z"):
        await gated.put(key)
    stream = gated.stream("ann", "coordinator.v1.Watch/Watch", watch_pb2.WatchResponse)
    changed = watch_pb2.WatchCanceled.REASON_RIGHTS_CHANGED

    async def create(prefix: bytes, **fields: Any) -> Any:
        selector = common_pb2.Selector(key=prefix, prefix=True)
        wanted = watch_pb2.WatchCreate(selector=selector, readable_only=True, **fields)
        await stream.write(watch_pb2.WatchRequest(create=wanted))
        return await stream.read()

    refused = (await create(b"/b/", with_snapshot=True)).canceled
    assert refused.message.endswith("`coordctl role grant ROLE read /b/ --prefix` gives it")
    assert (await create(b"/", start_revision=2)).canceled.reason == changed
    assert (await create(b"/", with_snapshot=True)).created.partial
    parts = [(await stream.read()).snapshot for _ in range(2)]
    assert [([kv.key for kv in part.kvs], part.last) for part in parts] == [
        ([b"/a/1"], False),
        ([b"/services/web/x"], True),
    ]
    puts = tuple(Put(key, b"") for key in (b"/0", b"/a/", b"/a0", b"/services/web/y", b"/z"))
    await gated.apply(Write(Txn((), puts), author=SYSTEM))
    (batch,) = (await stream.read()).events.batches
    assert [event.kv.key for event in batch.events] == [b"/a/", b"/services/web/y"]
    await gated.change(GrantRole("ann", "bob"))
    assert (await stream.read()).canceled.reason == changed
    stream.cancel()
