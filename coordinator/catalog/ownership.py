"""Decides whose writes count for a service or a machine.

Rights protect the keys of a service. But two things in the catalog have effects beyond their own keys. One is the
further names of an instance, such as Eureka's VIP addresses. The other is the *record* of a machine: an instance of the
service NODES with the machine's checks and metadata, which concern every instance on that machine.

Whether these two take effect depends on the rights of the user who wrote them (their *author*), through whichever
interface. All rights count that the author has had at any time since the write. So taking rights away, or deleting a
user, does not change the effect of anything that is stored. Without authentication, everybody has all rights.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import chain, pairwise

from coordinator.catalog.instances import DEFINITIONS, NODES, ROOT, ROOT_END, Instance
from coordinator.node.interface import State
from coordinator.state import former_rights
from coordinator.state.accounts import Need, Rights, needs_of
from coordinator.state.commands import Op, Selector
from coordinator.state.model import DELETED, SYSTEM, Access, KeyValue
from coordinator.state.results import Failure
from coordinator.state.view import prefix_end, with_prefix
from coordinator_common import service_rules as rules

_MACHINES = rules.MACHINES.encode()
_RECORDS, _RECORDS_END = ROOT + f"{NODES}/".encode(), ROOT + f"{NODES}0".encode()


def _definition(service: str, id: str) -> bytes:
    return ROOT + f"{service}/{DEFINITIONS}/{id}".encode()


def _write(key: bytes) -> Need:
    return Need(Access.WRITE, key, key + b"\0")


def author_of(state: State, instance: Instance) -> str:
    """Returns the user who wrote an instance's definition.

    Returns SYSTEM if the definition was written without authentication, and DELETED if the author is unknown or was
    deleted.
    """
    if instance.proxy:
        # The author of a proxy is unknown. Proxies are stored in the service's settings key, so whoever changes any
        # other setting writes them again.
        return DELETED
    return author_at(state, _definition(instance.service, instance.id), instance.mod_revision)


def author_at(state: State, key: bytes, revision: int) -> str:
    """Like `author_of`, for a version of any key that only users write."""
    author, revision = _last_write(state, key, revision)
    return author if author == SYSTEM or state.accounts.owns(author, revision) else DELETED


def authority_of(state: State, instance: Instance) -> Rights:
    """Returns all rights that the author of a definition has had since writing it, including rights lost since."""
    if instance.proxy:
        return state.accounts.rights(DELETED)
    return _authority_at(state, _definition(instance.service, instance.id), instance.mod_revision)


def _authority_at(state: State, key: bytes, revision: int) -> Rights:
    author, revision = _last_write(state, key, revision)
    if author == SYSTEM:
        return state.accounts.rights(SYSTEM)
    return former_rights.since(state.accounts, author, revision)


def _last_write(state: State, key: bytes, revision: int) -> tuple[str, int]:
    """Returns the author and the revision of the last write of a key by a user, at or before `revision`."""
    if not state.accounts.enabled:
        return SYSTEM, revision
    changes = state.changes(Selector(key), revision + 1)
    assert not isinstance(changes, Failure)
    for kv, before in pairwise(chain((kv for kv, _ in changes), [None])):
        if kv is None or not kv.version:
            break
        author = "" if kv.stamp is None else kv.stamp.author
        if author != SYSTEM and not (before and _only_moved(kv, before)):
            return author or SYSTEM, kv.mod_revision
    return DELETED, revision


def _only_moved(kv: KeyValue, before: KeyValue) -> bool:
    """Returns whether a version may be a mere side effect, which kept the value that `before` had.

    The end of a Consul session makes such a version, and so does a new ACL of a znode.
    """
    acls = [each.znode.aversion if each.znode else 0 for each in (kv, before)]
    return kv.value == before.value and (kv.session == 0 != before.session or acls[0] != acls[1])


def registering(service: str) -> Need:
    """Returns the access that a user needs to register instances of a service. `service` is the portable name."""
    prefix = _definition(service, "")
    return Need(Access.WRITE, prefix, prefix_end(prefix))


def may_change(rights: Rights, instance: Instance) -> bool:
    """Returns whether these rights allow writing a definition."""
    return rights.allow(_write(_definition(instance.service, instance.id)))


def owns(rights: Rights, machine: str) -> bool:
    """Returns whether these rights make a user an owner of a machine. `machine` is the machine's portable id."""
    # A user who may write all services owns every machine, because there is no other team whose services the user could
    # harm.
    everything = Need(Access.WRITE, ROOT, ROOT_END)
    return rights.allow(_write(_MACHINES + machine.encode())) or rights.allow(everything)


def is_owned(state: State, record: Instance) -> bool:
    """Returns whether a machine's record was written by an owner."""
    return owns(authority_of(state, record), record.id)


def counts_for(state: State, record: Instance, services: Iterable[str]) -> bool:
    """Returns whether a machine's record applies to all these services.

    It does if its author owned the machine, or had the right to register each of the services.
    """
    rights = authority_of(state, record)
    others = (registering(service) for service in services if service != NODES)
    return owns(rights, record.id) or all(map(rights.allow, others))


def includes(rights: Rights, others: Rights, machine: str) -> bool:
    """Returns whether `rights` cover every service on a machine that `others` cover.

    The rights of the machine's owner cover all services on it. Other rights cover the service keys that they may write.
    `machine` is the machine's portable id.
    """
    if owns(rights, machine) or owns(others, machine):
        return owns(rights, machine)
    parts = others.within(Access.WRITE, with_prefix(ROOT))
    return all(rights.allow(Need(Access.WRITE, part.key, part.end or None)) for part in parts)


def must_restate(state: State, user: str, record: KeyValue, machine: str) -> bool:
    """Returns whether a user must write its own record of a machine again before changing the record's other keys.

    That is so if the record still counts with rights that the user has lost since, unless those were the rights of the
    machine's owner. The user may write the record's definition again, which then counts only with the present rights.
    Only after that may the user change the record's other keys.
    """
    if author_at(state, record.key, record.mod_revision) != user:
        return False
    authority = _authority_at(state, record.key, record.mod_revision)
    return not (
        owns(authority, machine) or includes(state.accounts.rights(user), authority, machine)
    )


def missing_ownership(
    state: State, user: str, op: Op | None, sessions: Iterable[int] = ()
) -> Need | None:
    """Returns the right that a user lacks to change the records of machines; None if no right is missing.

    The records in question are those that `op` would change, or that would be deleted if `sessions` ended.

    This is checked for every write of every interface. Judging a record by its author would be no protection if a user
    with fewer rights could delete or replace the record.
    """
    rights = state.accounts.rights(user)
    if rights.root or not rights.within(Access.WRITE, Selector(_RECORDS, _RECORDS_END)):
        return None
    owned = (_write(key) for id in sessions for key in state.session_keys(id))
    for access, low, high in chain(() if op is None else needs_of(op), owned):
        if access is not Access.WRITE or low >= _RECORDS_END or (high and high <= _RECORDS):
            continue
        kind, _, rest = low.removeprefix(_RECORDS).partition(b"/")
        id, slash, _ = rest.partition(b"/")
        end = b"%s%s/%s0" % (_RECORDS, kind, id) if slash else low + b"\0"
        if low < _RECORDS or high is None or high > end:
            every = Need(Access.WRITE, _MACHINES, prefix_end(_MACHINES))
            if not rights.allow(every) and not rights.allow(Need(Access.WRITE, ROOT, ROOT_END)):
                return every
        elif record := state.get(_definition(NODES, machine := id.decode(errors="replace"))):
            if includes(rights, _authority_at(state, record.key, record.mod_revision), machine):
                continue
            if low != record.key or not must_restate(state, user, record, machine):
                return _write(_MACHINES + id)
    return None
