"""What an agent serves while it can't ask the cluster: Consul's `down_policy`, and the limits on old answers."""

from __future__ import annotations

import asyncio
import math
import re

from aiohttp import hdrs, web

from coordinator.agent.config import TOKEN_TTL_S
from coordinator.agent.host import Host
from coordinator.gateways.consul.calls import lag_s_max_of
from coordinator.gateways.consul.errors import UNKNOWN_TOKEN, ConsulError
from coordinator.gateways.consul.services.host_protocol import RIGHTS

TOKENS_MAX = 4_096

_DISCOVERY = ("/v1/catalog/", "/v1/health/")
_DIRECTIVE = re.compile(r"(max-age|stale-if-error|must-revalidate)(?:=([0-9]{1,12}))?")


def _policy(host: Host) -> str:
    """Returns the down policy; empty if tokens don't count."""
    known, options = host.sync.authentication, host.options
    return options.down_policy if known or (known is None and options.expects_tokens) else ""


def trust_s(host: Host) -> float:
    """Returns for how long the agent may go by what it knows of a token."""
    return host.options.token_ttl_s if _policy(host) == "deny" else math.inf


def ages_s_max(host: Host, request: web.Request) -> tuple[float, float]:
    """Returns how old the answer to a read may be: from a node, and from the agent's memory. Raises ConsulError."""
    query, options = request.query, host.options
    lag_s = kept_s = lag_s_max_of(query)
    if "cached" in query and options.http_config.use_cache:
        given = dict(_DIRECTIVE.findall(request.headers.get(hdrs.CACHE_CONTROL, "").lower()))
        fresh_s = 0 if "must-revalidate" in given else float(given.get("max-age") or math.inf)
        kept_s = min(lag_s or math.inf, max(fresh_s, float(given.get("stale-if-error") or 0)))
    elif not lag_s and "leader" not in query and request.path.startswith(_DISCOVERY):
        lag_s = kept_s = max(options.discovery_max_stale.seconds, 0)
    return min(lag_s, trust_s(host)), min(kept_s, trust_s(host))


def staleness(lag_s_max: float) -> list[str]:
    """Returns the parameters with which a node may give an answer of this age. Earlier releases only know `stale`."""
    limit = [f"max_stale={lag_s_max:.9f}s"] if lag_s_max < math.inf else []
    return ["stale", *limit] if lag_s_max > 0 else []


class KnownTokens:
    """Remembers when the cluster has last accepted each token."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._accepted_at: dict[str, float] = {}

    async def require(self, given: str) -> None:
        """Raises ConsulError if a caller's token has ended, or can't be checked and the down policy refuses that."""
        host, now_s = self._host, asyncio.get_running_loop().time()
        policy, ttl_s = _policy(host), host.options.token_ttl_s
        # `Rights` asks the cluster again after the default TTL by itself.
        if not (policy or ttl_s < TOKEN_TTL_S) or host.is_recovery_token(given):
            return
        token = host.token_of_caller(given)
        if now_s - self._accepted_at.get(token, -math.inf) <= ttl_s:
            return
        if (not host.nodes.down and await self._check(token, now_s)) or not policy:
            return
        # These were accepted before the agent was restarted.
        earlier = (
            host.token_of_caller(each.token)
            for each in host.registry.remembered().services.values()
        )
        if policy == "deny" or not (token in self._accepted_at or token in earlier):
            why = f"no node can be reached, and acl.down_policy is {policy}"
            raise ConsulError(403, f"{UNKNOWN_TOKEN}: {why}")

    async def _check(self, token: str, now_s: float) -> bool:
        """Returns whether the cluster has answered. Raises ConsulError if it refuses the token."""
        try:
            await self._host.sync.ask("PUT", RIGHTS, b"[]", token)
        except ConsulError as error:
            if error.code != 403:
                return False
            self._accepted_at.pop(token, None)
            raise
        self._accepted_at.pop(token, None)
        self._accepted_at[token] = now_s
        if len(self._accepted_at) > TOKENS_MAX:
            del self._accepted_at[next(iter(self._accepted_at))]
        return True
