"""A request as the native API sees it, and the member as the user of that request may use it."""

from __future__ import annotations

import asyncio
import hashlib
import hmac
import secrets
from collections.abc import Mapping
from typing import Any

from aiohttp import BasicAuth, hdrs, web
from google.protobuf.message import Message

from coordinator.access.gate import Gate
from coordinator.access.user_node import UserNode
from coordinator.api.services import services_of
from coordinator.errors import RequestError
from coordinator.gateways.rest.streams import Streams
from coordinator.rpc import Unary, invalid

REMEMBERED_MAX = 1_000
"""Clients that send their password with each request, for which a token is kept."""


class UserApi:
    """The member as one user may use it."""

    def __init__(self, gate: Gate, node: UserNode) -> None:
        self.node = node
        self.catalog = gate.catalog_of(node)
        self.logins = gate.logins
        self._methods = {
            f"{service.name.rpartition('.')[2]}.{method.name}": method
            for service in services_of(gate, node)
            for method in service.methods
            if isinstance(method, Unary)
        }

    async def invoke(self, call: HttpCall, method: str, request: Message) -> Any:
        """Returns the reply of a method of the native API, such as `KV.Txn`. Raises RequestError."""
        found = self._methods[method]
        reply = await found.call(call, request)
        if isinstance(reply, Message):
            return reply
        return found.response.FromString(reply.SerializeToString())


class HttpCall:
    """One request; implements `rpc.Call`."""

    def __init__(self, request: web.Request, streams: Streams, token: str = "") -> None:
        """`token`: that of the user."""
        self.request = request
        self.streams = streams
        self.metadata: Mapping[str, str] = {"token": token} if token else {}
        self.api: UserApi

    @property
    def peer(self) -> str:
        """The client's address."""
        return self.request.remote or ""

    @property
    def peer_certificate(self) -> Mapping[str, Any] | None:
        """The client's certificate, as from `ssl.SSLSocket.getpeercert`; None: it sent none."""
        return self.request.get_extra_info("peercert") or None

    @property
    def deadline(self) -> float | None:
        """None: HTTP has no deadlines."""
        return None

    @property
    def node(self) -> UserNode:
        """The node as the user may use it."""
        return self.api.node

    def deadline_s(self) -> float:
        """Returns the time of the event loop at which the work must be done."""
        timeout_s = self.node.timing.request_timeout_ms_default / 1000
        return asyncio.get_running_loop().time() + timeout_s

    async def read(self, *, local: bool = False) -> None:
        """Returns when the state can be read, linearizably unless `local`. Raises RequestError."""
        await self.node.read(local=local, min_revision=0, deadline=self.deadline_s())

    async def invoke(self, method: str, request: Message) -> Any:
        """Returns the reply of a method of the native API. Raises RequestError."""
        return await self.api.invoke(self, method, request)


class Callers:
    """Finds the user of each request, by a token, a password or a certificate."""

    def __init__(self, gate: Gate, streams: Streams) -> None:
        self._streams = streams
        self._users = gate.per_user(lambda node: UserApi(gate, node))
        # By a hash of the password, with a key that only this process has.
        self._key = secrets.token_bytes(32)
        self._tokens: dict[bytes, str] = {}

    async def call_of(self, request: web.Request, *, public: bool) -> HttpCall:
        """Returns the call of a request. `public`: without looking for its user. Raises RequestError."""
        # Clients of OpenFeature may send the token as an API key.
        header = request.headers.get(hdrs.AUTHORIZATION, "") or request.headers.get("X-API-Key", "")
        scheme, _, credentials = header.partition(" ")
        if public or not header:
            call = HttpCall(request, self._streams)
        elif scheme.lower() == "basic":
            return await self._log_in(request, header)
        else:
            # The token alone is accepted, too, as by etcd's API.
            token = credentials.strip() if scheme.lower() == "bearer" else header
            call = HttpCall(request, self._streams, token)
        call.api = self._users.anonymous if public else self._users.of(call)
        return call

    async def _log_in(self, request: web.Request, header: str) -> HttpCall:
        """Returns the call of a client that sends its password."""
        known = hmac.digest(self._key, header.encode(errors="surrogateescape"), hashlib.sha256)
        if (token := self._tokens.get(known)) is not None:
            call = HttpCall(request, self._streams, token)
            try:
                call.api = self._users.of(call)
                return call
            except RequestError:
                # It has expired, or the password was changed.
                self._tokens.pop(known, None)
        call = HttpCall(request, self._streams)
        call.api = self._users.anonymous
        if call.node.state.accounts.enabled:
            try:
                given = BasicAuth.decode(header, encoding="utf-8")
            except ValueError:
                raise invalid("Authorization", "has no user and password in base64") from None
            token = await call.api.logins.login_after_read(
                given.login, given.password, call.deadline_s()
            )
            if len(self._tokens) >= REMEMBERED_MAX:
                self._tokens.clear()
            self._tokens[known] = token
            call = HttpCall(request, self._streams, token)
        call.api = self._users.of(call)
        return call
