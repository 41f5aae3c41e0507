"""Translates the rules of a Consul policy to permissions. Rules that permissions can't express are refused.

In Consul, the rule with the longest matching name decides, so a narrow rule can restrict a wide rule. Our permissions
can only grant access. To get the same effect, the narrow rule's key range is cut out of the wide rule's range.

This only works within one policy, because each token may combine different policies. `require_additive` therefore
refuses a combination in which one policy would have to restrict another.
"""

import re
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate
from typing import NamedTuple

from coordinator.errors import RequestError, Status
from coordinator.gateways.consul.rules import Rule, rules_of
from coordinator.state.accounts import Need
from coordinator.state.commands import Selector
from coordinator.state.consul.sessions import ROOT
from coordinator.state.model import Access, Permission
from coordinator.state.view import bounds, with_prefix
from coordinator_client.errors import InvalidArgument
from coordinator_common import purposes
from coordinator_common.services import service_rules as services

RULES_MAX = 256
AGENTS = b"/system/agents/"
"""The prefix of the keys that stand for agents. It is followed by the agent's host name, converted for use in keys.

These keys are never stored. They only appear in permissions, where access to the key means access to the agent.
"""
ACL, OPERATOR = ROOT + b"rights/acl", ROOT + b"rights/operator"
"""The keys whose permissions stand for the rules `acl` and `operator`; see `administration.py`."""

_DENY = Access(0)
_ACCESS = {"deny": _DENY, "read": Access.READ, "list": Access.READ, "write": Access.READ_WRITE}
_OF_EVERY_USER = ("session", "node", "agent", "operator")
"""The resources that every token may read, at least in part."""
_WITHOUT_FUNCTION = ("keyring", "mesh", "peering")
_ENTERPRISE = ("namespace", "namespace_prefix", "partition", "partition_prefix")
"""The blocks of a policy that only Consul Enterprise supports. They are ignored, as in Consul's free edition."""
_FOLDERS = {"event_prefix": ROOT + b"events/", "query_prefix": ROOT + b"queries/"}
"""The key prefixes of events and prepared queries.

They are repeated here, so that a worker process need not import `events.py` and `prepared_queries.py`.
"""
_NODES = with_prefix(f"{services.ROOT}{services.NODES}/".encode())
_SERVICE_PREFIX = re.compile(r"[A-Za-z0-9_.-]{0,63}")
_NODE_PREFIX = re.compile(r"[A-Za-z0-9._-]{0,100}")
_MARKS = ROOT + b"rules/"
"""The prefix of marker permissions, which record the original range of a rule for `require_additive`.

The prefix is followed by the rule's access level and a key. A rule gets a marker if it denies access, or if a narrower
rule was cut out of it.
"""
_END = b"\xff"
"""An upper bound for the keys of all rules. Their names are UTF-8, which never contains this byte."""

_Range = tuple[bytes, bytes]


class _Reach(NamedTuple):
    """A Consul rule, translated to ranges of keys."""

    kind: str
    access: Access
    extent: _Range
    """The rule's main range. Another rule of the same kind is narrower if its extent lies within this range."""
    granted: list[tuple[Selector, Access]]
    concerned: list[_Range]
    """The key ranges that the rule would cover if its access level were `write`."""

    def takes_from(self, other: _Reach) -> Access:
        """Returns the access that this rule takes away from the wider rule `other`."""
        (low, high), (start, end) = self.extent, other.extent
        narrower = start <= low and high <= end and (self.extent != other.extent or not self.access)
        return other.access & ~self.access if narrower and self.kind == other.kind else _DENY


def permissions_of(text: str, consul_prefix: str) -> list[Permission]:
    """Returns the permissions for the rules of a policy. Runs in a worker process. Raises RequestError."""
    return granted_by(rules_of(text, ignored=_ENTERPRISE), consul_prefix)


def granted_by(rules: Sequence[Rule], consul_prefix: str) -> list[Permission]:
    """Translates parsed rules to permissions. Raises RequestError."""
    found = dict[Selector, Access]()
    if len(rules) > RULES_MAX:
        raise _refusal(Status.INVALID_ARGUMENT, f"A policy may have {RULES_MAX} rules")
    reaches = [reach for rule in rules if (reach := _reach(rule, consul_prefix))]
    for reach in reaches:
        for keys, access in _remaining(reach, reaches):
            found[keys] = Access(found.get(keys, access) | access)
    return [Permission(keys.key, keys.end, access) for keys, access in found.items()]


def of_management(consul_prefix: str) -> list[Permission]:
    """Returns the permissions for the rules that `global-management` has in Consul."""
    kinds = ("key", "service", "node", "agent", "event", "query")
    resources = ("acl", "operator", *(f"{kind}_prefix" for kind in kinds))
    return granted_by([Rule(each, "", "write") for each in resources], consul_prefix)


def _reach(rule: Rule, consul_prefix: str) -> _Reach | None:
    kind = rule.resource.removesuffix("_prefix")
    try:
        if (access := _ACCESS.get(rule.policy)) is None:
            raise InvalidArgument("the policy must be read, list, write or deny")
        if kind in _OF_EVERY_USER and not access:
            why = 'every token may read this. Leave the rule out, or give it the policy "read"'
            raise _unsupported(rule, why)
        granted = [*_grants(rule, access, consul_prefix)] if access else []
        every = [_range(keys) for keys, _ in _grants(rule, Access.READ_WRITE, consul_prefix)]
    except (InvalidArgument, UnicodeError) as error:
        raise _refusal(Status.INVALID_ARGUMENT, f"{_shown(rule)}: {error}") from None
    return _Reach(kind, access, every[0], granted, every) if every else None


def _grants(rule: Rule, access: Access, consul_prefix: str) -> Iterator[tuple[Selector, Access]]:
    """Yields the keys that a rule grants, each with its access. The first item is the rule's `_Reach.extent`."""
    resource, name, _ = rule
    kind = resource.removesuffix("_prefix")
    select = Selector if kind == resource else with_prefix
    writes = access is Access.READ_WRITE
    if resource in ("service", "event", "query") and not name:
        return  # As in Consul, the rule grants nothing, because no such resource has an empty name.
    if kind == "key":
        yield select((consul_prefix + name).encode()), access
    elif resource == "service" and services.portable_service(name) != services.NODES:
        yield from _of_purpose(purposes.DISCOVER, name)
        yield from _of_purpose(purposes.REGISTER, name) if writes else ()
    elif resource == "service_prefix" and _SERVICE_PREFIX.fullmatch(name):
        every = with_prefix((services.ROOT + re.sub("[_.]", "-", name.lower())).encode())
        yield every, Access.READ
        yield from ((part, access) for part in _without_nodes(every) if writes)
    elif kind in ("node", "agent"):
        yield from _of_host(rule, access)
    elif resource in _FOLDERS and not name:
        yield with_prefix(_FOLDERS[resource]), access
    elif resource == "acl":
        yield Selector(ACL), access
    elif resource == "operator":
        yield from [(Selector(OPERATOR), access)] if writes else ()
    elif kind != "session" and resource not in _WITHOUT_FUNCTION:
        raise _unsupported(rule, _advice(kind))


def _of_host(rule: Rule, access: Access) -> Iterator[tuple[Selector, Access]]:
    resource, name, policy = rule
    prefix, id = resource.endswith("_prefix"), name and services.portable_id(name.lower())
    select = with_prefix if prefix else Selector
    if prefix and policy == "write" and not _NODE_PREFIX.fullmatch(name):
        raise _unsupported(rule, "a prefix has up to 100 letters, digits, `.`, `_` and `-`")
    if resource.startswith("agent"):
        yield select(AGENTS + id.encode()), access
        return
    # A user who may see a service instance also sees its Consul node (its machine), so reading a node needs no
    # permission. The read permission is only stored so that `require_additive` can find the rule.
    yield select((services.MACHINES + id).encode()), access
    if access is Access.READ or not (name or prefix):
        return
    if not prefix:
        yield from _of_purpose(purposes.MACHINE, name)
    elif not name:
        yield _NODES, access
    else:
        for folder in services.DEFINITIONS, services.STATES, services.CHECKS:
            yield with_prefix(_NODES.key + f"{folder}/{id}".encode()), access


def _advice(kind: str) -> str:
    if kind in ("event", "query"):
        return f'rights are to all of them, so write `{kind}_prefix ""` in its place'
    return "it has no counterpart. Leave it out, or see `coordctl role grant`"


def _of_purpose(purpose: purposes.Purpose, name: str) -> Iterator[tuple[Selector, Access]]:
    for keys, access in purpose.grants(name).items():
        selector = with_prefix(keys.key) if keys.prefix else Selector(keys.key)
        yield selector, Access.READ if access == purposes.READ else Access.READ_WRITE


def _without_nodes(every: Selector) -> list[Selector]:
    """Returns a key range of services without the keys of Consul nodes, which are stored as a special service.

    Otherwise, a rule that allows writing all services would also allow taking over every Consul node.
    """
    if not _NODES.key.startswith(every.key):
        return [every]
    assert _NODES.end is not None
    return [Selector(every.key, _NODES.key), Selector(_NODES.end, every.end)]


# --- narrower rules -----------------------------------------------------------------------------------


def _range(keys: Selector) -> _Range:
    low, high = bounds(keys)
    return low, high or _END


def _remaining(reach: _Reach, others: Iterable[_Reach]) -> Iterator[tuple[Selector, Access]]:
    """Yields a rule's grants, minus the ranges of narrower rules that allow less.

    This function is also called for each narrower rule, and then yields the grants for the range that was cut out.
    """
    narrower = [(other, taken) for other in others if (taken := other.takes_from(reach))]
    if narrower or not reach.access:
        mark = _MARKS + b"%d" % reach.access
        yield Selector(mark + reach.extent[0], mark + reach.extent[1]), Access.READ
    for keys, access in reach.granted:
        holes = [part for other, taken in narrower if taken & access for part in other.concerned]
        (low, high), cut = _range(keys), False
        for start, end in sorted(holes):
            if start < high and end > low:
                yield from [(Selector(low, start), access)] if low < start else ()
                low, cut = end, True
        if low < high:
            yield Selector(low, high) if cut else keys, access


def require_additive(policies: Iterable[Iterable[Permission]]) -> None:
    """Raises RequestError if one of a token's policies restricts keys for which another policy allows more."""
    every = [*map(_Ranges, policies)]
    for one in every:
        if not (limits := one.limits()):
            continue
        others = [each for each in every if each is not one]
        writes = {keys for each in others for keys in each.writes}
        allowed = writes.union(*(each.reads for each in others)) if one.denied else set()
        covers = {Access.READ: _Cover(writes), _DENY: _Cover(allowed)}
        for keys, access in limits:
            if access and keys in writes:
                continue
            if covers[access].overlaps_edge(keys) or (not access and keys in allowed):
                what = Need(Access.READ, *keys)
                raise _refusal(
                    Status.UNIMPLEMENTED,
                    f"One policy lets a token {'only' if access else 'not'} {what}, and another allows more: this is "
                    "not supported, as policies add up. Put both rules into one policy, or replace the wider "
                    'rule by one for each part that is allowed, such as `key_prefix "app/" { policy = "write" }`',
                )


class _Ranges:
    """The key ranges of a policy's `deny`, `read` and `write` rules, reconstructed from its permissions."""

    def __init__(self, permissions: Iterable[Permission]) -> None:
        found = {access: set[_Range]() for access in (_DENY, Access.READ, Access.READ_WRITE)}
        marks = {_MARKS + b"%d" % access: ranges for access, ranges in found.items()}
        size = len(_MARKS) + 1
        for each in permissions:
            low, high = _range(Selector(each.key, each.end))
            if low[:size] in marks:
                marks[low[:size]].add((low[size:], high[size:]))
            else:
                found[Access(each.access | Access.READ)].add((low, high))
        self.denied, self.reads, self.writes = found.values()

    def limits(self) -> list[tuple[_Range, Access]]:
        """Returns the ranges of the rules that don't allow writing."""
        # A `write` rule for a service includes a read-only permission for the service's settings. That permission is
        # not a restriction, so skip it.
        starts = {low.removesuffix(b"instances/") for low, _ in self.writes if _is_instances(low)}
        reads = (keys for keys in self.reads - self.writes if keys[0] not in starts)
        return [(keys, Access.READ) for keys in reads] + [(keys, _DENY) for keys in self.denied]


def _is_instances(key: bytes) -> bool:
    return key.startswith(services.ROOT.encode()) and key.endswith(b"/instances/")


class _Cover:
    """A set of key ranges, sorted for fast overlap tests."""

    def __init__(self, ranges: Iterable[_Range]) -> None:
        self._ranges = sorted(ranges)
        self._reach = list(accumulate((high for _, high in self._ranges), max))

    def overlaps_edge(self, keys: _Range) -> bool:
        """Returns whether any range in the set extends across the start or the end of `keys`."""
        places = ((bisect_left(self._ranges, (edge, b"")), edge) for edge in keys)
        return any(before and self._reach[before - 1] > edge for before, edge in places)


def _shown(rule: Rule) -> str:
    return f"The rule {rule.resource[:50]} {rule.name[:200]!r} with the policy {rule.policy[:50]!r}"


def _unsupported(rule: Rule, why: str) -> RequestError:
    return _refusal(Status.UNIMPLEMENTED, f"{_shown(rule)} is not supported: {why}")


def _refusal(status: Status, text: str) -> RequestError:
    return RequestError(status, "INVALID_RULES", text)
