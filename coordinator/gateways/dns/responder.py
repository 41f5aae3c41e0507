"""Computes the reply to a DNS packet. This module does no I/O and reads no clock."""

from collections.abc import Sequence
from dataclasses import dataclass

from coordinator.gateways.dns.messages import (
    Answer,
    ServerInfo,
    read_answer,
    write_answer,
    write_truncated,
)
from coordinator.gateways.dns.queries import (
    AXFR,
    BADVERS,
    IN,
    IXFR,
    RD,
    REFUSED,
    SERVFAIL,
    SRV,
    InvalidQuery,
    Query,
    read_query,
)
from coordinator.gateways.dns.rate_limit import SMALL_SIZE_BYTES_MAX, ResponseRateLimit
from coordinator.gateways.dns.zone import Zone


@dataclass(frozen=True, slots=True)
class Forward:
    """A query that has to be forwarded."""

    query: Query
    packet: bytes


@dataclass(frozen=True, slots=True)
class HostQuery:
    """A query that can be answered after looking up `answer.hosts`."""

    query: Query
    answer: Answer


Pending = Forward | HostQuery


class Responder:
    """Answers packets. No packet causes an exception or takes much time."""

    def __init__(
        self,
        zone: Zone | None,
        info: ServerInfo,
        rates: ResponseRateLimit | None,
        *,
        looks_up_hosts: bool = False,
    ) -> None:
        """If `zone` is None, all queries are forwarded. `rates` may be None if client addresses can't be forged.

        `looks_up_hosts` says whether the caller resolves host names. If it doesn't, instances that only have a host
        name get no address records.
        """
        self._zone = zone
        self._info = info
        self._rates = rates
        self._looks_up_hosts = looks_up_hosts

    def answer_datagram(self, packet: bytes, client: bytes, now_s: float) -> bytes | Pending | None:
        """Returns the reply to a datagram, or None if it gets no reply. `client` is the client's IP address."""
        found = self._answer(packet, client)
        if not isinstance(found, tuple):
            return found
        query, answer = found
        message = write_answer(query, answer, self._info, self.room(query))
        return self.fit(query, message, client, now_s, answer)

    def answer_message(self, packet: bytes, client: bytes = b"") -> bytes | Pending | None:
        """Returns the reply to a message over TCP, or None if it gets no reply."""
        found = self._answer(packet, client)
        if not isinstance(found, tuple):
            return found
        return write_answer(*found, self._info)

    def room(self, query: Query) -> int:
        """Returns the size of the largest datagram for this client."""
        return min(query.udp_size, self._info.udp_size)

    def fit(
        self, query: Query, message: bytes, client: bytes, now_s: float, own: Answer | bool = False
    ) -> bytes:
        """Returns the message if it may be sent as a datagram, or else an answer that asks to use TCP.

        `own` is the message's content if that is at hand, and otherwise whether a node of the cluster wrote it.
        """
        if len(message) <= SMALL_SIZE_BYTES_MAX:
            return message
        question = query.labels, query.type, query.udp_size
        if len(message) <= self.room(query) and (
            self._rates is None or self._rates.admit(client, now_s, len(message), question)
        ):
            return message
        if own and query.type == SRV:
            # HAProxy uses a truncated SRV answer as it is, and would drop all servers for an empty one. This answer
            # gives an attacker nothing, because a query that announces a small size always gets the same.
            answer = read_answer(query, message) if own is True else own
            return write_answer(query, answer, self._info, SMALL_SIZE_BYTES_MAX)
        return write_truncated(query, self._info)

    def fail(self, query: Query) -> bytes:
        """Returns an answer with the error SERVFAIL."""
        return write_answer(query, Answer(SERVFAIL, own=False), self._info)

    def refuse(self, packet: bytes) -> bytes | None:
        """Returns an error reply, so that resolvers ask another server. Returns None if the packet gets no reply."""
        try:
            return self.fail(read_query(packet))
        except InvalidQuery as malformed:
            return malformed.answer

    def complete(self, pending: HostQuery, addresses: Sequence[bytes], *, stream: bool) -> bytes:
        """Returns the answer to a pending query, given the addresses that its host names resolved to.

        `stream` says whether the answer is meant for TCP instead of UDP.
        """
        assert self._zone is not None
        answer = self._zone.complete(pending.query, pending.answer, addresses)
        if stream:
            return write_answer(pending.query, answer, self._info)
        return write_answer(pending.query, answer, self._info, self.room(pending.query))

    def _answer(
        self, packet: bytes, client: bytes
    ) -> tuple[Query, Answer] | Pending | bytes | None:
        try:
            query = read_query(packet, client)
        except InvalidQuery as malformed:
            return malformed.answer
        if query.version:
            return query, Answer(BADVERS, own=False)
        if query.qclass != IN or query.type in (AXFR, IXFR):
            return query, Answer(REFUSED, own=False)
        if self._zone is None:
            return Forward(query, packet)
        if not self._zone.ready:
            return query, Answer(SERVFAIL, own=False)
        answer = self._zone.resolve(query)
        if answer is not None:
            if answer.hosts and self._looks_up_hosts:
                return HostQuery(query, answer)
            return query, answer
        if self._info.recursive and query.flags & RD:
            return Forward(query, packet)
        return query, Answer(REFUSED, own=False)
