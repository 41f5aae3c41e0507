"""Runs a program against ZooKeeper or against our nodes, and compares the results of the two systems.

Times, zxids and session ids differ between the systems. So zxids are compared by their order, and sessions by their
numbers in the program. Times must only be consistent with the zxids.
"""

import asyncio
import time
from collections.abc import Iterator, Sequence
from typing import Any

from coordinator.gateways.zookeeper.protocol import Error, Op
from coordinator.gateways.zookeeper.sessions import ATTEMPT_S
from coordinator.state.results import Stat
from coordinator.thresholds import PROMISE_SHARE
from tests.zookeeper import messages
from tests.zookeeper.differential.peers import SESSION_TIMEOUT_MS_MAX
from tests.zookeeper.differential.programs import SESSIONS, Ask, Close, Expire, Leave, Step
from tests.zookeeper.differential.wire import Event, Reply, Session, zxids_in
from tests.zookeeper.messages import fields, long

SHORT_TIMEOUT_MS = 4_000
POLL_S = 0.25
CLOSED = asyncio.IncompleteReadError, ConnectionError
SYNC = Op.SYNC, fields(b"/")

Trace = list[list[Any]]
"""The replies and events that were received in each step, and at the end of the program."""


class TooSlow(Exception):
    """The run was so slow that the session of an `Expire` step may have expired too early."""


class Run:
    """The sessions of one program. With several addresses, they use different nodes, and move when they reconnect."""

    def __init__(self, addresses: Sequence[str], root: bytes, *, event_zxids: bool) -> None:
        self._addresses = addresses
        self._root = root
        self._event_zxids = event_zxids
        self._connections = 0
        self._opened: list[Session] = []
        self._sessions: list[Session | None] = [None] * SESSIONS
        self._watches: dict[int, tuple] = {}
        self._began_ms = time.time() * 1000
        self._times = {0: 0}

    async def trace(self, program: list[Step]) -> Trace:
        try:
            trace = [await self._run(step) for step in program]
            trace.append(await self._catch_up())
            for number in range(SESSIONS):
                await self._run(Close(number))
        finally:
            for session in self._opened:
                session.disconnect()
        zxids = sorted({-1, 0, *zxids_in(trace)})
        return self._normal(trace, {zxid: rank for rank, zxid in enumerate(zxids, -1)})

    async def _run(self, step: Step) -> list[Any]:
        if isinstance(step, Expire):
            return await self._expire(step)
        # After a sync, the session has received the events of all earlier steps.
        session, received = await self._connected(step.session)
        received += await session.ask(SYNC)
        if isinstance(step, Ask):
            return received + await session.ask(*step.requests)
        if isinstance(step, Leave):
            session.disconnect()
            self._watches[step.session] = step.watches
            return received
        self._sessions[step.session] = None
        received += await self._catch_up()
        # Keep only the reply, because it is unspecified whether a closing session gets events for the deletion of its
        # own znodes.
        received.append((await session.ask((Op.CLOSE_SESSION, b"")))[-1])
        return received + await self._after_end(session)

    async def _connected(self, number: int) -> tuple[Session, list[Any]]:
        session = self._sessions[number]
        if session is None:
            session = self._sessions[number] = Session(SESSION_TIMEOUT_MS_MAX, self._event_zxids)
            self._opened.append(session)
        if session.connected:
            return session, []
        received: list[Any] = [await self._connect(session)]
        if (watches := self._watches.pop(number, None)) is not None:
            received += await session.ask((Op.SET_WATCHES, long(session.zxid) + fields(*watches)))
        return session, received

    async def _connect(self, session: Session) -> int:
        self._connections += 1
        address = self._addresses[self._connections % len(self._addresses)]
        while True:
            began_s = time.monotonic()
            try:
                return await session.connect(address)
            except CLOSED:
                # A node closes the connection if its leader has not answered in time.
                if time.monotonic() - began_s < 0.9 * ATTEMPT_S:
                    raise

    async def _expire(self, step: Expire) -> list[Any]:
        session, observer = (
            Session(SHORT_TIMEOUT_MS, self._event_zxids),
            Session(SESSION_TIMEOUT_MS_MAX, self._event_zxids),
        )
        self._opened += (session, observer)
        sign, began_s = self._root + b"-alive", time.monotonic()
        try:
            received = [await self._connect(session)]
            received += await session.ask(messages.create(sign, flags=1), *step.requests)
            received += await self._catch_up()
        except CLOSED:
            # A node disconnects a client before its session can expire.
            if time.monotonic() - began_s > SHORT_TIMEOUT_MS / 1000 * PROMISE_SHARE * 0.9:
                raise TooSlow from None
            raise
        finally:
            if time.monotonic() - began_s > SHORT_TIMEOUT_MS / 1000 * 0.9:
                raise TooSlow
        session.disconnect()
        await self._connect(observer)
        while (await observer.ask(SYNC, messages.read(Op.EXISTS, sign)))[-1].error != Error.NO_NODE:
            await asyncio.sleep(POLL_S)
        await observer.ask((Op.CLOSE_SESSION, b""))
        return received + await self._after_end(session)

    async def _after_end(self, session: Session) -> list[Any]:
        """Returns the events that a session's end caused, and the result of trying to resume the session.

        The events are sorted, because the session's znodes are deleted in no particular order.
        """
        events = [sorted(each[:-1]) for each in await self._catch_up()]
        return [events, await self._connect(session)]

    async def _catch_up(self) -> list[Any]:
        return [await each.ask(SYNC) for each in self._sessions if each and each.connected]

    def _normal(self, value: Any, ranks: dict[int, int]) -> Any:
        if isinstance(value, Stat):
            for zxid, time_ms in (value.czxid, value.ctime), (value.mzxid, value.mtime):
                assert self._times.setdefault(zxid, time_ms) == time_ms, "one zxid has two times"
                assert not zxid or self._began_ms - 1000 < time_ms <= time.time() * 1000
            zxids = {name: ranks[getattr(value, name)] for name in ("czxid", "mzxid", "pzxid")}
            owner = [0, *(each.id for each in self._opened)].index(value.ephemeral_owner)
            return value._replace(ctime=0, mtime=0, ephemeral_owner=owner, **zxids)
        if isinstance(value, Event):
            return value._replace(zxid=ranks[value.zxid])
        if isinstance(value, Reply):
            return Reply(value.error, self._normal(value.body, ranks))
        if isinstance(value, list | tuple):
            return [self._normal(each, ranks) for each in value]
        return value


def differences(program: list[Step], theirs: Trace, ours: Trace) -> Iterator[str]:
    """Yields the steps whose results differ. Our events may arrive earlier than ZooKeeper's, but not later."""
    for number, (step, their, our) in enumerate(zip([*program, "end"], theirs, ours, strict=True)):
        (their_events, their_places, their_rest), (events, places, rest) = (
            _split(their),
            _split(our),
        )
        late = any(place > other for place, other in zip(places, their_places, strict=False))
        if late or (events, rest) != (their_events, their_rest):
            lines = [f"step {number}: {type(step).__name__}", *getattr(step, "requests", ())]
            if events != their_events or late:
                lines += (
                    f"  theirs: {their_events} after {their_places}",
                    f"  ours:   {events} after {places}",
                )
            for place, (one, other) in enumerate(zip(their_rest, rest, strict=True)):
                if one != other:
                    lines += (
                        f"  theirs, reply {place}: {one}",
                        f"  ours,   reply {place}: {other}",
                    )
            yield "\n".join(map(str, lines))


def _split(received: list[Any]) -> tuple[list[Event], list[int], list[Any]]:
    """Returns the events in `received`, the number of other items before each event, and the other items."""
    events, places, rest = [], [], []
    for each in received:
        if isinstance(each, Event):
            events.append(each)
            places.append(len(rest))
        else:
            rest.append(each)
    return events, places, rest
