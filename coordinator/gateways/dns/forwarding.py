"""Forwards queries for names outside of the node's DNS domains to other resolvers."""

import asyncio
import random
import secrets
from collections.abc import Sequence
from typing import cast

from coordinator.gateways.dns.queries import HEADER, QR, QUESTION_AT, Query

Address = tuple[str, int]

_LENGTH_SIZE = 2


class Forwarder:
    """Asks resolvers one after the other, each with a timeout."""

    def __init__(
        self,
        resolvers: Sequence[Address],
        timeout_s: float,
        questions_max: int,
        *,
        shuffled: bool = False,
    ) -> None:
        self._shuffled = shuffled
        self._resolvers = resolvers
        self._timeout_s = timeout_s
        self._questions_max = questions_max
        self._asking = 0

    def own_domain(self, query: Query) -> tuple[bytes, ...]:
        """Returns the domain of the queried name if only the cluster's nodes are asked for it, or else no labels."""
        return ()

    async def ask(self, query: Query, packet: bytes, *, stream: bool) -> bytes | None:
        """Returns the first answer of a resolver, or None if none answers or too many queries are in progress.

        `stream` means that the client asked over TCP. The query is then forwarded over TCP, to get the complete answer.
        """
        if self._asking >= self._questions_max:
            return None
        self._asking += 1
        try:
            order = self._resolvers
            for resolver in random.sample(order, len(order)) if self._shuffled else order:
                # Use a new random query id, because an attacker who forges answers might know the client's id.
                number = secrets.token_bytes(2)
                ask = self._ask_by_stream if stream else self._ask_by_datagram
                try:
                    async with asyncio.timeout(self._timeout_s):
                        answer = await ask(resolver, number + packet[2:], query)
                except OSError, EOFError, TimeoutError:
                    continue
                return packet[:2] + answer[2:]
            return None
        finally:
            self._asking -= 1

    @staticmethod
    async def _ask_by_datagram(resolver: Address, packet: bytes, query: Query) -> bytes:
        transport, exchange = await asyncio.get_running_loop().create_datagram_endpoint(
            lambda: _Exchange(packet, query), remote_addr=resolver
        )
        try:
            return await exchange.answer
        finally:
            transport.close()

    @staticmethod
    async def _ask_by_stream(resolver: Address, packet: bytes, query: Query) -> bytes:
        reader, writer = await asyncio.open_connection(*resolver)
        try:
            writer.write(len(packet).to_bytes(_LENGTH_SIZE, "big") + packet)
            length = int.from_bytes(await reader.readexactly(_LENGTH_SIZE), "big")
            answer = await reader.readexactly(length)
            if not is_reply(answer, packet, query):
                raise ConnectionError("the resolver answered something else")
            return answer
        finally:
            writer.transport.abort()


class _Exchange(asyncio.DatagramProtocol):
    """Sends one query to a resolver from a new UDP socket, and receives the answer."""

    def __init__(self, packet: bytes, query: Query) -> None:
        self._packet = packet
        self._query = query
        self.answer: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # Use `cast` instead of `isinstance`, because uvloop's transports don't inherit from asyncio's classes.
        cast(asyncio.DatagramTransport, transport).sendto(self._packet)

    def datagram_received(self, data: bytes, addr: object) -> None:
        # Ignore datagrams that don't match the query: they may be forged, and the real answer may still arrive.
        if is_reply(data, self._packet, self._query) and not self.answer.done():
            self.answer.set_result(data)

    def error_received(self, exc: Exception) -> None:
        if not self.answer.done():
            self.answer.set_exception(exc)


def is_reply(answer: bytes, packet: bytes, query: Query) -> bool:
    """Returns whether `answer` is a reply to the query that was sent as `packet`."""
    if len(answer) < HEADER.size or answer[:2] != packet[:2]:
        return False
    _, flags, questions, *_ = HEADER.unpack_from(answer)
    if not flags & QR:
        return False
    if questions == 0:
        # Accept a bare header with an error code, because some resolvers omit the question from errors.
        return len(answer) == HEADER.size and flags & 0xF != 0
    repeated = answer[QUESTION_AT : QUESTION_AT + len(query.question)]
    return questions == 1 and repeated.lower() == query.question.lower()
