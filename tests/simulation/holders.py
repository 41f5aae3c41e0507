"""Clients with sessions that own keys: they keep the sessions alive, close them or abandon them."""

import asyncio
from collections.abc import Sequence

from coordinator.errors import RequestError
from coordinator.node.messages import Renewal
from coordinator.state.commands import Put, SessionClose, SessionOpen, Txn, Write
from coordinator.state.results import Code, Failure, SessionResult
from tests.simulation.client import Caller, Unanswered, Unreached
from tests.simulation.history import Fate, History, SessionRecord, WriteRecord
from tests.simulation.oracle import ObservedNode
from tests.simulation.profile import Profile
from tests.simulation.writers import Writer

INSTANCE = b'{"address":"10.0.0.1","port":80}'


class Holder:
    """One client, with one session after the other."""

    def __init__(self, number: int, caller: Caller, profile: Profile, history: History) -> None:
        self.number = number
        self.over = False
        """Whether to open no new sessions. A session that would have been abandoned later is abandoned now."""
        self.keeping = True
        """Whether keep-alives continue."""
        self.record: SessionRecord | None = None
        self._caller = caller
        self._chance = caller.chance
        self._profile = profile
        self._history = history
        self._writer = Writer(number, caller, profile, history)
        self._count = 0
        self._instance = b"/services/held/instances/i%d" % number
        """The same key for all its sessions. Each takes the key over from the session that owns it."""
        self._attachment = 0

    async def run(self) -> None:
        while not self.over:
            self._count += 1
            await self._hold(self.number * 1_000 + self._count)
            await self._caller.pause(0.1)

    async def _hold(self, session_id: int) -> None:
        """Holds one session from its opening to its end."""
        ttl_s = self._profile.ttl_ms / 1_000
        now = self._caller.now()
        record = SessionRecord(session_id, ttl_s, now, touched_at=now)
        record.grace_s = self._chance.choice((None, None, ttl_s / 4))
        self._history.sessions.append(record)
        if not await self._open(record):
            record.abandoned = True
            return
        self.record = record
        self._attachment = 0
        end_at = self._caller.now() + self._chance.choice((1.0, 3.0, 1e9)) * ttl_s
        keeps = await self._use(record)
        while keeps and self.keeping and record.gone_at is None:
            if self._caller.now() > end_at or (self.over and end_at < 1e9):
                if self._chance.random() < 0.5:
                    await self._close(record)
                record.abandoned = True
                break
            await self._keep_alive(record)
            await self._caller.pause(self._chance.choice((0.1, 0.3, 0.3, 0.3, 0.6)) * ttl_s)
        record.abandoned = record.abandoned or not (keeps and self.keeping)
        self.record = None

    async def _open(self, record: SessionRecord) -> bool:
        grace_ms = None if record.grace_s is None else int(record.grace_s * 1_000)
        command = SessionOpen(record.id, self._profile.ttl_ms, grace_ms)
        for _ in range(10):
            sent_at = self._caller.now()
            write = WriteRecord(b"", None, sent_at)
            outcome = await self._writer.attempt(write, command)
            record.touched_at = self._caller.now() + 2.0
            if outcome is None:
                await self._caller.pause(0.05)
                continue
            if isinstance(outcome.result, SessionResult):
                record.opened, record.confirmed_at = True, sent_at
                record.touched_at = record.answered_at = self._caller.now()
                return True
            # An earlier attempt succeeded, or its session has already ended.
            assert isinstance(outcome.result, Failure)
            return outcome.result.code is Code.SESSION_EXISTS
        return False

    async def _use(self, record: SessionRecord) -> bool:
        """Gives a new session its keys; returns whether to keep it alive."""
        key, value = b"e/%d" % record.id, b"held by %d" % record.id
        write = WriteRecord(key, value, self._caller.now())
        self._history.writes.append(write)
        put = Put(key, value, session=record.id)
        register = Put(self._instance, INSTANCE, session=record.id)
        op = Txn((), (put, register)) if self._profile.guarded else put
        await self._writer.attempt(write, Write(op))
        if write.fate is Fate.APPLIED:
            record.keys.append(key)
        return True

    async def _close(self, record: SessionRecord) -> None:
        record.closing = True
        await self._writer.attempt(
            WriteRecord(b"", None, self._caller.now()), SessionClose(record.id)
        )

    async def _keep_alive(self, record: SessionRecord) -> None:
        sent_at = self._caller.now()
        attachment = self._attachment

        async def renew(node: ObservedNode) -> Sequence[Renewal]:
            deadline = asyncio.get_running_loop().time() + 1.0
            return await node.keep_alive([record.id], deadline, [attachment])

        try:
            renewals, _ = await self._caller.call(renew, 1.2)
        except Unreached, Unanswered, RequestError:
            # The node may continue until its deadline.
            record.touched_at = max(record.touched_at, self._caller.now() + 1.5)
            self._attachment = 0
            return
        record.touched_at = max(record.touched_at, self._caller.now())
        (renewal,) = renewals
        if renewal.ttl_ms == 0:
            record.gone_at = self._caller.now()
            return
        if renewal.ttl_ms != self._profile.ttl_ms:
            self._history.violations.append(
                f"session {record.id} was renewed with a TTL of {renewal.ttl_ms} ms"
            )
        record.opened, record.confirmed_at = True, sent_at
        record.answered_at = self._caller.now()
        self._attachment = renewal.attachment
        if self._chance.random() < 0.1:
            await self._break_stream(record)

    async def _break_stream(self, record: SessionRecord) -> None:
        """The node of the stream reports that it broke. The client may reconnect through another node."""
        attachment, self._attachment = self._attachment, 0
        host = self._caller.choose()
        record.broken_at = self._caller.now()
        if host is not None and host.life is not None and host.node is not None:
            self._caller.hosts.loop.after(
                self._chance.uniform(0.0, 0.2),
                host.life,
                host.node.connection_lost,
                {record.id: attachment},
            )
