"""Consul's anonymous token, which applies to callers who send no token. It is only stored while it has policies.

Clients can't send the token's real secret. The token therefore applies only when this gateway substitutes it for a
missing token. Other APIs still refuse callers without a token.
"""

from aiohttp import hdrs, web

from coordinator.access import tokens
from coordinator.certificates.names import user_in
from coordinator.gateways.consul.calls import Call
from coordinator.state.accounts import Accounts
from coordinator.state.model import Access, ApiToken

SECRET = "anonymous"
"""The anonymous token's secret as clients see it.

Agents send it for callers without a token, so that these callers don't act as the user in the agent's certificate.
"""
TOKEN = ApiToken("00000000-0000-0000-0000-000000000002", tokens.ANONYMOUS_HASH, "Anonymous Token")


def token_for(accounts: Accounts, request: web.Request, sent: str) -> str:
    """Returns the secret with which to authenticate a request, or an empty string if no Consul token applies.

    `sent` is the token in the request, and may be empty.
    """
    if sent not in ("", SECRET) or accounts.token_with(TOKEN.hash) is None:
        return sent
    if not sent:
        certificate = request.get_extra_info("peercert")
        if hdrs.AUTHORIZATION in request.headers or (certificate and user_in(certificate)):
            return sent
    return tokens.ANONYMOUS_SECRET


def secret_of(call: Call) -> str:
    """Returns the caller's secret for use in a reply. The anonymous token's internal secret is replaced by SECRET."""
    secret = call.caller.metadata.get("token", "")
    return SECRET if secret == tokens.ANONYMOUS_SECRET else secret


def refuse_reader(call: Call) -> None:
    """Raises RequestError if the caller uses the anonymous token, and that token may not write any key.

    Some writes, such as creating a session, are open to every valid token. This function keeps a read-only anonymous
    token from making them.
    """
    if secret_of(call) == SECRET and not call.node.rights.ranges(Access.WRITE):
        raise call.node.refusal(None)
