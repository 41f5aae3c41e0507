"""Plans the end of a session: its keys are deleted, or move to another session, called the successor session.

The state machine does not decide by itself which keys are kept. The `SessionExpire` command names the keys to keep, and
for each of them the successor session and a second key, the *mark*. The mark is written in the same revision, so that
readers can see that the key was kept.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from coordinator.state.commands import Keep, SessionExpire, SuccessorSession
from coordinator.state.keyspace import Keyspace
from coordinator.state.model import Cause, Event, KeyValue, Stamp, with_details

Transfers = Mapping[bytes, tuple[Keep, SuccessorSession]]
"""The kept keys of one session, each with its `Keep` and its successor session."""


@dataclass(frozen=True)
class SessionEnd:
    """The changes that the end of a session makes."""

    events: tuple[Event, ...]
    """The events, in ascending order of the key."""
    successors: tuple[SuccessorSession, ...]
    """The successor sessions that take over at least one key, in the order of their first key."""
    deleted: int
    """The number of deleted keys."""


def transfers_by_session(
    command: SessionExpire,
) -> dict[int, dict[bytes, tuple[Keep, SuccessorSession]]]:
    """Returns the keys that a command keeps, indexed by the ending session that owns them.

    A key is not kept if the command does not define the key's successor session, or if the command ends the successor
    session too.
    """
    successors: dict[int, SuccessorSession] = {}
    ending = set(command.ids) if command.kept else set()
    for successor in command.successors:
        if successor.id > 0 and successor.id not in ending:
            successors.setdefault(successor.id, successor)
    transfers: dict[int, dict[bytes, tuple[Keep, SuccessorSession]]] = {}
    for keep in command.kept:
        if keep.successor in successors:
            transfers.setdefault(keep.session, {})[keep.key] = (keep, successors[keep.successor])
    return transfers


def plan_session_end(
    keyspace: Keyspace,
    id: int,
    cause: Cause,
    transfers: Transfers | None = None,
    stamp: Stamp | None = None,
) -> SessionEnd:
    """Returns the changes that end a session. The changes are not applied."""
    owned = keyspace.keys_of(id)
    if not transfers:
        events = tuple(Event(key, None, keyspace.get(key), cause) for key in owned)
        return SessionEnd(events, (), len(events))
    return _plan_with_transfers(keyspace, id, cause, owned, transfers, stamp)


def _plan_with_transfers(
    keyspace: Keyspace,
    id: int,
    cause: Cause,
    owned: tuple[bytes, ...],
    transfers: Transfers,
    stamp: Stamp | None,
) -> SessionEnd:
    revision = keyspace.revision + 1
    successors: dict[int, SuccessorSession] = {}
    puts: dict[bytes, Event] = {}
    for key in owned:
        if key in transfers:
            keep, successor = transfers[key]
            successors.setdefault(successor.id, successor)
            prev = keyspace.get(key)
            assert prev is not None
            puts[key] = _moved(prev, prev.value, successor, revision, stamp)
            if keep.mark not in transfers:
                _put_mark(keyspace, id, keep, successor, revision, stamp, puts)
    events = dict(puts)
    deleted = 0
    for key in owned:
        if key not in puts:
            events[key] = Event(key, None, keyspace.get(key), cause)
            deleted += 1
    return SessionEnd(
        tuple(events[key] for key in sorted(events)), tuple(successors.values()), deleted
    )


def _put_mark(
    keyspace: Keyspace,
    id: int,
    keep: Keep,
    successor: SuccessorSession,
    revision: int,
    stamp: Stamp | None,
    puts: dict[bytes, Event],
) -> None:
    """Writes the mark of a kept key. A mark that changed since the command was proposed keeps its value."""
    mark = keyspace.get(keep.mark)
    if (0 if mark is None else mark.mod_revision) == keep.mark_revision:
        if mark is None:
            kv = KeyValue(keep.mark, keep.mark_value, revision, revision, 1, successor.id, stamp)
            puts.setdefault(keep.mark, Event(keep.mark, kv, None))
        elif mark.session in (0, id):
            puts.setdefault(keep.mark, _moved(mark, keep.mark_value, successor, revision, stamp))
    elif mark is not None and mark.session == id:
        puts.setdefault(keep.mark, _moved(mark, mark.value, successor, revision, stamp))


def _moved(
    prev: KeyValue, value: bytes, successor: SuccessorSession, revision: int, stamp: Stamp | None
) -> Event:
    kv = KeyValue(
        prev.key, value, prev.create_revision, revision, prev.version + 1, successor.id, stamp
    )
    return Event(prev.key, with_details(kv, prev.flags, prev.lock_index, None), prev)
