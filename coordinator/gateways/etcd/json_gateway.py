"""etcd's JSON gateway: clients call the gRPC methods by posting JSON to HTTP paths."""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from http import HTTPStatus

from aiohttp import web

from coordinator.access.stale_refusals import retryable_if_stale
from coordinator.errors import RequestError, Status
from coordinator.gateways.etcd import errors
from coordinator.gateways.etcd.json_calls import (
    JsonCall,
    JsonStream,
    failure,
    read_message,
    to_json,
)
from coordinator.gateways.etcd.maintenance import alarm_name, etcd_alarms
from coordinator.gateways.etcd.versions import CLUSTER_VERSION, ETCD_VERSION
from coordinator.net.http.listener import Route, Stopping
from coordinator.net.progress import inflow_of, stall_timeout
from coordinator.net.rpc import Bidi, Call, Service, Unary
from coordinator.node.interface import Node
from coordinator.plugins.interface import ANONYMOUS_SIZE_BYTES_MAX, Site
from coordinator.settings.core import KIB
from coordinator.thresholds import STALE_ELECTIONS
from coordinator.work.steps import before_parsing

UNENCRYPTED = RequestError(
    Status.PERMISSION_DENIED,
    "UNENCRYPTED",
    "connections are encrypted here: use https and the address for clients",
)
PREFIXES = ("/v3", "/v3beta")

PATHS: dict[str, dict[str, tuple[str, ...]]] = {
    "etcdserverpb.KV": {
        "Range": ("kv/range",),
        "RangeStream": (),  # Only over gRPC, as in etcd.
        "Put": ("kv/put",),
        "DeleteRange": ("kv/deleterange",),
        "Txn": ("kv/txn",),
        "Compact": ("kv/compaction",),
    },
    "etcdserverpb.Watch": {"Watch": ("watch",)},
    "etcdserverpb.Lease": {
        "LeaseGrant": ("lease/grant",),
        "LeaseRevoke": ("lease/revoke", "kv/lease/revoke"),
        "LeaseKeepAlive": ("lease/keepalive",),
        "LeaseTimeToLive": ("lease/timetolive", "kv/lease/timetolive"),
        "LeaseLeases": ("lease/leases", "kv/lease/leases"),
    },
    "etcdserverpb.Cluster": {
        "MemberAdd": ("cluster/member/add",),
        "MemberRemove": ("cluster/member/remove",),
        "MemberUpdate": ("cluster/member/update",),
        "MemberList": ("cluster/member/list",),
        "MemberPromote": ("cluster/member/promote",),
    },
    "etcdserverpb.Maintenance": {
        "Alarm": ("maintenance/alarm",),
        "Status": ("maintenance/status",),
        "Defragment": ("maintenance/defragment",),
        "Hash": ("maintenance/hash",),
        "HashKV": ("maintenance/hashkv",),
        "Snapshot": ("maintenance/snapshot",),
        "MoveLeader": ("maintenance/transfer-leadership",),
        "Downgrade": ("maintenance/downgrade",),
    },
    "etcdserverpb.Auth": {
        "AuthEnable": ("auth/enable",),
        "AuthDisable": ("auth/disable",),
        "AuthStatus": ("auth/status",),
        "Authenticate": ("auth/authenticate",),
        "UserAdd": ("auth/user/add",),
        "UserGet": ("auth/user/get",),
        "UserList": ("auth/user/list",),
        "UserDelete": ("auth/user/delete",),
        "UserChangePassword": ("auth/user/changepw",),
        "UserGrantRole": ("auth/user/grant",),
        "UserRevokeRole": ("auth/user/revoke",),
        "RoleAdd": ("auth/role/add",),
        "RoleGet": ("auth/role/get",),
        "RoleList": ("auth/role/list",),
        "RoleDelete": ("auth/role/delete",),
        "RoleGrantPermission": ("auth/role/grant",),
        "RoleRevokePermission": ("auth/role/revoke",),
    },
    "v3lockpb.Lock": {"Lock": ("lock/lock",), "Unlock": ("lock/unlock",)},
    "v3electionpb.Election": {
        "Campaign": ("election/campaign",),
        "Proclaim": ("election/proclaim",),
        "Leader": ("election/leader",),
        "Observe": ("election/observe",),
        "Resign": ("election/resign",),
    },
}
"""The URL paths of each gRPC method, by service. Each path is served below each of the PREFIXES."""

LARGE_REPLY_BYTES = 128 * KIB
"""Replies of at least this size are converted to JSON on another thread, so that they delay the event loop less."""

FROM_WEB_PAGE = RequestError(
    Status.PERMISSION_DENIED, "WEB_PAGE", "pages in a browser may not use this API"
)


class JsonGateway:
    """Serves the methods of etcd's services over HTTP."""

    def __init__(
        self,
        node: Node,
        services: Sequence[Service],
        require_user: Callable[[Call], None],
        *,
        encrypted_only: bool = False,
        waiting: Callable[[], str] = str,
    ) -> None:
        """`require_user` refuses callers that must log in first. `waiting` returns why the node is not ready yet.

        If `encrypted_only` is set, calls without TLS are refused, as they would bypass the check of client
        certificates.
        """
        self._waiting = waiting
        self._require_user = require_user
        self._node = node
        self._services = services
        self._encrypted_only = encrypted_only

    def register(self, site: Site) -> None:
        """Registers all routes. They need no HTTP login, because the gRPC services authenticate each call."""
        for service in self._services:
            paths = PATHS[service.name]
            for method in service.methods:
                answer = (
                    self._unary(method) if isinstance(method, Unary) else self._stream(method, site)
                )
                if self._encrypted_only:
                    answer = _with_tls_only(answer)
                answer = _without_web_pages(answer)
                for path in paths[method.name]:
                    for prefix in PREFIXES:
                        site.open_route("POST", f"{prefix}/{path}", answer)
        for prefix in PREFIXES:
            site.open_route("*", prefix + "/{path:.*}", _not_found)
        site.open_route("*", "/v2/{path:.*}", _without_v2)
        site.open_route("GET", "/version", self._version)
        site.open_route("GET", "/health", self._health)

    def _unary(self, method: Unary) -> Route:
        # `txn_ops_max` applies three times: to the comparisons, and to the operations of each of the two branches.
        operations_max = 3 * self._node.limits.txn_ops_max if method.name == "Txn" else 0

        async def answer(request: web.Request) -> web.StreamResponse:
            try:
                call, body = JsonCall(request), await self._body_of(request)
                self._admit(call, len(body))
                await before_parsing(call.peer, body)
                message = read_message(body, method.request, operations_max)
                response = await method.call(call, message)
            except web.HTTPRequestEntityTooLarge:
                return failure(errors.request_too_large())
            except RequestError as error:
                return failure(error)

            def converted() -> web.Response:
                return web.json_response(to_json(response, method.response))

            large = response.ByteSize() >= LARGE_REPLY_BYTES
            return await asyncio.to_thread(converted) if large else converted()

        return answer

    def _admit(self, call: Call, size_bytes: int) -> None:
        """Raises RequestError if the caller is not logged in and the message exceeds the limit for such callers."""
        if size_bytes > ANONYMOUS_SIZE_BYTES_MAX:
            try:
                self._require_user(call)
            except RequestError as error:
                raise errors.translate(retryable_if_stale(error, self._node.freshness)) from None

    async def _body_of(self, request: web.Request) -> bytes:
        """Returns the body of a request. Raises HTTPRequestTimeout if the client stops sending it.

        Without a login, bytes beyond the limit for such callers are no progress. Otherwise, anybody could keep
        megabytes in memory for ever, with one byte now and then.
        """
        body = request.content
        if body.is_eof():  # Most bodies arrive with their headers, and need no timer.
            return await request.read()
        admitted: bool | None = None
        flows = inflow_of(lambda: body.total_bytes)

        def moved() -> bool:
            nonlocal admitted
            if admitted is None and body.total_bytes > ANONYMOUS_SIZE_BYTES_MAX:
                try:
                    self._require_user(JsonCall(request))
                    admitted = True
                except RequestError:
                    admitted = False
            return admitted is not False and flows()

        try:
            async with stall_timeout(self._node.timing.http_request_ms / 1000, moved):
                return await request.read()
        except TimeoutError:
            raise web.HTTPRequestTimeout from None

    def _stream(self, method: Bidi, site: Site) -> Route:
        size_max = self._node.limits.request_size_bytes_max * 2

        async def answer(request: web.Request) -> web.StreamResponse:
            admit = partial(self._admit, JsonCall(request))
            stream = JsonStream(request, (method.request, method.response), size_max, admit)
            try:
                with site.until_stopped():
                    await method.call(stream)
            except Stopping:
                return await stream.finish(errors.stopped())
            except RequestError as error:
                return await stream.finish(error)
            except BaseExceptionGroup as group:
                return await stream.finish(_only_request_error(group))
            return await stream.finish(None)

        return answer

    async def _version(self, request: web.Request) -> web.Response:
        return web.json_response({"etcdserver": ETCD_VERSION, "etcdcluster": CLUSTER_VERSION})

    async def _health(self, request: web.Request) -> web.Response:
        """Returns whether this member can serve requests.

        `?exclude=NOSPACE` ignores alarms of that name, and may be repeated. With `?serializable=true`, it is enough
        that this member can serve serializable reads, which need no leader.
        """
        excluded = frozenset(request.query.getall("exclude", ()))
        reason = await self._failure(excluded, local=request.query.get("serializable") == "true")
        body = {"health": "false" if reason else "true", "reason": reason}
        return web.json_response(body, status=503 if reason else 200)

    async def _failure(self, excluded: frozenset[str], *, local: bool) -> str:
        """Returns why this member can't serve requests, or an empty string if it can."""
        node = self._node
        alarms = [
            f"ALARM {name}: {alarm.message}"
            for alarm in etcd_alarms(node)
            if (name := alarm_name(alarm)) not in excluded
        ]
        if alarms:
            return "; ".join(alarms)
        if not local and node.consensus_status.leader is None:
            return "RAFT NO LEADER"
        if not local and (waiting := self._waiting()):
            return f"NOT READY: {waiting}"
        # Try a read, because a member that was just cut off still believes that there is a leader.
        timeout_s = STALE_ELECTIONS * node.timing.election_timeout_ms_max / 1000
        deadline = asyncio.get_running_loop().time() + timeout_s
        try:
            await node.read(local=local, min_revision=0, deadline=deadline)
        except RequestError as error:
            return f"RANGE ERROR: {error.message}"
        return ""


async def _not_found(request: web.Request) -> web.Response:
    """Replies to unknown paths, and to other HTTP methods than POST, with plain text."""
    known = any(request.path == f"{prefix}/{path}" for prefix in PREFIXES for path in _ALL_PATHS)
    error = HTTPStatus.METHOD_NOT_ALLOWED if known else HTTPStatus.NOT_FOUND
    headers = {"Allow": "POST"} if known else {}
    return web.Response(text=f"{error.phrase}\n", status=error, headers=headers)


async def _without_v2(request: web.Request) -> web.Response:
    """Replies as etcd does without its v2 API. To a client of that API, a 404 with JSON means that a key is missing."""
    return web.Response(text="404 page not found\n", status=HTTPStatus.NOT_FOUND)


_ALL_PATHS = frozenset(
    path for methods in PATHS.values() for paths in methods.values() for path in paths
)


def _with_tls_only(answer: Route) -> Route:
    """Returns a route that refuses requests without TLS."""

    async def handle(request: web.Request) -> web.StreamResponse:
        return await answer(request) if request.secure else failure(UNENCRYPTED)

    return handle


def _without_web_pages(answer: Route) -> Route:
    """Returns a route that refuses requests from web pages, including pages with this node's own origin.

    Any web page can post to ports of the user's machine, including those on loopback. Browsers then send the header
    Origin; other programs don't.
    """

    async def handle(request: web.Request) -> web.StreamResponse:
        if "Origin" in request.headers:
            return failure(FROM_WEB_PAGE)
        return await answer(request)

    return handle


def _only_request_error(group: BaseExceptionGroup[BaseException]) -> RequestError:
    """Returns the RequestError in an exception group; re-raises the group if its first error is not one."""
    inner: BaseException = group
    while isinstance(inner, BaseExceptionGroup):
        inner = inner.exceptions[0]
    if not isinstance(inner, RequestError):
        raise group
    return inner
