"""Decides whose writes may affect a service or a machine.

Access rights protect the keys of a service. But two kinds of data in the catalog have effects beyond their own keys.
One kind is the additional service names under which an instance is found, such as Eureka's VIP addresses. The other
kind is the *record* of a machine, whose health checks and metadata affect every instance on that machine. A record is
stored like an instance of the special service NODES: it has a *definition* key, and other keys for its state and its
check results.

Whether such data takes effect depends on the rights of the user who wrote it (its *author*), whichever API the author
used. The decision uses all rights that the author has had at any time since the write. So taking rights away, or
deleting a user, does not change the effect of anything that is stored. Without authentication, everybody has all
rights.
"""

from collections.abc import Iterable, Sequence
from itertools import chain, pairwise

from coordinator.catalog.instances import DEFINITIONS, NODES, ROOT, ROOT_END, Instance
from coordinator.node.interface import State
from coordinator.state import former_rights
from coordinator.state.accounts import Need, Rights, needs_of
from coordinator.state.commands import Op, Put, Selector
from coordinator.state.model import DELETED, SYSTEM, Access, KeyValue
from coordinator.state.results import Failure
from coordinator.state.view import prefix_end, with_prefix
from coordinator_common.services import service_rules as rules

_MACHINES = rules.MACHINES.encode()
_RECORDS, _RECORDS_END = ROOT + f"{NODES}/".encode(), ROOT + f"{NODES}0".encode()


def _definition(service: str, id: str) -> bytes:
    return ROOT + f"{service}/{DEFINITIONS}/{id}".encode()


def _write(key: bytes) -> Need:
    return Need(Access.WRITE, key, key + b"\0")


def author_of(state: State, instance: Instance) -> str:
    """Returns the user who wrote an instance's definition.

    Returns the placeholder SYSTEM if the definition was written without authentication, and the placeholder DELETED if
    the author is unknown or was deleted.
    """
    if instance.proxy:
        # The author of a proxy is unknown. Proxies are stored in the service's settings key, and the last writer of
        # that key may only have changed another setting.
        return DELETED
    return author_at(state, _definition(instance.service, instance.id), instance.mod_revision)


def author_at(state: State, key: bytes, revision: int) -> str:
    """Like `author_of`, but returns the author of `key` as of `revision`. It must be a key that only users write."""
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
    """Returns whether the version `kv` of a key may be a mere side effect, and not a user's write of its value.

    Such a version has the same value as its predecessor, `before`. It is created when the end of a Consul session
    releases the key, or when a znode gets a new ACL.
    """
    acls = [each.znode.aversion if each.znode else 0 for each in (kv, before)]
    return kv.value == before.value and (kv.session == 0 != before.session or acls[0] != acls[1])


def registering(service: str) -> Need:
    """Returns the access that a user needs to register instances of a service. `service` is spelled as in keys."""
    prefix = _definition(service, "")
    return Need(Access.WRITE, prefix, prefix_end(prefix))


def may_change(rights: Rights, instance: Instance) -> bool:
    """Returns whether these rights allow writing the definition of an instance."""
    return rights.allow(_write(_definition(instance.service, instance.id)))


def owns(rights: Rights, machine: str) -> bool:
    """Returns whether these rights make a user an owner of a machine.

    An owner may write the machine's key below /system/machines/. A record that an owner has written applies to all
    services on the machine. `machine` is the machine's name as it is spelled in keys.
    """
    # A user who may write all services owns every machine, because there is no other team whose services the user could
    # harm.
    everything = Need(Access.WRITE, ROOT, ROOT_END)
    return rights.allow(_write(_MACHINES + machine.encode())) or rights.allow(everything)


def is_owned(state: State, record: Instance) -> bool:
    """Returns whether a machine's record was written by an owner of that machine."""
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

    Rights *cover* a service if a record that is written with these rights applies to the service. The rights of a
    machine's owner cover all services on the machine. Any other rights cover only the services whose keys they allow
    writing. `machine` is the machine's name as it is spelled in keys.
    """
    if owns(rights, machine) or owns(others, machine):
        return owns(rights, machine)
    parts = others.within(Access.WRITE, with_prefix(ROOT))
    return all(rights.allow(Need(Access.WRITE, part.key, part.end or None)) for part in parts)


def must_restate(state: State, user: str, record: KeyValue, machine: str) -> bool:
    """Returns whether the author of a machine's record must rewrite its definition before changing its other keys.

    That is so if `user` is the author and has lost rights since writing the record, unless the user owned the machine.
    The record still takes effect with the lost rights, so a change of its state or check results would affect services
    that the user may no longer write. Once the user has written the definition again, only the present rights count,
    and the user may change the other keys.
    """
    if author_at(state, record.key, record.mod_revision) != user:
        return False
    authority = _authority_at(state, record.key, record.mod_revision)
    return not (
        owns(authority, machine) or includes(state.accounts.rights(user), authority, machine)
    )


def missing_ownership(
    state: State, user: str, op: Op | None, sessions: Sequence[int] = ()
) -> Need | None:
    """Returns the right that a user lacks to change the records of machines; None if no right is missing.

    The records in question are those that `op` would change, or that would be deleted if `sessions` ended.

    To change a record, a user needs rights that cover at least the services that the rights of its author cover. This
    is checked for every write through every API. Without the check, a user with fewer rights could delete or replace a
    record, and so affect the services of others.
    """
    if type(op) is Put and not (sessions or op.sequence or op.key.startswith(_RECORDS)):
        return None  # This is the most frequent write, and it changes only its key.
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
