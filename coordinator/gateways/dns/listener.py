"""Receives DNS messages in UDP datagrams, and on TCP connections with any number of messages (RFC 7766)."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, cast

import structlog

from coordinator.catalog.instances import pack_address
from coordinator.gateways.dns.forwarding import Forwarder
from coordinator.gateways.dns.host_lookup import HostLookup
from coordinator.gateways.dns.queries import QUERY_SIZE_BYTES_MAX
from coordinator.gateways.dns.responder import HostQuery, Pending, Responder
from coordinator.limit_log import Excess, address_of, report_closed
from coordinator.work.scheduler import Kind, current_scheduler

_LENGTH_SIZE = 2
_MAPPED = bytes(10) + b"\xff\xff"

LookUp = Callable[[Sequence[str]], Awaitable[list[bytes]]]

log = structlog.get_logger()


class Listener:
    """Serves DNS over UDP and TCP."""

    def __init__(
        self,
        responder: Responder,
        forwarder: Forwarder | None,
        idle_s: float,
        hosts: HostLookup | None = None,
    ) -> None:
        self._responder = responder
        self.refusal = responder.refuse
        self._forwarder = forwarder
        self._hosts = hosts
        self._idle_s = idle_s
        self._connections: set[asyncio.Task[None]] = set()
        self._stopping = False
        self._busy: set[asyncio.Task[None]] = set()
        """The tasks that are answering a query."""

    def datagrams(self) -> asyncio.DatagramProtocol:
        """Returns the protocol for a UDP socket."""
        return _Datagrams(self)

    def connection(self) -> asyncio.Protocol:
        """Returns the protocol for a TCP connection."""
        return asyncio.StreamReaderProtocol(asyncio.StreamReader(), self._connected)

    async def drain(self, grace_s: float) -> None:
        """Stops accepting queries, waits up to `grace_s` for those in progress, and then closes all connections."""
        self._stopping = True
        if self._busy:
            await asyncio.wait(set(self._busy), timeout=max(0.0, grace_s))
        left = self._connections | self._busy
        for task in left:
            task.cancel()
        if left:
            await asyncio.wait(left)

    # --- datagrams ----------------------------------------------------------------------------------

    def receive(self, packet: bytes, sender: tuple[Any, ...], datagrams: _Datagrams) -> None:
        """Answers a datagram. If the query needs a forwarder or a host look-up, a background task answers it."""
        if self._stopping:
            return
        client = _pack_client(sender)
        try:
            now_s = asyncio.get_running_loop().time()
            answer = self._responder.answer_datagram(packet, client, now_s)
        except Exception:
            # An error must not affect the queries of other clients.
            log.exception("a DNS query could not be answered")
            return
        if isinstance(answer, Pending):
            self._keep(
                asyncio.create_task(self._answer_later(answer, client, sender, datagrams)),
                self._busy,
            )
        elif answer is not None:
            datagrams.send(answer, sender)

    async def _answer_later(
        self, pending: Pending, client: bytes, sender: tuple[Any, ...], datagrams: _Datagrams
    ) -> None:
        answer = await self._find(pending, stream=False)
        now_s = asyncio.get_running_loop().time()
        own = self._forwarder is not None and bool(self._forwarder.own_domain(pending.query))
        datagrams.send(self._responder.fit(pending.query, answer, client, now_s, own), sender)

    async def answer(
        self, packet: bytes, client: bytes, *, stream: bool, look_up: LookUp | None = None
    ) -> bytes | None:
        """Returns the reply to a message, for the caller to send. Returns None if the message gets no reply.

        `stream` says whether the reply is meant for TCP instead of UDP. If `look_up` is given, it resolves host names
        in place of this machine's resolver.
        """
        now_s, responder = asyncio.get_running_loop().time(), self._responder
        if stream:
            answer = responder.answer_message(packet, client)
        else:
            answer = responder.answer_datagram(packet, client, now_s)
        if not isinstance(answer, Pending):
            return answer
        found = await self._find(answer, stream=stream, look_up=look_up)
        return found if stream else responder.fit(answer.query, found, client, now_s)

    async def _find(
        self, pending: Pending, *, stream: bool, look_up: LookUp | None = None
    ) -> bytes:
        """Returns the answer to a query that needs a forwarder or a host look-up."""
        answer = None
        if isinstance(pending, HostQuery):
            if look_up is None and self._hosts is not None:
                look_up = self._hosts.find
            if look_up is not None:
                addresses = await look_up(pending.answer.hosts)
                if addresses:
                    answer = self._responder.complete(pending, addresses, stream=stream)
        elif self._forwarder is not None:
            answer = await self._forwarder.ask(pending.query, pending.packet, stream=stream)
        return self._responder.fail(pending.query) if answer is None else answer

    # --- connections --------------------------------------------------------------------------------

    def _connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._keep(asyncio.create_task(self._serve(reader, writer)), self._connections)

    @staticmethod
    def _keep(task: asyncio.Task[None], tasks: set[asyncio.Task[None]]) -> None:
        tasks.add(task)
        task.add_done_callback(tasks.discard)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Answers the messages of a connection until the client closes it, is idle, or sends something invalid."""
        task = asyncio.current_task()
        assert task is not None
        client = _pack_client(writer.get_extra_info("peername") or ("",))
        # With a limit of 0, `writer.drain` waits until everything is sent, and times out if the client does not read.
        writer.transport.set_write_buffer_limits(0)
        try:
            while True:
                async with asyncio.timeout(self._idle_s):
                    length = int.from_bytes(await reader.readexactly(_LENGTH_SIZE), "big")
                    if length > QUERY_SIZE_BYTES_MAX:
                        excess = Excess("bytes of a DNS query", length, QUERY_SIZE_BYTES_MAX)
                        report_closed(address_of(writer), excess)
                        return
                    packet = await reader.readexactly(length)
                self._busy.add(task)
                answer = await self.answer(packet, client, stream=True)
                if answer is None:
                    return
                writer.write(len(answer).to_bytes(_LENGTH_SIZE, "big") + answer)
                async with asyncio.timeout(self._idle_s):
                    await writer.drain()
                self._busy.discard(task)
                if self._stopping:
                    return
                # Reading data that has already arrived does not wait, so yield explicitly to other tasks.
                await current_scheduler().turn("", Kind.REQUESTS)
        except OSError, EOFError, TimeoutError:
            pass
        except Exception:
            log.exception("a DNS query could not be answered")
        finally:
            self._busy.discard(task)
            writer.transport.abort()


class _Datagrams(asyncio.DatagramProtocol):
    """The UDP socket."""

    def __init__(self, listener: Listener) -> None:
        self._listener = listener
        self._transport: asyncio.DatagramTransport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.DatagramTransport, transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None

    def datagram_received(self, data: bytes, addr: tuple[Any, ...]) -> None:
        self._listener.receive(data, addr, self)

    def send(self, packet: bytes, receiver: tuple[Any, ...]) -> None:
        """Sends a datagram; drops it if the send buffer is full."""
        if self._transport is not None:
            self._transport.sendto(packet, receiver)


def _pack_client(sender: tuple[Any, ...]) -> bytes:
    """Returns the address of a client as bytes. An IPv4-mapped IPv6 address is shortened to its 4 IPv4 bytes."""
    packed = pack_address(str(sender[0]).partition("%")[0])
    return packed.removeprefix(_MAPPED)
