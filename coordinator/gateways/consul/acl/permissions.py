"""Translates the rules of a policy to permissions. What these can't express is refused."""

from __future__ import annotations

import re
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate

from coordinator.errors import RequestError, Status
from coordinator.gateways.consul.rules import Rule, rules_of
from coordinator.state.accounts import Need
from coordinator.state.commands import Selector
from coordinator.state.consul.sessions import ROOT
from coordinator.state.model import Access, Permission
from coordinator.state.view import bounds, with_prefix
from coordinator_client._shared import purposes
from coordinator_client._shared import service_rules as services
from coordinator_client.errors import InvalidArgument

RULES_MAX = 256

_ACCESS = {"read": Access.READ, "list": Access.READ, "write": Access.READ_WRITE}
_OF_EVERY_USER = {
    *(("session", "read"), ("session", "write")),
    *(("agent", "read"), ("operator", "read")),
}
_FOLDERS = {"event_prefix": ROOT + b"events/", "query_prefix": ROOT + b"queries/"}
"""As in `events.py` and `prepared_queries.py`, which a worker process should not have to import."""
_NODES = with_prefix(f"{services.ROOT}{services.NODES}/".encode())
_SERVICE_PREFIX = re.compile(r"[a-z0-9-]{0,63}")


def permissions_of(text: str, consul_prefix: str) -> list[Permission]:
    """Returns the permissions for the rules of a policy. A job for a worker process. Raises RequestError."""
    return granted_by(rules_of(text), consul_prefix)


def granted_by(rules: Sequence[Rule], consul_prefix: str) -> list[Permission]:
    """Returns the permissions for rules. Raises RequestError."""
    found = dict[Selector, Access]()
    if len(rules) > RULES_MAX:
        raise _refusal(Status.INVALID_ARGUMENT, f"A policy may have {RULES_MAX} rules")
    for rule in rules:
        try:
            for keys, access in _grants(rule, consul_prefix):
                found[keys] = Access(found.get(keys, access) | access)
        except (InvalidArgument, UnicodeError) as error:
            raise _refusal(Status.INVALID_ARGUMENT, f"{_shown(rule)}: {error}") from None
    return [Permission(keys.key, keys.end, access) for keys, access in found.items()]


def _grants(rule: Rule, consul_prefix: str) -> Iterator[tuple[Selector, Access]]:
    resource, name, policy = rule
    if policy == "deny":
        raise _unsupported(rule, "permissions only allow, so name what is allowed")
    if policy not in _ACCESS:
        raise InvalidArgument("the policy must be read, list, write or deny")
    access, kind = _ACCESS[policy], resource.removesuffix("_prefix")
    select = Selector if kind == resource else with_prefix
    writes = access is Access.READ_WRITE
    if kind == "key":
        yield select((consul_prefix + name).encode()), access
    elif resource == "service" and services.portable_service(name) != services.NODES:
        yield from _of_purpose(purposes.DISCOVER, name)
        yield from _of_purpose(purposes.REGISTER, name) if writes else ()
    elif resource == "service_prefix" and _SERVICE_PREFIX.fullmatch(name):
        every = with_prefix((services.ROOT + name).encode())
        yield every, Access.READ
        yield from ((part, access) for part in _without_nodes(every) if writes)
    elif kind == "node" and not writes:
        # Whoever sees an instance sees its node. This only lets `require_additive` find the rule.
        machine = name and services.portable_id(name.lower())
        yield select((services.MACHINES + machine).encode()), access
    elif resource == "node" and name:
        yield from _of_purpose(purposes.MACHINE, name)
    elif resource == "node_prefix" and not name:
        yield from ((with_prefix(services.MACHINES.encode()), access), (_NODES, access))
    elif resource in _FOLDERS and not name:
        yield with_prefix(_FOLDERS[resource]), access
    elif (kind, policy) not in _OF_EVERY_USER:
        raise _unsupported(rule, "it has no counterpart; see `coordctl role grant`")


def _of_purpose(purpose: purposes.Purpose, name: str) -> Iterator[tuple[Selector, Access]]:
    for keys, access in purpose.grants(name).items():
        selector = with_prefix(keys.key) if keys.prefix else Selector(keys.key)
        yield selector, Access.READ if access == purposes.READ else Access.READ_WRITE


def _without_nodes(every: Selector) -> list[Selector]:
    """Who may write all services and the records of nodes would own every machine."""
    if not _NODES.key.startswith(every.key):
        return [every]
    assert _NODES.end is not None
    return [Selector(every.key, _NODES.key), Selector(_NODES.end, every.end)]


def require_additive(permissions: Iterable[Permission]) -> None:
    """Raises RequestError if rules let a token only read a part of what others let it write.

    In Consul the rule with the longest prefix decides, also among several policies. Here, the token could write.
    """
    reads, writes = set[tuple[bytes, bytes]](), set[tuple[bytes, bytes]]()
    for each in permissions:
        low, high = bounds(Selector(each.key, each.end))
        (writes if each.access & Access.WRITE else reads).add((low, high or b"\xff"))
    written = sorted(writes)
    reach = list(accumulate((high for _, high in written), max))
    for low, high in reads - writes:
        for edge in (low, high):
            if (before := bisect_left(written, (edge, b""))) and reach[before - 1] > edge:
                raise _refusal(
                    Status.UNIMPLEMENTED,
                    f"A rule to only {Need(Access.READ, low, high)} is not supported within a wider rule to write: "
                    "permissions add up, so name what may be written",
                )


def _shown(rule: Rule) -> str:
    return f"The rule {rule.resource[:50]} {rule.name[:200]!r} with the policy {rule.policy[:50]!r}"


def _unsupported(rule: Rule, why: str) -> RequestError:
    return _refusal(Status.UNIMPLEMENTED, f"{_shown(rule)} is not supported: {why}")


def _refusal(status: Status, text: str) -> RequestError:
    return RequestError(status, "INVALID_RULES", text)
