"""Tests what the audit log reports about calls of clients, whatever the interface."""

import asyncio
from typing import Any

import grpc
import pytest

from coordinator.access.changes import describe_command
from coordinator.audit.entries import CHANGE, DENIED, LOGIN, Event
from coordinator.audit.files import Query
from coordinator.errors import RequestError
from coordinator.gateways.etcd.pb import auth_pb2 as etcd_auth
from coordinator.gateways.etcd.pb import kv_pb2 as etcd_kv
from coordinator.gateways.etcd.pb import lease_pb2
from coordinator.gateways.etcd.pb import watch_pb2 as etcd_watch
from coordinator.state import sessions
from coordinator.state.commands import (
    AccountChange,
    ChangeAccounts,
    Put,
    RevokeRole,
    SessionOpen,
    Write,
)
from coordinator.state.model import SYSTEM, Access, ApiToken, Permission
from coordinator.state.sign_on.config import Config
from coordinator_client.pb import (
    auth_pb2,
    cluster_pb2,
    common_pb2,
    kv_pb2,
    pipeline_pb2,
    registry_pb2,
    session_pb2,
    watch_pb2,
)
from tests.unit.access.conftest import Gated

HERE = "127.0.0.1"
ONE = common_pb2.Selector(key=b"/b/1")
REFUSED = "PERMISSION_DENIED"


def denied(action: str, key: bytes | None = None, end: bytes | None = None) -> Event:
    return Event(
        kind=DENIED, user="ann", client=HERE, action=action, key=key, end=end, result=REFUSED
    )


def changed(action: str, result: str = "OK", **details: str) -> Event:
    details_found = tuple(details.items())
    return Event(
        kind=CHANGE, user="root", client=HERE, action=action, details=details_found, result=result
    )


@pytest.mark.parametrize(
    ("method", "request_", "event"),
    [
        (
            "coordinator.v1.KV/Range",
            kv_pb2.RangeRequest(selector=ONE),
            denied("read", b"/b/1"),
        ),
        ("coordinator.v1.KV/Put", kv_pb2.PutRequest(key=b"/b/1"), denied("write", b"/b/1")),
        (
            "coordinator.v1.KV/Range",
            kv_pb2.RangeRequest(selector=common_pb2.Selector(key=b"/b/", prefix=True)),
            denied("read", b"/b/", b"/b0"),
        ),
        (
            "coordinator.v1.KV/Range",
            kv_pb2.RangeRequest(selector=common_pb2.Selector(prefix=True)),
            denied("read", b"", b""),
        ),
        ("coordinator.v1.KV/Compact", kv_pb2.CompactRequest(revision=1), denied("administer")),
        ("coordinator.v1.Auth/ListUsers", auth_pb2.ListUsersRequest(), denied("administer")),
        ("etcdserverpb.KV/Range", etcd_kv.RangeRequest(key=b"/b/1"), denied("read", b"/b/1")),
        ("etcdserverpb.KV/Put", etcd_kv.PutRequest(key=b"/b/1"), denied("write", b"/b/1")),
    ],
)
async def test_a_denial(gated: Gated, method: str, request_: Any, event: Event) -> None:
    """The audit entry names the user, the missing right and the address, even for calls on the fast path."""
    with pytest.raises(grpc.aio.AioRpcError):
        await gated.call("ann", method, request_)
    assert await gated.audited() == [event]


async def test_denials_on_streams(gated: Gated) -> None:
    selector = common_pb2.Selector(key=b"/b/1")
    stream = gated.stream("ann", "coordinator.v1.Watch/Watch", watch_pb2.WatchResponse)
    create = watch_pb2.WatchCreate(watch_id=1, selector=selector, local=True)
    await stream.write(watch_pb2.WatchRequest(create=create))
    assert (await stream.read()).HasField("canceled")
    stream.cancel()
    stream = gated.stream("ann", "etcdserverpb.Watch/Watch", etcd_watch.WatchResponse)
    request = etcd_watch.WatchCreateRequest(key=b"/b/2")
    await stream.write(etcd_watch.WatchRequest(create_request=request))
    assert (await stream.read()).canceled
    stream.cancel()
    stream = gated.stream("ann", "coordinator.v1.Pipeline/Run", pipeline_pb2.PipelineResponse)
    call = pipeline_pb2.PipelineCall(id=1, put=kv_pb2.PutRequest(key=b"/b/3"))
    await stream.write(pipeline_pb2.PipelineRequest(calls=[call]))
    assert (await stream.read()).results[0].error.reason == REFUSED
    stream.cancel()
    stream = gated.stream(
        "ann", "coordinator.v1.Registry/Watch", registry_pb2.RegistryWatchResponse
    )
    await stream.write(registry_pb2.RegistryWatchRequest(service="db"))
    with pytest.raises(grpc.aio.AioRpcError):
        await stream.read()
    assert await gated.audited() == [
        denied("read", b"/b/1"),
        denied("read", b"/b/2"),
        denied("write", b"/b/3"),
        denied("read", b"/services/db/", b"/services/db0"),
    ]


async def test_the_session_of_another_user(gated: Gated) -> None:
    """Whether a write may use a session is decided only when the write is applied."""
    await gated.apply(SessionOpen(7, 60_000, None, (), "bob"))
    attached = kv_pb2.PutRequest(key=b"/a/1", session=7)
    numbered = kv_pb2.PutRequest(key=b"/a/1", request=common_pb2.RequestId(session=7, sequence=1))
    for method, request in (
        ("coordinator.v1.KV/Put", attached),
        ("coordinator.v1.KV/Put", numbered),
        ("coordinator.v1.Session/Close", session_pb2.SessionCloseRequest(id=7)),
        ("etcdserverpb.KV/Put", etcd_kv.PutRequest(key=b"/a/1", lease=7)),
        ("etcdserverpb.Lease/LeaseRevoke", lease_pb2.LeaseRevokeRequest(ID=7)),
    ):
        with pytest.raises(grpc.aio.AioRpcError) as error:
            await gated.call("ann", method, request)
        assert error.value.code() is grpc.StatusCode.PERMISSION_DENIED
    stream = gated.stream("ann", "coordinator.v1.Pipeline/Run", pipeline_pb2.PipelineResponse)
    calls = [pipeline_pb2.PipelineCall(id=1, put=attached)]
    await stream.write(pipeline_pb2.PipelineRequest(calls=calls))
    assert (await stream.read()).results[0].error.reason == REFUSED
    stream.cancel()
    page = await gated.audit.search(Query(user="ann"))
    details = (("session", "7"),)
    event = Event(
        kind=DENIED, user="ann", client=HERE, action="use session", details=details, result=REFUSED
    )
    assert [entry.event for entry in page.entries] == [event] * 2
    assert sum(entry.count for entry in page.entries) == 6


async def test_a_right_that_is_revoked_before_a_write_is_applied(gated: Gated) -> None:
    """The write was proposed with the right, and is refused when it is applied."""
    revoking = ChangeAccounts(RevokeRole("ann", "ann"), author=SYSTEM)
    deadline = asyncio.get_running_loop().time() + 5
    revoked = gated.node.offer(revoking, deadline)
    write = gated.access.node_of("ann").offer(Write(Put(b"/a/1", b"")), deadline)
    await revoked
    with pytest.raises(RequestError) as error:
        await write
    assert error.value.refused is not None
    error.value.refused("ipv4:127.0.0.1:5")
    assert await gated.audited(user="ann") == [denied("write", b"/a/1")]


async def test_callers_without_a_user(gated: Gated) -> None:
    request = kv_pb2.RangeRequest(selector=ONE)
    for metadata in ([], [("token", "x")]):
        with pytest.raises(grpc.aio.AioRpcError):
            await gated.raw(metadata, "coordinator.v1.KV/Range", request, kv_pb2.RangeResponse)
    found = await gated.audited()
    assert [(event.client, event.result) for event in found] == [
        (HERE, "LOGIN_REQUIRED"),
        (HERE, "INVALID_TOKEN"),
    ]


async def test_log_ins(gated: Gated) -> None:
    add = auth_pb2.AddUserRequest(name="eva", password="right")
    await gated.call("root", "coordinator.v1.Auth/AddUser", add)
    for password in ("right", "wrong"):
        request = auth_pb2.LoginRequest(user="eva", password=password)
        etcd_request = etcd_auth.AuthenticateRequest(name="eva", password=password)
        for method, message in (
            ("coordinator.v1.Auth/Login", request),
            ("etcdserverpb.Auth/Authenticate", etcd_request),
        ):
            try:
                await gated.call("", method, message)
            except grpc.aio.AioRpcError:
                assert password == "wrong"
    page = await gated.audit.search(Query(user="eva"))
    counted = [(entry.event, entry.count) for entry in page.entries]
    right, wrong = (
        Event(kind=LOGIN, user="eva", client=HERE, result=result)
        for result in ("OK", "LOGIN_FAILED")
    )
    assert counted == [(changed("add user", user="eva"), 1), *((e, 1) for e in (right, wrong) * 2)]


async def test_the_name_of_an_unknown_user_is_left_out(gated: Gated) -> None:
    with pytest.raises(grpc.aio.AioRpcError):
        await gated.call("", "coordinator.v1.Auth/Login", auth_pb2.LoginRequest(user="a-token"))
    page = await gated.audit.search(Query())
    assert page.entries[-1].event == Event(kind=LOGIN, client=HERE, result="LOGIN_FAILED")


async def test_administrative_calls(gated: Gated) -> None:
    grant = auth_pb2.GrantPermissionRequest(
        role="eve", permission=auth_pb2.Permission(selector=ONE, access="ACCESS_READ")
    )
    for method, request in (
        ("coordinator.v1.Auth/GrantPermission", grant),
        ("coordinator.v1.Auth/DeleteUser", auth_pb2.DeleteUserRequest(name="nobody")),
        ("etcdserverpb.Auth/UserAdd", etcd_auth.AuthUserAddRequest(name="x", password="secret")),
        ("coordinator.v1.KV/Compact", kv_pb2.CompactRequest(revision=1)),
        ("coordinator.v1.Cluster/MemberRemove", cluster_pb2.MemberRemoveRequest(id=77)),
        ("coordinator.v1.Auth/Disable", auth_pb2.AuthDisableRequest()),
    ):
        try:
            await gated.call("root", method, request)
        except grpc.aio.AioRpcError as error:
            assert error.code() is not grpc.StatusCode.INTERNAL, error
    granted, *others = await gated.audited()
    assert (granted.action, granted.key, granted.end) == ("grant permission", b"/b/1", None)
    assert granted.details == (("role", "eve"), ("access", "read"))
    assert [(event.user, event.client) for event in others] == [("root", HERE)] * 5
    assert [(event.action, event.details, event.result) for event in others[:2]] == [
        ("delete user", (), "USER_NOT_FOUND"),
        ("add user", (("user", "x"),), "OK"),
    ]
    assert [event.action for event in others[2:]] == [
        "compact",
        "remove member",
        "disable authentication",
    ]
    assert others[3].result != "OK"


@pytest.mark.parametrize("change", AccountChange.__args__)
def test_secrets_are_left_out(change: Any) -> None:
    """Each change of accounts has a description, in which no password, hash or secret occurs."""
    values = {"password_hash": "SECRET", "secret": b"SECRET", "client_secret": "SECRET"}
    values["config"] = Config()
    fields = {name: values.get(name, "x") for name in change.__struct_fields__}
    if "permission" in fields:
        fields["permission"] = Permission(b"x", None, Access.READ)
    if "token" in fields:
        fields["token"] = ApiToken("x", b"SECRET")
    if "key" in fields:
        fields |= {"key": b"x", "end": None}
    event = describe_command(ChangeAccounts(change(**fields)))
    assert event is not None and event.action
    assert "SECRET" not in repr(event)


async def test_the_search_is_for_root(gated: Gated) -> None:
    with pytest.raises(grpc.aio.AioRpcError):
        await gated.call("ann", "coordinator.v1.KV/Put", kv_pb2.PutRequest(key=b"/b/1\x1b[2J"))
    request = auth_pb2.AuditRequest(user="ann", prefix=b"/b/")
    with pytest.raises(grpc.aio.AioRpcError) as error:
        await gated.call("ann", "coordinator.v1.Auth/Audit", request)
    assert error.value.code() is grpc.StatusCode.PERMISSION_DENIED
    found = await gated.call("root", "coordinator.v1.Auth/Audit", request)
    (entry,) = found.entries
    assert (entry.event, entry.user, entry.client, entry.action) == ("denied", "ann", HERE, "write")
    assert (entry.selector.key, entry.selector.range_end) == (b"/b/1\x1b[2J", b"")
    assert (entry.result, entry.count, found.next_position) == (REFUSED, 1, "")


async def test_only_its_owner_learns_that_a_session_keeps_too_many_results(gated, monkeypatch):
    monkeypatch.setattr(sessions, "RESULTS_MAX", 1)
    await gated.apply(SessionOpen(7, 60_000, None, (), "bob"))

    def put(user: str, key: bytes, sequence: int):
        request = kv_pb2.PutRequest(key=key, request={"session": 7, "sequence": sequence})
        return gated.call(user, "coordinator.v1.KV/Put", request)

    await put("bob", b"/b/1", 1)
    with pytest.raises(grpc.aio.AioRpcError, match="RESOURCE_EXHAUSTED"):
        await put("bob", b"/b/1", 2)
    with pytest.raises(grpc.aio.AioRpcError, match="PERMISSION_DENIED"):
        await put("ann", b"/a/1", 2)
    assert [each.action for each in await gated.audited(user="ann")] == ["use session"]
