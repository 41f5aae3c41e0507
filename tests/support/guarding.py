"""Expires an instance's session with the command that the leader uses when the guard keeps the instance."""

from coordinator.catalog.encoding import definition_key, state_key
from coordinator.catalog.writing.guard import guarded_state
from coordinator.state.commands import Keep, SessionExpire, SuccessorSession
from coordinator.state.model import Cause
from tests.support.waiting import soon


async def expire_under_guard(node, service: str, id: str) -> None:
    definition, state = (node.state.get(key(service, id)) for key in (definition_key, state_key))
    successor = SuccessorSession(
        10**9 + node.state.revision, 60_000, (("coordinator.guard", service),)
    )
    mark = guarded_state(state, Cause.SESSION_EXPIRED)
    kept = Keep(
        definition.session, definition.key, successor.id, state.key, mark, state.mod_revision
    )
    command = SessionExpire(node.term, (definition.session,), successors=(successor,), kept=(kept,))
    await node.propose(command, soon())
