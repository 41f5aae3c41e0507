"""Runs a health check once, whatever its kind, and describes why it failed.

Each probe opens a new connection. The body of a response is not decompressed, and the search for `body_contains` may
take the whole timeout. That search supports no regular expressions, because one could keep a node busy.
"""

import asyncio
import re
import socket
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import structlog
from msgspec.structs import replace

from coordinator.checks.dialer import Dialer, certified_name
from coordinator.checks.dialer import NotRun as NotRun
from coordinator.checks.grpc_probe import probe_grpc
from coordinator.checks.http_probe import BadAnswer, HttpProbe
from coordinator.net.outbound.resolver import Address, Outside, Resolver, Unreachable
from coordinator.net.outbound.tls import client_context
from coordinator_common.masking import mask_url
from coordinator_common.services.check_definitions import (
    LOOPBACK_HOSTS,
    Check,
    GrpcTarget,
    HttpTarget,
    Target,
    TcpTarget,
)

NOTE_SIZE_MAX = 512

LATE_S = 0.5
"""If a timeout fires this late, this node itself has stalled, so the timeout does not count against the target."""

log = structlog.get_logger()


class Unreached(str):
    """The message of a failure in which no connection came about, so that the network may be at fault.

    Other members repeat such a probe. They repeat no other, because one lucky answer would hide an instance that fails
    some of its requests, and a request may have side effects.
    """

    __slots__ = ()


class Forbidden(str):
    """The message of a failure in which this node's settings did not allow a connection to the target."""

    __slots__ = ()


class Prober:
    """Runs checks. A failed check is a result, not an exception."""

    def __init__(self, resolver: Resolver, body_bytes_max: int, *, quotes: bool = False) -> None:
        """If `quotes` is true, the start of the response body is appended to an HTTP check's failure or warning.

        Nodes must not set `quotes`, because any user who may register a service could then read every server that the
        nodes can reach.
        """
        self._resolver = resolver
        self._http = HttpProbe(body_bytes_max, NOTE_SIZE_MAX if quotes else 0)

    async def probe(self, check: Check) -> str | None:
        """Runs a check once, within its timeout; returns why it failed, or None if it passed. Raises NotRun."""
        ends_at = asyncio.get_running_loop().time() + check.timeout_s
        try:
            failure = await self._probe(check, ends_at)
        except BadAnswer as error:
            failure = str(error)
        except Outside as error:
            failure = Forbidden(error)
        except Unreachable as error:
            failure = Unreached(error)
        except NotRun:
            raise
        except Exception as error:
            log.exception("a check could not be run", host=check.target and check.target.host)
            failure = f"the check could not be run: {error!r}"
        return failure and type(failure)(one_line(failure))

    async def _probe(self, check: Check, ends_at: float) -> str | None:
        if (target := check.target) is None:
            return None
        new_dialer = partial(Dialer, self._resolver, loopback=check.loopback)
        dialer = new_dialer(ends_at)
        try:
            return await self._probe_awake(check, target, dialer)
        except Unreachable as error:
            if target.tls and target.server_name in LOOPBACK_HOSTS and not dialer.request_was_sent:
                # The expected server name, such as localhost, stands for the target's own machine. So try again, and
                # accept a certificate that was issued for that machine's address.
                by_address = replace(target, server_name="")
                with suppress(Unreachable):
                    return await self._probe_awake(check, by_address, new_dialer(dialer.ends_at))
            if dialer.has_connected and not isinstance(error, Outside):
                return str(error)
            raise

    async def _probe_awake(self, check: Check, target: Target, dialer: Dialer) -> str | None:
        try:
            return await self._probe_target(check, target, dialer)
        except TimeoutError:
            if asyncio.get_running_loop().time() > dialer.ends_at + LATE_S:
                raise NotRun("this node hung") from None
            failure = f"no answer within {check.timeout_s:g} s"
            return failure if dialer.has_connected else Unreached(failure)

    async def _probe_target(self, check: Check, target: Target, dialer: Dialer) -> str | None:
        connected = dialer.note_connection
        match target:
            case HttpTarget():
                return await self._http.probe(target, dialer)
            case GrpcTarget():
                attempt = partial(
                    probe_grpc, target, timeout_s=check.timeout_s, connected=connected
                )
                return await dialer.dial(target.host, target.port, attempt)
            case TcpTarget(tls=True):
                await dialer.dial(target.host, target.port, partial(probe_tls, target, connected))
            case TcpTarget():
                await dialer.dial(target.host, target.port, probe_tcp)
        return None

    async def close(self) -> None:
        """Closes all connections."""
        await self._http.close()


def one_line(text: str) -> str:
    """Reduces a message from a checked server or a library to one printable line of limited length."""
    line = " ".join(text.split())[:NOTE_SIZE_MAX]
    # Some errors of aiohttp quote the request's URL.
    line = re.sub(r"https?://\S+", lambda url: mask_url(url[0]), line)[:NOTE_SIZE_MAX]
    return "".join(letter if letter.isprintable() else "?" for letter in line)


async def probe_tls(target: TcpTarget, connected: Callable[[], None], address: Address) -> None:
    """Makes a TLS handshake. Raises Unreachable if that fails, and OSError if it can't connect."""
    loop, name = asyncio.get_running_loop(), certified_name(target)
    context = await client_context(verify=target.tls_verify, http=False, legacy=True)
    with socket.socket(address.family, socket.SOCK_STREAM) as connection:
        connection.setblocking(False)
        await loop.sock_connect(connection, address.sockaddr)
        connected()
        try:
            transport, _ = await loop.create_connection(
                asyncio.Protocol, sock=connection, ssl=context, server_hostname=name
            )
        except OSError as error:
            reason = error.strerror or "the connection was closed"
            raise BadAnswer(f"{address}: TLS failed: {reason}") from error
        transport.abort()


async def probe_tcp(address: Address) -> None:
    """Opens a connection and closes it. Raises OSError."""
    with socket.socket(address.family, socket.SOCK_STREAM) as connection:
        connection.setblocking(False)
        await asyncio.get_running_loop().sock_connect(connection, address.sockaddr)
