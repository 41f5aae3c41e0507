"""Finds out whether a Consul token may read all the data that is to be copied.

Consul omits from its listings the entries that a token may not read, and often does not say so. So this module reads
the token's ACL rules, and verifies that they allow reading everything.
"""

from collections.abc import Iterator, Sequence
from typing import Any

from coordinator.errors import RequestError
from coordinator.gateways.consul.rules import Rule, rules_of
from coordinator.tools.migration.consul_api import SERVERS, Api, Rejected

MANAGEMENT = "00000000-0000-0000-0000-000000000001"
"""The id of the policy that allows everything."""
ACLS_OFF, NOT_FOUND = 401, 404
UNKNOWN = Rule("", "", "deny")
"""A placeholder for rules that this module can't interpret."""


def understood(text: str) -> list[Rule]:
    """Parses a policy's HCL or JSON text into rules. Returns `[UNKNOWN]` if the text can't be parsed."""
    try:
        return rules_of(text)
    except RequestError:
        return [UNKNOWN]


def gaps_in(
    rules: Sequence[Rule], prefix: str, *, services: bool, vouched: bool = False
) -> Iterator[str]:
    """Yields each reason why `rules` may hide keys under `prefix` or, with `services`, services and nodes.

    `vouched` means that the user gave --token-reads-all. Then only rules that explicitly deny a part of the data count.
    """
    if UNKNOWN in rules and not vouched:
        yield "has a rule that may deny something"
    wanted = {"key": prefix} | ({"service": "", "node": ""} if services else {})
    for kind, start in wanted.items():
        own = [rule for rule in rules if rule.resource in (kind, f"{kind}_prefix")]
        covering = [r for r in own if r.resource != kind and start.startswith(r.name)]
        # The rule with the longest prefix decides. If prefixes are equally long, `deny` wins.
        deciding = max(covering, key=lambda r: (len(r.name), r.policy == "deny"), default=None)
        if not vouched and (deciding is None or deciding.policy == "deny"):
            yield f'has no rule that lets it read {kind}_prefix "{start}"'
        for rule in own:
            if rule.policy == "deny" and rule not in covering and rule.name.startswith(start):
                yield f'is denied {rule.resource} "{rule.name}"'


def _rules_of_token(api: Api, token: dict[str, Any]) -> list[Rule]:
    """Returns the rules of a token's policies and roles. Raises Rejected if they can't be read."""
    links = list(token.get("Policies") or ())
    for role in token.get("Roles") or ():
        links += _read(api, "role", role["ID"]).get("Policies") or ()
    # A legacy token has its rules in an older syntax, which is not parsed here. If they contain the word `deny`, assume
    # that they may hide data.
    rules = [UNKNOWN] * ("deny" in (token.get("Rules") or ""))
    for id in {link["ID"] for link in links}:
        if id == MANAGEMENT:
            rules += (Rule(f"{kind}_prefix", "", "write") for kind in ("key", "service", "node"))
            continue
        policy = _read(api, "policy", id)
        local = bool(policy.get("Datacenters"))
        rules += (r for r in understood(policy["Rules"]) if r.policy == "deny" or not local)
    return rules


def _read(api: Api, kind: str, id: str) -> dict[str, Any]:
    found = api.ask("GET", f"acl/{kind}/{id}").document
    if not isinstance(found, dict):
        raise Rejected(f"{api.name} has no {kind} {id}", 403, "")
    return found


def omissions_of(api: Api, prefix: str, *, services: bool, vouched: bool) -> Iterator[str]:
    """Yields each reason why listings may be incomplete. `vouched` is --token-reads-all. Raises StoreError."""
    if (account := api.own_account(prefix)) is not None:
        if not account["SeesAllKeys"] or (services and not account["SeesAllServices"]):
            yield f"the token for {api.name} may not read all keys{' and services' * services}"
        return
    advice = (
        'give a token that reads all and has acl = "read", or vouch for it with --token-reads-all'
    )
    token = None
    try:
        token = api.ask("GET", "acl/token/self").document
        if isinstance(token, dict):
            for gap in gaps_in(
                _rules_of_token(api, token), prefix, services=services, vouched=vouched
            ):
                yield f"the token for {api.name} {gap}: {advice}"
    except Rejected as refusal:
        if not (vouched or refusal.status == ACLS_OFF or _is_older_and_open(api, refusal.status)):
            yield f"{api.name} has ACLs, and does not show what they hide from this caller: {advice}"
    # The servers may enforce ACLs even if the agent reports that ACLs are off. The service `consul` always exists, so
    # if it is not listed, ACLs are hiding data.
    if (services or not (token or vouched)) and SERVERS not in api.services([]):
        yield f"{api.name} does not list the service {SERVERS!r}, so its ACLs hide things: {advice}"


def _is_older_and_open(api: Api, status: int) -> bool:
    """Returns whether the server is an old Consul that can't show a token's rules, but hides nothing.

    `status` is the HTTP status with which the server refused to show the rules.
    """
    try:
        api.ask("GET", "acl/list")
    except Rejected as refusal:
        return status == NOT_FOUND and refusal.status in (ACLS_OFF, NOT_FOUND)
    # `acl/list` succeeds only for a management token. Such a token can read everything. If the request for the rules
    # got a 404, the server is a Consul before 1.4, which lacks that endpoint.
    return status == NOT_FOUND
