"""Who may speak for a service or a machine.

Rights protect the keys of a service. But two things in the catalog reach beyond their own keys: the further names of an
instance, and the record of a machine, which concerns all that runs there. They count by the rights of their authors,
however they were written: by all that an author has had since the write. So taking rights away, or deleting a user,
changes nothing that is stored. Without authentication, everybody has all rights.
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
    """Returns the user who wrote a definition. SYSTEM: it is older than authentication; DELETED: unknown, or gone."""
    if instance.proxy:
        # Whoever changes another of the service's settings writes it again.
        return DELETED
    return author_at(state, _definition(instance.service, instance.id), instance.mod_revision)


def author_at(state: State, key: bytes, revision: int) -> str:
    """Like `author_of`, for a version of any key that only users write."""
    author, revision = _last_write(state, key, revision)
    return author if author == SYSTEM or state.accounts.owns(author, revision) else DELETED


def authority_of(state: State, instance: Instance) -> Rights:
    """Returns the rights by which a definition counts. Its author may have lost them since."""
    if instance.proxy:
        return state.accounts.rights(DELETED)
    return _authority_at(state, _definition(instance.service, instance.id), instance.mod_revision)


def _authority_at(state: State, key: bytes, revision: int) -> Rights:
    author, revision = _last_write(state, key, revision)
    if author == SYSTEM:
        return state.accounts.rights(SYSTEM)
    return former_rights.since(state.accounts, author, revision)


def _last_write(state: State, key: bytes, revision: int) -> tuple[str, int]:
    """Returns the name under which a user last wrote a key, up to a revision, and the revision of that."""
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
    """Whether a version may come from the end of one of Consul's sessions, or from a new ACL."""
    acls = [each.znode.aversion if each.znode else 0 for each in (kv, before)]
    return kv.value == before.value and (kv.session == 0 != before.session or acls[0] != acls[1])


def registering(service: str) -> Need:
    """Returns the access by which a user may register a service. The name is portable."""
    prefix = _definition(service, "")
    return Need(Access.WRITE, prefix, prefix_end(prefix))


def may_change(rights: Rights, instance: Instance) -> bool:
    """Returns whether these rights allow writing a definition."""
    return rights.allow(_write(_definition(instance.service, instance.id)))


def owns(rights: Rights, machine: str) -> bool:
    """Returns whether these rights are those of a machine's owner. `machine`: a portable id."""
    # Who may register every service has no other team to harm.
    everything = Need(Access.WRITE, ROOT, ROOT_END)
    return rights.allow(_write(_MACHINES + machine.encode())) or rights.allow(everything)


def is_owned(state: State, record: Instance) -> bool:
    """Returns whether a machine's record was written by an owner."""
    return owns(authority_of(state, record), record.id)


def counts_for(state: State, record: Instance, services: Iterable[str]) -> bool:
    """Returns whether a machine's record was written by an owner, or with the right to register all these services."""
    rights = authority_of(state, record)
    others = (registering(service) for service in services if service != NODES)
    return owns(rights, record.id) or all(map(rights.allow, others))


def includes(rights: Rights, others: Rights, machine: str) -> bool:
    """Returns whether rights speak for all services on a machine for which others do. `machine`: a portable id."""
    if owns(rights, machine) or owns(others, machine):
        return owns(rights, machine)
    parts = others.within(Access.WRITE, with_prefix(ROOT))
    return all(rights.allow(Need(Access.WRITE, part.key, part.end or None)) for part in parts)


def must_restate(state: State, user: str, record: KeyValue, machine: str) -> bool:
    """Returns whether a user has lost rights by which its own record counts, which were not those of an owner.

    It may write the definition again, which then counts for less, and only after that the record's other keys.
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
    """Returns what a user lacks to change the records that an operation, or the end of sessions, would change.

    An author is of no use once its key is deleted or replaced, so this is checked for every write of every interface.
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
