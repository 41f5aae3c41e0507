"""Finds the answers to the host's DNS queries: from a node, from a recursor, or from what a node last said."""

from __future__ import annotations

import struct
from collections.abc import Sequence

from coordinator.agent.host import Host
from coordinator.agent.memory import LastAnswers
from coordinator.gateways.consul.errors import ConsulError
from coordinator.gateways.consul.services.host_protocol import DNS
from coordinator.gateways.dns.forwarding import Address, Forwarder
from coordinator.gateways.dns.messages import STALE_ANSWER
from coordinator.gateways.dns.names import read_domain
from coordinator.gateways.dns.queries import (
    AA,
    HEADER,
    NOERROR,
    NXDOMAIN,
    OPT,
    QUESTION_AT,
    RA,
    SERVFAIL,
    Query,
)
from coordinator.gateways.interface import STALE

ATTEMPT_S = 1.0
RECURSOR_S = 2.0
QUESTIONS_MAX = 256
"""In progress at the same time; further ones get SERVFAIL, or the last answer."""
REMEMBERED_SIZE_BYTES_MAX = 2 * 1024 * 1024

_EMPTY_OPTIONS = struct.Struct(">BH6xH")


class Answers(Forwarder):
    """Asks the cluster; and the recursors for names that are not its own."""

    def __init__(self, host: Host, recursors: Sequence[Address]) -> None:
        super().__init__(recursors, RECURSOR_S, QUESTIONS_MAX)
        self._host = host
        self._domain = read_domain(host.options.domain)
        self._remembered: LastAnswers[bytes] = LastAnswers(REMEMBERED_SIZE_BYTES_MAX)
        self._waiting = 0

    async def ask(self, query: Query, packet: bytes, *, stream: bool) -> bytes | None:
        own = query.labels[-len(self._domain) :] == self._domain
        if own or not self._resolvers or query.labels[-1:] == (b"arpa",):
            answer = await self._ask_cluster(query, packet, stream)
            if own or not self._resolvers or (answer is not None and _code(answer) == NOERROR):
                return answer and _with_flags(answer, add=RA if self._resolvers else 0)
        return await super().ask(query, packet, stream=stream)

    async def _ask_cluster(self, query: Query, packet: bytes, stream: bool) -> bytes | None:
        question = query.question.lower(), query.flags, query.edns, query.udp_size, stream
        last, nodes, answer = self._remembered.get(question), self._host.nodes, None
        if (last is None or not nodes.down) and self._waiting < QUESTIONS_MAX:
            self._waiting += 1
            try:
                reply = await nodes.ask(
                    "PUT",
                    f"{DNS}?stale{'&tcp' * stream}",
                    packet,
                    token=self._host.own_token,
                    repeatable=True,
                    attempt_s=ATTEMPT_S,
                    patience_s=0,
                )
                answer = reply.checked()
            except ConsulError:
                pass
            finally:
                self._waiting -= 1
        if answer is not None and (last is None or _code(answer) != SERVFAIL):
            if _code(answer) in (NOERROR, NXDOMAIN):
                self._remembered.put(question, answer, len(answer))
            return _marked(answer, query, stream) if STALE in reply.headers else answer
        if last is None:
            return None
        # The id, and the case of the name.
        start = packet[:2] + last[0][2:QUESTION_AT] + query.question
        return _marked(start + last[0][len(start) :], query, stream)


def _code(answer: bytes) -> int:
    return int(HEADER.unpack_from(answer)[1] & 0xF)


def _with_flags(answer: bytes, add: int = 0, remove: int = 0) -> bytes:
    flags = int.from_bytes(answer[2:4]) & ~remove | add
    return answer[:2] + flags.to_bytes(2) + answer[4:]


def _marked(answer: bytes, query: Query, stream: bool) -> bytes:
    """Returns an answer as one that may be outdated: not authoritative, and with an extended error if that fits."""
    room = 65_535 if stream else query.udp_size
    marked = answer[:-2] + STALE_ANSWER
    ends_with_options = _EMPTY_OPTIONS.unpack(answer[-_EMPTY_OPTIONS.size :]) == (0, OPT, 0)
    fits = query.edns and ends_with_options and len(marked) <= room
    return _with_flags(marked if fits else answer, remove=AA)
