"""Consul's watches: blocking queries whose results go to a command or a URL."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from typing import Any, Literal
from urllib.parse import quote, urlencode

import aiohttp
import msgspec
import structlog
from msgspec import field

from coordinator.agent import scripts
from coordinator.agent.events import Events
from coordinator.agent.nodes import Nodes, Reply, check_token
from coordinator.gateways.consul.calls import WAIT_S_DEFAULT
from coordinator.gateways.consul.documents import Document
from coordinator.gateways.consul.durations import SECOND, Duration
from coordinator.gateways.consul.errors import ConsulError
from coordinator.net.outbound.connector import connector
from coordinator.net.outbound.once import send_once
from coordinator.net.outbound.tls import client_context

RETRY_S = 5.0
INDEX = "X-Consul-Index"

Follow = Callable[[str, Callable[[], str], float], AsyncIterator[Reply]]
"""The type of `follow` with its arguments `nodes` and `news` already bound.

If the callable `token` returns an empty string, the agent's default token is used.
"""

log = structlog.get_logger()


class HttpHandler(Document, forbid_unknown_fields=True):
    path: str = ""
    method: str = "POST"
    header: dict[str, list[str]] = field(default_factory=dict)
    timeout: Duration = Duration(10 * SECOND)
    tls_skip_verify: bool = False


class Watch(Document, forbid_unknown_fields=True):
    """The definition of one watch, from the list `watches` in the agent's configuration."""

    type: Literal["key", "keyprefix", "services", "nodes", "service", "checks", "event"]
    key: str = ""
    prefix: str = ""
    service: str = ""
    tag: list[str] | str = ""
    passingonly: bool = False
    state: str = ""
    name: str = ""
    filter: str = ""
    stale: bool = False
    datacenter: str = ""
    token: str = ""
    args: list[str] = field(default_factory=list)
    handler: str = ""
    handler_type: Literal["", "script", "http"] = ""
    http_handler_config: HttpHandler = field(default_factory=HttpHandler)

    def __post_init__(self) -> None:
        check_token(self.token)
        needed = {"key": "key", "keyprefix": "prefix", "service": "service"}.get(self.type)
        if needed and not getattr(self, needed):
            raise ValueError(f"a watch of the type {self.type} needs `{needed}`")
        if self.service and self.state:
            raise ValueError("a watch can't have both `service` and `state`")
        if self.handler_type == "http":
            if not self.http_handler_config.path.startswith(("http://", "https://")):
                raise ValueError("a watch needs a URL in http_handler_config, as its `path`")
        elif bool(self.args) == bool(self.handler):
            raise ValueError("a watch needs either `args` or `handler`")

    def target(self) -> str:
        """Returns the path and the query string of the watch's blocking query."""
        path = {
            "key": f"kv/{self.key.removeprefix('/')}",
            "keyprefix": f"kv/{self.prefix.removeprefix('/')}",
            "services": "catalog/services",
            "nodes": "catalog/nodes",
            "service": f"health/service/{self.service}",
            "checks": f"health/checks/{self.service}"
            if self.service
            else f"health/state/{self.state or 'any'}",
            "event": "event/list",
        }[self.type]
        query = {
            "dc": self.datacenter,
            "filter": self.filter,
            "name": self.name,
            "passing": "1" * self.passingonly,
            "recurse": "1" * (self.type == "keyprefix"),
            "stale": "1" * self.stale,
            "tag": self.tag,
        }
        return f"{quote(path)}?{urlencode({n: v for n, v in query.items() if v}, doseq=True)}"


async def follow(
    nodes: Nodes,
    news: Callable[[], asyncio.Event],
    target: str,
    token: Callable[[], str],
    wait_s: float,
) -> AsyncIterator[Reply]:
    """Repeats a blocking query forever, and yields each result. `target` must contain a `?`.

    If the token is refused, yields an empty reply with the status 403. `news` returns an event that ends the pause
    after a failure.
    """
    index, failing = "0", False
    while True:
        sent, changed = token(), news()
        try:
            reply = await nodes.ask(
                "GET",
                f"{target}&index={index}",
                token=sent,
                repeatable=True,
                wait_s=wait_s,
            )
            if INDEX not in reply.headers:
                raise ConsulError(reply.status, reply.body.decode(errors="replace"))
        except ConsulError as error:
            if token() != sent:
                continue
            if error.code == 403:
                index = "0"
                yield Reply(status=403, headers={}, body=b"")
            if not failing:
                log.warning("a watch fails", query=target, reason=error.message)
            failing = True
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(RETRY_S):
                    await changed.wait()
            continue
        index, failing = reply.headers[INDEX], False
        yield reply


async def run(watch: Watch, events: Events, replies: Follow) -> None:
    """Runs a watch forever, and calls its handler for each result that differs from the previous result."""
    new, first, last = events.of_watch(watch.name), True, None
    async for reply in replies(watch.target(), lambda: watch.token, WAIT_S_DEFAULT):
        if reply.status == 403 or reply.body == last:
            continue
        last = reply.body
        found: Any = msgspec.json.decode(reply.body or b"[]")
        if watch.type == "key":
            found = found[0] if found else None
        elif watch.type == "event":
            if not (found := new(found)) and not first:
                continue
            first = False
        content, index = msgspec.json.encode(found) + b"\n", reply.headers[INDEX]
        if watch.handler_type == "http":
            failure = await _post(watch.http_handler_config, content, index)
        else:
            command = watch.args or ["/bin/sh", "-c", watch.handler]
            code, output = await scripts.run(command, content, {"CONSUL_INDEX": index})
            failure = "" if code == 0 else f"exit code {code}: {output}"
        if failure:
            log.warning("the handler of a watch has failed", type=watch.type, reason=failure)


async def _post(handler: HttpHandler, content: bytes, index: str) -> str:
    """Sends a result to an HTTP handler. Returns the reason for a failure, or an empty string on success."""
    headers = {name: ", ".join(values) for name, values in handler.header.items()}
    headers |= {"Content-Type": "application/json", INDEX: index}
    timeout = aiohttp.ClientTimeout(total=handler.timeout.seconds)
    context = await client_context(verify=not handler.tls_skip_verify)
    try:
        async with (
            aiohttp.ClientSession(
                connector=connector(), timeout=timeout, headers=headers, middlewares=(send_once,)
            ) as session,
            session.request(handler.method, handler.path, data=content, ssl=context) as response,
        ):
            return "" if response.status < 300 else f"status {response.status}"
    except (aiohttp.ClientError, OSError, ValueError) as error:
        return str(error) or "no answer in time"
