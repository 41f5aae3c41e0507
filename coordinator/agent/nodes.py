"""Sends requests to one node of the cluster, and fails over to the next node if necessary."""

from __future__ import annotations

import asyncio
import random
import ssl
from collections.abc import AsyncIterable, Awaitable, Callable, Mapping, Sequence
from typing import Any, NamedTuple

import aiohttp
import structlog
from yarl import URL

from coordinator.agent.own_cluster import OwnCluster
from coordinator.gateways.consul.calls import JITTER
from coordinator.gateways.consul.errors import (
    LEADERSHIP_LOST,
    NO_HOLD,
    NO_LEADER,
    NOT_APPLIED,
    UNKNOWN_TOKEN,
    ConsulError,
)
from coordinator.gateways.consul.services.host_protocol import CLUSTER
from coordinator.net.outbound.once import send_once
from coordinator.plugins.interface import STALE
from coordinator_common.tls import CurrentContext, Tls

ANONYMOUS = "anonymous"
"""The secret of Consul's anonymous token. The agent sends it for callers without a token.

A request without any token would run as the user in the agent's certificate, and so get the agent's permissions.
"""
RETRY_S = 7.0
"""How long a request waits for a node that can serve it, as with Consul's `rpc_hold_timeout`."""
ATTEMPT_S = 15.0
SERVED_S = 2.5
"""The time after which a pending blocking query is assumed to have reached a working node.

An error reply after this time is treated as a new outage, so the query gets a full retry period again.
"""
CONNECT_S = 2.0
FIND_S = 1.0
"""How long a node may take to report the id of its cluster."""
PAUSE_S = 0.25
"""The pause before retrying after all nodes have failed. The pause grows with each round, up to PAUSE_S_MAX."""
PAUSE_S_MAX = 2.0
IDLE_S = 5.0
"""How long an idle connection stays open.

The agent must close it before the node does: a write on a connection that the node is closing has an unknown outcome.
"""

_SICK = (NO_LEADER.encode(), LEADERSHIP_LOST.encode())

Sink = Callable[[aiohttp.ClientResponse], Awaitable[None]]

log = structlog.get_logger()


def check_token(token: str, setting: str = "token") -> None:
    """Raises ValueError if a token from a file can't be sent, as when a template has left a line break in it."""
    if not token.strip("\t").isprintable():
        raise ValueError(f"a token has a line break or another invisible character in `{setting}`")


class Reply(NamedTuple):
    """The response of a node."""

    status: int
    headers: Mapping[str, str]
    body: bytes

    @property
    def is_stale_refusal(self) -> bool:
        """Whether a node with outdated data refused the token. An up-to-date node might accept the token."""
        return self.status == 403 and NOT_APPLIED in self.headers

    def checked(self) -> bytes:
        """Returns the body. Raises ConsulError, unless the status is 200."""
        if self.status != 200:
            raise ConsulError(self.status, self.body.decode(errors="replace"))
        return self.body


class Unavailable(ConsulError):
    """No node has served a request."""

    def __init__(self, reason: str) -> None:
        super().__init__(500, reason if reason.startswith(NO_LEADER) else f"{NO_LEADER}: {reason}")


class _Failed(Exception):
    def __init__(self, reason: str, *, sent: bool, answered: bool = False) -> None:
        super().__init__(reason)
        self.sent = sent
        """Whether the node may have applied the request."""
        self.answered = answered
        """Whether the node has replied that it can't serve the request, as opposed to being unreachable."""


class _Attempts:
    """Decides how long each attempt of a request may wait, how long to pause in between, and when to give up."""

    def __init__(self, node_count: int, wait_s: float, attempt_s: float, retry_s: float) -> None:
        self._clock = asyncio.get_running_loop().time
        self._node_count, self._attempt_s, self._retry_s = node_count, attempt_s, retry_s
        self._is_blocking = bool(wait_s)
        self._waits_until = self._clock() + wait_s
        self._began_at = self._retries_until = 0.0
        self._failures = 0

    def begin(self) -> float:
        """Starts an attempt. Returns the remaining wait time of a blocking query, or 0 for any other request."""
        self._began_at = self._clock()
        return max(self._waits_until - self._began_at, 0.001) if self._is_blocking else 0.0

    def count_failure(self, *, answered: bool) -> None:
        """Counts a failed attempt. The first failure of an outage starts the retry period."""
        # If a node has served a blocking query for a while, this failure belongs to a new outage.
        served_s = SERVED_S if answered else self._attempt_s
        was_served = self._is_blocking and self._clock() - self._began_at > served_s
        if not self._failures or was_served:
            self._failures, self._retries_until = 0, self._clock() + self._retry_s
        self._failures += 1

    @property
    def tried_all_nodes(self) -> bool:
        return self._failures >= self._node_count

    async def pause_or_give_up(self, failed: _Failed) -> None:
        """Pauses before the next attempt if every node has just failed in turn.

        Raises Unavailable once all nodes were tried and the retry period is over.
        """
        if self.tried_all_nodes and self._clock() >= self._retries_until:
            raise Unavailable(str(failed)) from None
        rounds, rest = divmod(self._failures, self._node_count)
        if not rest:
            await asyncio.sleep(min(rounds * PAUSE_S, PAUSE_S_MAX) * random.uniform(0.5, 1))


class Nodes:
    """The nodes of the cluster."""

    def __init__(
        self, addresses: Sequence[tuple[str, int]], tls: Tls | None, *, tls_1_3_only: bool = False
    ) -> None:
        """Raises InvalidArgument if the files of `tls` can't be used."""
        scheme = "http" if tls is None else "https"
        self._urls = [str(URL.build(scheme=scheme, host=h, port=p)) for h, p in addresses]
        self.cluster = OwnCluster(self._urls, self._find_cluster)
        random.shuffle(self._urls)
        self._context = None if tls is None else CurrentContext(tls)
        self._server_name = None if tls is None else tls.server_name
        self._tls_1_3_only = tls_1_3_only
        self._current = 0
        self._left_answered = False
        """Whether the last failover was caused by a node's error reply, as opposed to an unreachable node."""
        self._reachable: set[str] = set()
        """The URLs of the nodes whose last failure was an error reply, for example because they have no leader."""
        self._movable: set[asyncio.Timeout] = set()
        """The timeouts of the running requests that are safe to retry.

        A failover expires them at once, to force a retry.
        """
        self._session = aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(limit=0, keepalive_timeout=IDLE_S),
            cookie_jar=aiohttp.DummyCookieJar(),
            timeout=aiohttp.ClientTimeout(total=None, connect=CONNECT_S),
            headers={NO_HOLD: "yes"},
            skip_auto_headers=("Accept-Encoding", "Content-Type"),
            middlewares=(send_once,),
        )
        self.down = False
        """Whether the last heartbeat has failed at all nodes."""

    def __len__(self) -> int:
        return len(self._urls)

    def reload_certificates(self) -> None:
        """Reads the certificate files again, even if they look unchanged. Unusable files are reported in the log."""
        if self._context is not None:
            self._context.get(force=True)

    async def close(self) -> None:
        await self._session.close()

    async def ask(
        self,
        method: str,
        target: str,
        body: bytes | AsyncIterable[bytes] = b"",
        *,
        token: str,
        repeatable: bool,
        wait_s: float = 0.0,
        attempt_s: float = ATTEMPT_S,
        retry_s: float = RETRY_S,
        sink: Sink | None = None,
    ) -> Reply:
        """Returns the reply of the first node that can serve a request. Raises Unavailable, or ConsulError.

        `target` is the encoded path below `/v1/`, with its query. With an empty `token`, the request runs as the user
        in the agent's certificate. `repeatable` allows a retry even if a node may already have applied the request.
        `wait_s` is the wait time of a blocking query; after a failover, the next node gets the remaining time. If
        `sink` is given, it consumes a response with status 200 without a time limit, and the returned body is empty.

        Every node is tried at least once, and retries continue until `retry_s` has passed. A stale node may refuse a
        valid token, so the other nodes are tried after such a refusal. The refusal is returned if no up-to-date node
        answers.
        """
        attempts = _Attempts(len(self._urls), wait_s, attempt_s, retry_s)
        refusal: Reply | None = None
        while True:
            number, left_s = self._current, attempts.begin()
            wait = f"&wait={left_s:.3f}s" if wait_s else ""
            url = f"{self._urls[number]}/v1/{target}{wait}"
            limit_s = attempt_s + left_s * (1 + JITTER)
            try:
                if not self.cluster.is_checked(self._urls[number]):
                    if await self.cluster.check(self._urls[number]):
                        continue
                    raise _Failed("the node belongs to another cluster", sent=False)
                reply = await self._send(method, url, body, token, limit_s, repeatable, sink)
                if reply.is_stale_refusal and isinstance(body, bytes):
                    refusal = reply
                elif not (refusal and repeatable and STALE in reply.headers):
                    return reply
                raise _Failed(
                    "the node may have missed a change of rights", sent=False, answered=True
                )
            except _Failed as failed:
                attempts.count_failure(answered=self._note_reachability(number, failed))
                self._leave(number, failed)
                if failed.sent and not repeatable:
                    text = f"rpc error: the request may or may not have been applied: {failed}"
                    raise ConsulError(500, text) from None
                if refusal and attempts.tried_all_nodes:
                    return refusal
                await attempts.pause_or_give_up(failed)

    async def read_promptly(
        self, method: str, target: str, body: bytes, *, token: str, attempt_s: float
    ) -> Reply:
        """Like `ask`, for a read that must not wait for a cluster that is down. It tries each node at most once.

        While the cluster is down, the agent only asks the nodes that still reply to its heartbeats. Even without a
        quorum, such a node can answer from its local data. The heartbeat has already verified that the node belongs to
        the right cluster.
        """
        if not self.down:
            return await self.ask(
                method, target, body, token=token, repeatable=True, attempt_s=attempt_s, retry_s=0
            )
        for url in [*self._reachable]:
            try:
                return await self._send(
                    method, f"{url}/v1/{target}", body, token, attempt_s, False, None
                )
            except _Failed as failed:
                if not failed.answered:
                    self._reachable.discard(url)
        raise Unavailable("no node can be reached")

    async def _find_cluster(self, url: str) -> int:
        try:
            reply = await self._send("GET", f"{url}/v1/{CLUSTER}", b"", "", FIND_S, False, None)
            # Nodes of earlier releases don't know the path.
            return int(reply.body) if reply.status == 200 else 0
        except (_Failed, ValueError):
            return 0

    async def _send(
        self,
        method: str,
        url: str,
        body: bytes | AsyncIterable[bytes],
        token: str,
        limit_s: float,
        repeatable: bool,
        sink: Sink | None,
    ) -> Reply:
        headers = {"X-Consul-Token": token} if token else {}
        options: dict[str, Any] = {"headers": headers, "allow_redirects": False}
        if self._context is not None:
            context = self._context.get()
            context.set_alpn_protocols(["http/1.1"])
            if self._tls_1_3_only:
                context.minimum_version = ssl.TLSVersion.TLSv1_3
            options |= {"ssl": context, "server_hostname": self._server_name}
        deadline = asyncio.timeout(limit_s)
        try:
            async with deadline:
                if repeatable:
                    self._movable.add(deadline)
                sending = self._session.request(
                    method, URL(url, encoded=True), data=body or None, **options
                )
                async with sending as response:
                    if sink is not None and response.status == 200:
                        deadline.reschedule(None)
                        await sink(response)
                        return Reply(response.status, response.headers, b"")
                    reply = Reply(response.status, response.headers, await response.read())
        except aiohttp.ClientConnectorError as error:
            # Build a new message, because the error's own text contains the repr of the TLS context.
            reason = error.__cause__ or error.strerror
            text = f"Cannot connect to host {error.host}:{error.port}: {reason}"
            raise _Failed(text, sent=False) from None
        except aiohttp.ConnectionTimeoutError as error:
            raise _Failed(str(error), sent=False) from None
        except (aiohttp.ClientError, OSError) as error:
            raise _Failed(str(error) or "the node does not answer", sent=True) from None
        finally:
            self._movable.discard(deadline)
        if reply.status == 500 and reply.body.startswith(_SICK):
            # A streamed body can't be sent again. Set `sent` for it, which prevents a retry, even if the node has not
            # applied the request.
            sent = NOT_APPLIED not in reply.headers or not isinstance(body, bytes)
            raise _Failed(reply.body.decode(errors="replace"), sent=sent, answered=True)
        if token == ANONYMOUS and reply.body == UNKNOWN_TOKEN.encode():
            return reply._replace(body=b"Permission denied") if reply.status == 403 else reply
        return reply

    def _note_reachability(self, number: int, failed: _Failed) -> bool:
        """Updates `_reachable` after a node has failed a request. Returns whether the node is still replying."""
        if failed.answered:
            self._reachable.add(self._urls[number])
            return True
        # This request may only have failed because another request's failover interrupted it. If the node replied to
        # that other request, it still counts as reachable.
        if number != self._current and self._left_answered:
            return True
        self._reachable.discard(self._urls[number])
        return False

    def _leave(self, number: int, failed: _Failed) -> None:
        """Fails over to the next node, and interrupts the repeatable requests so that they retry there.

        A node that hangs would otherwise never answer their blocking queries.
        """
        if number != self._current or len(self._urls) == 1:
            return
        self._current, self._left_answered = (number + 1) % len(self._urls), failed.answered
        if not self.down:
            log.info("moving to another node", failed=self._urls[number], reason=str(failed))
        for deadline in self._movable:
            if not deadline.expired():
                deadline.reschedule(0)
        self._movable.clear()
