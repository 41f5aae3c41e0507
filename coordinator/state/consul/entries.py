"""Runs the operations of Consul's key-value store. Consul calls its keys *entries*.

Consul's transactions differ from ordinary transactions (`transaction.py`) in three ways. A key may change several times
in one transaction. A write that leaves a key as it is creates no new version. And every step runs even after a step has
failed, so that the client learns of all failures.
"""

from bisect import bisect_left, insort
from collections.abc import Container

from coordinator.state.commands import (
    EntryDelete,
    EntryPut,
    EntryRead,
    EntryTxn,
    Txn,
    Verb,
)
from coordinator.state.consul.sessions import is_delayed, record_key
from coordinator.state.keyspace import Keyspace
from coordinator.state.model import Cause, Event, KeyValue, Stamp, with_details
from coordinator.state.results import EntriesResult, Failure, Problem, RangeResult, TxnResult
from coordinator.state.transaction import TOO_MUCH_WORK, UNDECODABLE, Transaction


class EntryTransaction(Transaction):
    """Runs an `EntryTxn`."""

    def __init__(
        self, keyspace: Keyspace, sessions: Container[int], stamp: Stamp | None, version: int
    ) -> None:
        super().__init__(keyspace, sessions, stamp)
        self._version = version

    def txn(self, op: Txn) -> TxnResult | Failure:
        if not isinstance(op, EntryTxn) or op.compares or op.failure:
            return UNDECODABLE
        responses: list[RangeResult] = []
        problems: list[tuple[int, Problem]] = []
        for place, step in enumerate(op.success):
            problem: Problem | None
            if isinstance(step, EntryPut):
                problem = self._put_entry(step)
                found = self._found(step.key, None)
            else:
                found = self._found(step.selector.key, step.selector.end)
                if isinstance(step, EntryDelete):
                    problem = self._delete_entries(step, found)
                    found = ()
                else:
                    problem = _check(step, found[0] if found else None)
            if self._meter.exceeded:
                return TOO_MUCH_WORK
            responses.append(RangeResult(found))
            if problem is not None:
                problems.append((place, problem))
        if problems:
            self._changes.clear()
        return EntriesResult(not problems, tuple(responses), tuple(problems))

    def _found(self, key: bytes, end: bytes | None) -> tuple[KeyValue, ...]:
        if end is None:
            kv = self.get(key)
            return () if kv is None else (kv,)
        return tuple(self.scan(key, end or None)) if not end or key < end else ()

    def _put_entry(self, step: EntryPut) -> Problem | None:
        key, verb, now = step.key, step.verb, self.get(step.key)
        session = 0 if now is None else now.session
        # As in Consul, a write that neither locks nor unlocks resets the lock index, which counts how often the key was
        # acquired.
        lock_index = 0
        if verb is Verb.CAS and step.index != (0 if now is None else now.mod_revision):
            return Problem.STALE
        if verb is Verb.LOCK:
            if self._stamp is not None and is_delayed(
                self, key, self._stamp.time_ms, self._version
            ):
                return Problem.DELAYED
            if step.session not in self._sessions or self.get(record_key(step.session)) is None:
                return Problem.NO_SESSION
            if session not in (0, step.session):
                return Problem.OTHER_HOLDER
            lock_index = (0 if now is None else now.lock_index) + (0 if session else 1)
            session = step.session
        elif verb is Verb.UNLOCK:
            if now is None or not session or session != step.session:
                return Problem.OTHER_HOLDER
            lock_index, session = now.lock_index, 0
        wanted = (step.value, step.flags or 0, lock_index, session)
        if now is not None and wanted == (now.value, now.flags, now.lock_index, now.session):
            return None
        prev, revision = self._keyspace.get(key), self._revision
        if prev is None and key not in self._changes:
            insort(self._created, key)
        created, version = (revision, 0) if prev is None else (prev.create_revision, prev.version)
        kv = KeyValue(key, step.value, created, revision, version + 1, session, self._stamp)
        znode = None if prev is None else prev.znode
        self._changes[key] = Event(key, with_details(kv, step.flags or 0, lock_index, znode), prev)
        return None

    def _delete_entries(self, step: EntryDelete, found: tuple[KeyValue, ...]) -> Problem | None:
        if step.index is not None and found and found[0].mod_revision != step.index:
            return Problem.STALE
        for kv in found:
            prev = self._keyspace.get(kv.key)
            if prev is None:
                del self._changes[kv.key]
                del self._created[bisect_left(self._created, kv.key)]
            else:
                self._changes[kv.key] = Event(kv.key, None, prev, Cause.DELETED)
        return None


def _check(step: EntryRead, kv: KeyValue | None) -> Problem | None:
    if step.selector.end is not None:
        return None
    if step.verb is Verb.CHECK_ABSENT:
        return None if kv is None else Problem.PRESENT
    if kv is None:
        return Problem.ABSENT if step.verb is not Verb.GET_OR_EMPTY else None
    if step.verb is Verb.CHECK_INDEX and kv.mod_revision != step.operand:
        return Problem.STALE
    if step.verb is Verb.CHECK_SESSION and kv.session != step.operand:
        return Problem.OTHER_HOLDER
    return None
