"""Moves or deletes the stored results of an instance's health checks when the instance is registered again.

A result that still applies is *moved*: it is written again under the session of the new registration. A result that no
longer applies is deleted. `reregistration.result_changes` decides which is which.
"""

import contextlib
from collections.abc import Collection

from coordinator.catalog.instances import CHECKS, ROOT, split_key
from coordinator.errors import RequestError
from coordinator.node.interface import Node
from coordinator.serving.client_sessions import close_session
from coordinator.state.accounts import Need
from coordinator.state.commands import DeleteRange, Put, Selector, unchanged
from coordinator.state.model import Access, KeyValue, signed_id
from coordinator_common.services import reregistration
from coordinator_common.services.service_reader import StoredValue


class Results:
    """The comparisons and operations that a registration adds to its transaction to move or delete check results."""

    def __init__(self, node: Node, definition: Put, previous: StoredValue | None) -> None:
        """`previous` is the instance's last definition if the program has not restarted since then; otherwise None."""
        self._node = node
        checks = reregistration.checks_of(definition.value)
        found = _stored(node, definition.key, list(checks))
        moved, deleted = reregistration.result_changes(
            previous, definition.value, definition.session, found
        )
        self.compares = tuple(unchanged(found[n].key, found[n].mod_revision) for n in moved)
        self.operations: tuple[Put | DeleteRange, ...] = (
            *(Put(found[name].key, found[name].value, definition.session) for name in moved),
            *(DeleteRange(Selector(found[name].key)) for name in deleted),
        )
        self._reporters = {found[name].session: checks[name].get("ttl_ms") for name in deleted}
        """The session of each deleted result, with the TTL of its check."""

    async def close_sessions(self, deadline: float) -> None:
        """Closes the sessions that only existed for the deleted results. Call this after the transaction.

        A program may repeat its report for a TTL check just by renewing the result's session. When that session is
        closed, the program learns that it must write its result again.
        """
        state = self._node.state
        for id, ttl_ms in self._reporters.items():
            # If the session belongs to another user, closing it fails, and it is left to expire.
            with contextlib.suppress(RequestError):
                session = state.session(id)
                if session and session.ttl_ms == ttl_ms and not state.session_key_count(id):
                    await close_session(self._node, signed_id(id), deadline)


def may(node: Node, access: Access, keys: Collection[bytes]) -> bool:
    """Returns whether the node's user has this access to all `keys`.

    Asking first avoids a refused request, which would be recorded in the audit log.
    """
    rights = node.state.accounts.rights(node.user)
    kinds = (Access.READ, Access.WRITE) if access is Access.READ_WRITE else (access,)
    return all(rights.allow(Need(kind, key, key + b"\0")) for kind in kinds for key in keys)


def _stored(node: Node, definition: bytes, checks: list[str]) -> dict[str, KeyValue]:
    """Returns the stored results of `checks` that were written for earlier registrations, by the name of the check.

    `definition` is the key of the instance's definition.
    """
    names = split_key(definition)
    assert names is not None
    prefix = ROOT + f"{names[0]}/{CHECKS}/{names[2]}/".encode()
    keys = {name: prefix + name.encode() for name in checks}
    # A user may register an instance without having any right to the keys of its results. The results are then left as
    # they are.
    if not (keys and may(node, Access.READ_WRITE, keys.values())):
        return {}
    state = node.state
    found = {name: kv for name, key in keys.items() if (kv := state.get(key)) is not None}
    if state.get(definition) is not None:
        return found
    # A result that was written while no instance had the id is meant for the program that registers now, so it is left
    # out.
    removed_revision = state.last_change_of(definition) or state.compacted_revision
    return {name: kv for name, kv in found.items() if kv.mod_revision <= removed_revision}
