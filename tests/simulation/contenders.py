"""Clients with Consul's sessions: they acquire locks, write while they hold them, and release or abandon them."""

import msgspec

from coordinator.state.commands import (
    ConsulSessionOpen,
    EntryPut,
    EntryRead,
    EntryTxn,
    Selector,
    Verb,
    Write,
)
from coordinator.state.consul.sessions import Record
from coordinator.state.results import EntriesResult, SessionResult
from tests.linearizability.tenures import Tenure, guarded_value
from tests.simulation.history import LOCKS, Fate, SessionRecord, WriteRecord
from tests.simulation.holders import Holder


class Contender(Holder):
    """One client, with one session after the other. Each session acquires at most once, so that fences are known."""

    async def _open(self, record: SessionRecord) -> bool:
        """Asks only once, as each request of Consul's opens another session."""
        delay_ns = self._chance.choice((0, 0, 200_000_000))
        stored = Record(deletes=self._chance.random() < 0.3, lock_delay_ns=delay_ns)
        command = ConsulSessionOpen(
            record.id, self._profile.ttl_ms, record=msgspec.json.encode(stored)
        )
        record.grace_s, sent_at = None, self._caller.now()
        outcome = await self._writer.attempt(WriteRecord(b"", None, sent_at), command)
        record.touched_at = self._caller.now() + 2.0
        if outcome is None or not isinstance(outcome.result, SessionResult):
            return False
        record.opened, record.confirmed_at = True, sent_at
        record.touched_at = record.answered_at = self._caller.now()
        return True

    async def _use(self, record: SessionRecord) -> bool:
        key = LOCKS + b"%d" % self._chance.randrange(2)
        tenure = await self._acquire(record, key)
        if tenure is not None:
            for number in range(self._chance.randrange(4)):
                await self._write_guarded(record, tenure, number)
                # It may go on when its session has ended, like a program that was paused.
                await self._caller.pause(self._chance.choice((0.05, 0.05, 1.0)) * record.ttl_s)
                await self._keep_alive(record)
                tenure.ended_s = self._sure_until(record)
            if self._chance.random() < 0.7:
                tenure.ended_s = min(tenure.ended_s, self._caller.now())
                if self._chance.random() < 0.5:
                    await self._run(EntryPut(key, b"", record.id, verb=Verb.UNLOCK))
                await self._close(record)
        return False

    def _sure_until(self, record: SessionRecord) -> float:
        if self._profile.jumps:
            return 0.0
        return record.confirmed_at + record.ttl_s * (1 - 2 * self._profile.drift)

    async def _acquire(self, record: SessionRecord, key: bytes) -> Tenure | None:
        """Tries until it has the lock, or can't know whether it has."""
        while not self.over and record.gone_at is None:
            result = await self._run(EntryPut(key, b"", record.id, verb=Verb.LOCK))
            if result is None:
                break
            if result.succeeded:
                fence, now = result.responses[0].kvs[0].mod_revision, self._caller.now()
                tenure = Tenure(key.decode(), str(record.id), fence, now, self._sure_until(record))
                self._history.tenures.append(tenure)
                return tenure
            await self._caller.pause(0.1)
            await self._keep_alive(record)
        return None

    async def _run(self, step: EntryPut) -> EntriesResult | None:
        unlisted = WriteRecord(b"", None, self._caller.now())
        outcome = await self._writer.attempt(unlisted, Write(EntryTxn((), (step,))))
        if outcome is None:
            return None
        assert isinstance(outcome.result, EntriesResult)
        return outcome.result

    async def _write_guarded(self, record: SessionRecord, tenure: Tenure, number: int) -> None:
        value = guarded_value(tenure.lock, tenure.fence, str(number)).encode()
        write = WriteRecord(b"n/guarded", value, self._caller.now())
        self._history.writes.append(write)
        held = EntryRead(Selector(tenure.lock.encode()), verb=Verb.CHECK_SESSION, operand=record.id)
        await self._writer.attempt(write, Write(EntryTxn((), (held, EntryPut(write.key, value)))))
        if write.fate is Fate.UNMET:
            # Its condition is about another key, so it tells nothing about this one.
            write.fate = Fate.REFUSED
            if self._caller.now() < self._sure_until(record):
                self._history.violations.append(f"{tenure} has lost its lock too early")
