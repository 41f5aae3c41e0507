"""Answers the host's DNS queries: from a cluster node, from a recursor, or from a node's remembered answer."""

from __future__ import annotations

import asyncio
import math
import struct
from collections.abc import Sequence
from functools import partial
from ipaddress import ip_address

import structlog

from coordinator.agent.host import AgentHost
from coordinator.agent.memory import LastAnswers
from coordinator.agent.nodes import ANONYMOUS, Reply
from coordinator.agent.outage import KnownTokens, staleness, trust_s
from coordinator.agent.recursors import Recursors
from coordinator.gateways.consul.errors import ConsulError
from coordinator.gateways.consul.services.host_protocol import (
    ADDRESSES_MAX,
    DNS,
    FOLLOWED,
    HOSTS,
    PARTIAL,
)
from coordinator.gateways.dns.forwarding import Address, Forwarder
from coordinator.gateways.dns.messages import STALE_ANSWER, code_of
from coordinator.gateways.dns.names import Labels, read_domain
from coordinator.gateways.dns.queries import (
    AA,
    NOERROR,
    NXDOMAIN,
    OPT,
    QUESTION_AT,
    RA,
    SERVFAIL,
    TC,
    Query,
)
from coordinator.gateways.interface import STALE

ATTEMPT_S = 1.0
QUESTIONS_MAX = 256
"""In progress at the same time; further ones get SERVFAIL, or the last answer."""
REMEMBERED_SIZE_BYTES_MAX = 2 * 1024 * 1024
REFUSED_S = 2.0
"""How long a refused token is not sent again."""
LOG_PERIOD_S = 60.0

_USUAL_DOMAIN = (b"consul",)
_EMPTY_OPTIONS = struct.Struct(">BH6xH")
_HINT = "set acl.tokens.dns to a token with the policy builtin/dns, or let the user dns discover the services"

log = structlog.get_logger()


class Answers(Forwarder):
    """Asks the cluster; and the recursors for names that are not its own."""

    def __init__(self, host: AgentHost, recursors: Sequence[Address], tokens: KnownTokens) -> None:
        self._config = config = host.options.dns_config
        timeout_s, shuffled = config.recursor_timeout.seconds, config.recursor_strategy == "random"
        super().__init__(recursors, timeout_s, QUESTIONS_MAX, shuffled=shuffled)
        self._host = host
        self._tokens = tokens
        self._recursors = Recursors(recursors, timeout_s, QUESTIONS_MAX, shuffled=shuffled)
        self._domain = read_domain(host.options.domain)
        named = filter(None, (host.options.domain, host.options.alt_domain))
        self._domains = sorted(map(read_domain, named), key=len, reverse=True)
        self._remembered: LastAnswers[bytes] = LastAnswers(REMEMBERED_SIZE_BYTES_MAX)
        self._waiting = 0
        self._token = ""
        """That with which the remembered answers were found."""
        self._refused: dict[str, float] = {}
        """The token for DNS, if the cluster has refused it, with the time when it is tried again."""
        self._logged_at: dict[str, float] = {}

    async def ask(self, query: Query, packet: bytes, *, stream: bool) -> bytes | None:
        own = next((each for each in self._domains if query.labels[-len(each) :] == each), ())
        if own or not self._resolvers or query.labels[-1:] == (b"arpa",):
            answer = await self._ask_cluster(query, packet, stream, own)
            if own or not self._resolvers or (answer is not None and code_of(answer) == NOERROR):
                hidden = TC if self._config.enable_truncate is False else 0
                return answer and _with_flags(answer, RA if self._resolvers else 0, hidden)
        return await super().ask(query, packet, stream=stream)

    def _wishes(self, query: Query, stream: bool, own: Labels) -> dict[str, object]:
        """Returns the parameters for the agent's settings. `own`: the domain that the name is in, if any."""
        name = query.labels[: -len(own)]
        found: dict[str, object] = {**self._config.parameters(query, name, stream=stream)}
        if (domain := own or self._domain) != _USUAL_DOMAIN:
            found["domain"] = b".".join(domain).decode()
        return found

    async def _ask_cluster(
        self, query: Query, packet: bytes, stream: bool, own: Labels
    ) -> bytes | None:
        if (token := self._host.token_of_caller(self._host.tokens["dns"])) != self._token:
            self._token, self._remembered = token, LastAnswers(REMEMBERED_SIZE_BYTES_MAX)
        question = query.question.lower(), query.flags, query.edns, query.udp_size, stream
        age_s_max = min(self._config.age_s_max, trust_s(self._host))
        last = self._remembered.get(question, min(age_s_max, self._tokens.age_s_max(token)))
        nodes, answer = self._host.nodes, None
        if (last is None or not nodes.down) and self._waiting < QUESTIONS_MAX:
            self._waiting += 1
            try:
                wishes = self._wishes(query, stream, own)
                parameters = [*(staleness(age_s_max) or ["consistent"]), *["tcp"] * stream]
                parameters += (f"{name}={value}" for name, value in wishes.items())
                reply = await self._find(packet, "&".join(parameters))
                answer = reply.checked()
                if wishes and FOLLOWED not in reply.headers:
                    hint = "upgrade the nodes, and give them a dns_consul_domain"
                    self._warn("a node ignores dns_config and the agent's domains", hint=hint)
            except ConsulError as error:
                if error.code == 403:
                    self._warn("the cluster refuses the agent's DNS queries", reason=error.message)
                    self._remembered.drop(question)
                    return None
            finally:
                self._waiting -= 1
        if answer is not None and (last is None or code_of(answer) != SERVFAIL):
            if code_of(answer) == NXDOMAIN and PARTIAL in reply.headers:
                name = b".".join(query.labels).decode(errors="replace")
                self._warn(
                    "DNS finds no such name, perhaps for lack of rights", name=name, hint=_HINT
                )
            if code_of(answer) in (NOERROR, NXDOMAIN):
                self._remembered.put(question, answer, len(answer))
            return _marked(answer, query, stream) if STALE in reply.headers else answer
        if last is None:
            return None
        # The id, and the case of the name.
        start = packet[:2] + last[0][2:QUESTION_AT] + query.question
        return _marked(start + last[0][len(start) :], query, stream)

    async def _find(self, packet: bytes, parameters: str) -> Reply:
        """Returns the reply of a node. Host names that the recursors don't know are left to the node's resolver."""
        reply = await self._send(packet, parameters + "&hosts" * bool(self._resolvers))
        if hosts := reply.headers.get(HOSTS, "").split():
            found = (await self._recursors.find(hosts))[:ADDRESSES_MAX]
            parameters += "".join(f"&address={ip_address(packed)}" for packed in found)
            reply = await self._send(packet, parameters)
        return reply

    async def _send(self, packet: bytes, parameters: str) -> Reply:
        """Asks with the token for DNS; if that is refused, as the agent, for what the user `dns` may discover."""
        host, token, now = self._host, self._token, asyncio.get_running_loop().time()
        send = partial(host.nodes.read_promptly, "PUT", attempt_s=ATTEMPT_S)
        if now >= self._refused.get(token, now):
            reply = await send(f"{DNS}?{parameters}&own", packet, token=token)
            if reply.status != 403:
                self._refused = {}
                await self._tokens.follow(token)
                return reply
            if token not in self._refused:
                self._remembered = LastAnswers(REMEMBERED_SIZE_BYTES_MAX)
            self._refused = {token: now + REFUSED_S}
            if token != ANONYMOUS:
                reason = reply.body.decode(errors="replace")
                self._warn("the cluster refuses the token for DNS", reason=reason, hint=_HINT)
        return await send(f"{DNS}?{parameters}", packet, token=host.own_token)

    def _warn(self, event: str, **fields: str) -> None:
        now = asyncio.get_running_loop().time()
        if now - self._logged_at.get(event, -math.inf) >= LOG_PERIOD_S:
            self._logged_at[event] = now
            log.warning(event, **fields)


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
