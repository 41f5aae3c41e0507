"""The endpoints `agent/…` that control the agent itself."""

import asyncio
import contextlib
from collections.abc import Callable

import msgspec
import structlog
from aiohttp import web

from coordinator.agent.addresses import with_port
from coordinator.agent.host import AgentHost
from coordinator.agent.relay import is_sendable, token_of
from coordinator.agent.rights import Rights
from coordinator.errors import ConfigError
from coordinator.gateways.consul.calls import reply
from coordinator.gateways.consul.documents import Document, decode
from coordinator.gateways.consul.errors import ConsulError
from coordinator.gateways.consul.services.host_protocol import LOG
from coordinator_common.printing import visible

LEVELS = {
    "trace": "debug",
    "debug": "debug",
    "info": "info",
    "warn": "warning",
    "warning": "warning",
    "err": "error",
    "error": "error",
}
"""Maps Consul's log levels to ours, in order of rising severity."""
LINES_MAX = 512
"""The maximum number of log lines queued for a slow reader of `agent/monitor`. Further lines are dropped."""
TOKEN_LENGTH_MAX = 4_096
_OLD_KINDS = {
    "acl_token": "default",
    "acl_agent_token": "agent",
    "acl_agent_master_token": "agent_recovery",
    "agent_master": "agent_recovery",
    "dns_token": "dns",
}
_UNUSED_KINDS = ("replication", "acl_replication_token")


class NewToken(Document):
    token: str = ""


class Monitors:
    """A processor of structlog that copies the log to the callers of `agent/monitor`."""

    def __init__(self) -> None:
        self.queues: dict[asyncio.Queue[bytes], int] = {}

    def __call__(
        self, logger: object, method: str, event: structlog.typing.EventDict
    ) -> structlog.typing.EventDict:
        fields = dict(event)
        level = fields.pop("level", "error")
        start = f"{fields.pop('timestamp', '')} [{level.upper()}] agent: {fields.pop('event')}"
        for queue, least in self.queues.items():
            if _rank(level) >= least and not queue.full():
                line = " ".join([start, *(f"{name}={value}" for name, value in fields.items())])
                queue.put_nowait(f"{visible(line)}\n".encode(errors="replace"))
        return event


def _rank(level: str) -> int:
    return list(LEVELS.values()).index(LEVELS.get(level, "error"))


class Control:
    """Serves the endpoints that control the agent or stream its log, after checking the caller's permissions."""

    def __init__(
        self, host: AgentHost, rights: Rights, monitors: Monitors, stop: Callable[[], None]
    ) -> None:
        self._host = host
        self._rights = rights
        self._monitors = monitors
        self._stop = stop
        self.routes = (
            ("PUT", "reload", self.reload),
            ("PUT", "leave", self.leave),
            ("PUT", "join/*", self.join),
            ("GET", "monitor", self.monitor),
            ("PUT", "token/*", self.set_token),
        )

    async def reload(self, request: web.Request) -> web.Response:
        await self._rights.require_agent(token_of(request))
        await asyncio.shield(self._host.reload())
        return reply()

    async def set_token(self, request: web.Request) -> web.Response:
        host, name = self._host, request.match_info["name"]
        if host.sync.authentication is False and not host.options.acl.enabled:
            raise ConsulError(401, "ACL support disabled")
        await self._rights.require_agent(token_of(request), fresh=True)
        if name in _UNUSED_KINDS:
            raise ConsulError(501, "This token is not supported: there is one datacenter")
        if (kind := _OLD_KINDS.get(name, name)) not in host.tokens:
            raise ConsulError(404, f"Token {name[:100]!r} is unknown")
        token = decode(NewToken, await request.read()).token
        if len(token) > TOKEN_LENGTH_MAX or not is_sendable(token):
            raise ConsulError(400, f"A token has up to {TOKEN_LENGTH_MAX} visible ASCII characters")
        await asyncio.shield(host.set_token(kind, token))
        return reply()

    async def leave(self, request: web.Request) -> web.Response:
        async def leave() -> None:
            await self._host.sync.leave()
            self._stop()

        await self._rights.require_agent(token_of(request))
        await asyncio.shield(leave())
        return reply()

    async def join(self, request: web.Request) -> web.Response:
        """Handles `agent/join`, which only verifies that the given address already belongs to this cluster.

        The agent never joins another cluster on request, because it would send its tokens there.
        """
        await self._rights.require_agent(token_of(request))
        host, address = self._host, request.match_info["name"]
        asked = host.nodes.ask("GET", "agent/members", token=host.own_token, repeatable=True)
        members = msgspec.json.decode((await asked).checked())
        known = {host.identity.address, *(m[name] for m in members for name in ("Name", "Addr"))}
        with contextlib.suppress(ConfigError):
            if with_port(address, 1)[0] in known:
                return reply()
        raise ConsulError(500, f"{address} is no member of this cluster: see --nodes of the agent")

    async def monitor(self, request: web.Request) -> web.StreamResponse:
        await self._rights.require_agent(token_of(request), LOG)
        if (level := request.query.get("loglevel", "").lower() or "info") not in LEVELS:
            raise ConsulError(400, f"Unknown log level: {level[:100]}")
        queue: asyncio.Queue[bytes] = asyncio.Queue(LINES_MAX)
        self._monitors.queues[queue] = _rank(level)
        try:
            response = web.StreamResponse(headers={"Content-Type": "text/plain; charset=utf-8"})
            await response.prepare(request)
            with contextlib.suppress(ConnectionError):
                while True:
                    await response.write(await queue.get())
            return response
        finally:
            del self._monitors.queues[queue]
