"""Runs a health check once, whatever its kind, and describes why it failed."""

from __future__ import annotations

import asyncio
import os
import socket

import structlog

from coordinator.checks.grpc_probe import probe_grpc
from coordinator.checks.http_probe import HttpProbe, Warned
from coordinator.net.outbound.resolver import EXHAUSTED, Address, Resolver, Unreachable
from coordinator.net.outbound.tls import client_context
from coordinator_common.check_definitions import Check, GrpcTarget, HttpTarget, TcpTarget

NOTE_SIZE_MAX = 512

LATE_S = 0.5
"""If a timeout fires this late, this node has hung, and possibly not the target."""

log = structlog.get_logger()


class NotRun(Exception):
    """The check could not be run, for a reason that lies in this node, so its result is unknown."""


class Prober:
    """Runs checks. A failed check is a result, not an exception."""

    def __init__(self, resolver: Resolver, body_bytes_max: int) -> None:
        self._resolver = resolver
        self._http = HttpProbe(body_bytes_max)

    async def probe(self, check: Check) -> str | None:
        """Runs a check once, within its timeout; returns why it failed, or None if it passed. Raises NotRun."""
        loop = asyncio.get_running_loop()
        ends_at = loop.time() + check.timeout_s
        try:
            async with asyncio.timeout(check.timeout_s):
                failure = await self._probe(check)
        except TimeoutError:
            if loop.time() > ends_at + LATE_S:
                raise NotRun("this node hung") from None
            if check.target and self._resolver.is_queued(check.target.host, check.target.port):
                raise NotRun(
                    "the host name could not be looked up: too many other look-ups are under way"
                ) from None
            failure = f"no answer within {check.timeout_s:g} s"
        except Unreachable as error:
            failure = str(error)
        except NotRun:
            raise
        except Exception as error:
            log.exception("a check could not be run", check=check)
            failure = f"the check could not be run: {error!r}"
        return failure if failure is None or isinstance(failure, Warned) else one_line(failure)

    async def _probe(self, check: Check) -> str | None:
        target = check.target
        if target is None:
            return None
        failure: str | None = None
        for address in await self._resolver.resolve(target.host, target.port):
            if not check.loopback and address.loopback:
                failure = failure or f"{address}: this check may not connect to a node's loopback"
                continue
            try:
                match target:
                    case TcpTarget(tls=True):
                        return await probe_tls(target, address)
                    case TcpTarget():
                        await probe_tcp(address)
                        return None
                    case HttpTarget():
                        return await self._http.probe(target, address)
                    case GrpcTarget():
                        return await probe_grpc(target, address, check.timeout_s)
            except OSError as error:
                if error.errno in EXHAUSTED:
                    raise NotRun(f"this node can't connect: {describe(error)}") from error
                # Another address of the host may work.
                failure = f"{address}: {describe(error)}"
        return failure

    async def close(self) -> None:
        """Closes all connections and cancels look-ups."""
        self._resolver.close()
        await self._http.close()


def one_line(text: str) -> str:
    """Returns a text from a target or a library as a note: one printable line of a limited length."""
    line = " ".join(text.split())[:NOTE_SIZE_MAX]
    return "".join(letter if letter.isprintable() else "?" for letter in line)


def describe(error: OSError) -> str:
    """Returns why a connection failed, without details that differ each time: only changed results are written."""
    return os.strerror(error.errno) if error.errno and error.errno > 0 else str(error)


async def probe_tls(target: TcpTarget, address: Address) -> str | None:
    """Returns why a TLS handshake failed, or None if it passed. Raises OSError if it can't connect."""
    loop, name = asyncio.get_running_loop(), target.server_name or target.host
    context = await client_context(verify=target.tls_verify, http=False)
    with socket.socket(address.family, socket.SOCK_STREAM) as connection:
        connection.setblocking(False)
        await loop.sock_connect(connection, address.sockaddr)
        try:
            transport, _ = await loop.create_connection(
                asyncio.Protocol, sock=connection, ssl=context, server_hostname=name
            )
        except OSError as error:
            return f"{address}: TLS failed: {error.strerror or 'the connection was closed'}"
        transport.abort()
    return None


async def probe_tcp(address: Address) -> None:
    """Opens a connection and closes it. Raises OSError."""
    with socket.socket(address.family, socket.SOCK_STREAM) as connection:
        connection.setblocking(False)
        await asyncio.get_running_loop().sock_connect(connection, address.sockaddr)
