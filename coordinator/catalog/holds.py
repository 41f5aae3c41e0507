"""Keeps instances registered while their calls are open: renews the sessions, and tells the programs what changes.

A call gets a line after each renewal, so a program that hears nothing knows that it must call another member.

The calls of one run may overlap: a program leaves a member that hangs, and that member learns of it much later. So a
call takes the attachment of its session once, and renews without taking it back (`node/sessions/attachments.py`). When
a call ends, all members are told, and those with another call of the run take the attachment again. That ends a
disconnect grace which has just begun. So an instance is listed as long as any call of its run is open.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from itertools import chain
from typing import TypeVar

from coordinator.catalog.held_instance import HeldInstance, Standing
from coordinator.catalog.instances import ROOT
from coordinator.catalog.registration import Registration
from coordinator.errors import ENDED_BY_SERVER, RequestError, Status
from coordinator.node.interface import Node
from coordinator.node.messages import NOT_ATTACHED, Renewal
from coordinator.node.serving.feed import follow_prefix
from coordinator.state.view import with_prefix

KeyT = TypeVar("KeyT")

PINGS_PER_TTL = 5
PING_S_MAX = 2.0
RENEWAL_S = 2.5
"""How long a renewal may wait for a leader. So a call fails before a read timeout of 5 s."""
ROUNDS_PER_PING = 8
"""The renewals of all calls are gathered in this many rounds."""
ROUND_LENGTH_MAX = 1_000
WAKES_MAX = 100
"""Calls that are woken in one turn of the event loop."""


class Hold:
    """One call. It decides what a renewal means for it, and how its end is reported."""

    def __init__(self, node: Node, rounds: Rounds, instance: HeldInstance) -> None:
        self.instance = instance
        self.ping_s = min(instance.ttl_ms / 1000 / PINGS_PER_TTL, PING_S_MAX)
        """The time between two results of `next`, unless the cluster has no leader."""
        self.sessions: list[int] = []
        """Its session, once it has one."""
        self.unanswered_s: Callable[[], float] | None = None
        """Returns for how long the program's machine has not acknowledged what was sent; None: that is not known."""
        self._node = node
        self._rounds = rounds
        self._loop = asyncio.get_running_loop()
        self._told: Standing | None = None
        self._told_at = self._loop.time()
        self._waiter: asyncio.Future[None] | None = None
        self._changed = True
        self._error: RequestError | None = None
        self._pinged = False
        self._attachment = 0
        """The number of this call at the leader; 0: it has none, or the session has ended."""
        self._attaching = False
        self._renewals = 0
        """How many renewals of its session are under way."""
        self._open = True
        self._broken = False

    @property
    def unacknowledged_s_max(self) -> float:
        """After this time without an acknowledgement of what was sent, the connection must count as broken.

        Then the instance of a dead machine is gone within its TTL: the next ping is sent, this time passes, and
        the grace. Half a ping is left for the kernel, which counts from the first retransmission.
        """
        left_ms = self.instance.ttl_ms - self.instance.grace_ms
        return max(left_ms / 1000 - 1.5 * self.ping_s, self.ping_s)

    async def next(self) -> Standing | None:
        """Returns the standing of the instance, at first and when it changes; None for a ping. Raises RequestError."""
        while True:
            if self._error is not None:
                raise self._error
            if self._changed:
                self._changed = False
                if (standing := await self._settle()) != self._told:
                    if self._told is None:
                        self._rounds.plan(self, self._loop.time())
                    self._told, self._told_at = standing, self._loop.time()
                    return standing
            elif self._pinged:
                self._pinged, self._told_at = False, self._loop.time()
                return None
            else:
                await self._wait()

    async def _settle(self) -> Standing:
        if self._attachment and (standing := await self.instance.settle()) is not None:
            return standing
        await self.instance.open()
        # Before the instance is listed, so that the end of this call removes it.
        self._rounds.leave(self)
        self.sessions[:] = (self.instance.session,)
        self._attachment, self._attaching = 0, True
        self._rounds.join(self)
        while self._attaching and self._error is None:
            await self._wait()
        if self._attachment and (standing := await self.instance.settle()) is not None:
            return standing
        raise self._error or RequestError(
            Status.UNAVAILABLE, "SESSION_ENDED", "the session has just ended: call again"
        )

    def _wait(self) -> asyncio.Future[None]:
        self._waiter = self._loop.create_future()
        return self._waiter

    def wake(self) -> None:
        """Lets `next` look at what has happened. The other methods leave that to their callers, who pace it."""
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    def note_change(self) -> None:
        """Called when a key of its instance may have changed."""
        self._changed = True

    def skip_renewal(self) -> bool:
        """Returns whether the program has missed the last ping. Its session then becomes overdue, as the guard expects.

        Otherwise the leader would learn nothing of a silent cut until the connections break, one after another.
        """
        if not (self._open and self.unanswered_s and self.unanswered_s() >= self.ping_s):
            return False
        self._told_at = self._loop.time()  # It is not this member that leaves the program waiting.
        return True

    def begin_renewal(self) -> bool:
        """Returns whether it is still open. If so, `renewed` or `fail_renewal` must follow."""
        self._renewals += self._open
        return self._open

    def renewed(self, session: int, renewal: Renewal, *, attach: bool) -> None:
        """Takes the leader's answer, which may be about a former session."""
        self._pinged |= not attach
        if session == self.sessions[0]:
            if attach:
                self._attaching = False
                self._attachment = max(self._attachment, renewal.attachment)
            if not renewal.ttl_ms and not self._attaching:
                self._attachment, self._changed = 0, True
        self._end_renewal()

    def fail_renewal(self, error: RequestError) -> None:
        """Makes `next` raise the error."""
        # A copy, as each `raise` adds to the traceback.
        self._error = RequestError(error.status, error.reason, error.message)
        self._end_renewal()

    def _end_renewal(self) -> None:
        self._renewals -= 1
        self._report()

    def close(self, *, broken: bool) -> None:
        """`broken`: the client has ended the call, not this member."""
        self._open, self._broken = False, broken
        self._rounds.leave(self)
        self._report()

    def _report(self) -> None:
        """Reports the end of a call, unless a renewal is under way: that would end the grace."""
        if self._open or self._renewals or not self.sessions:
            return
        # A program that was left waiting has given up on this member, and may take a while to find another.
        was_served = self._loop.time() - self._told_at <= 2 * self.ping_s
        (session,) = self.sessions
        if self._attachment and self._broken and was_served and self._error is None:
            self._node.connection_lost({session: self._attachment})
        # Also without a number: the leader may have given it one, in an answer that was lost.
        self._node.call_ended(session)


class Holds:
    """The calls of one interface on this member. It has no tasks while there are none."""

    def __init__(self, node: Node) -> None:
        """`node`: one that may read all instances and renew all sessions."""
        self._node = node
        self._by_key: dict[bytes, set[Hold]] = {}
        self._rounds = Rounds(node)
        self._follower: asyncio.Task[None] | None = None

    @contextmanager
    def hold(
        self, node: Node, wanted: Registration, ttl_ms: int, run: str, grace_ms: int | None = None
    ) -> Iterator[Hold]:
        """Encloses a call. If the client ends it, which cancels the block or fails a write, the grace begins.

        See `HeldInstance` for the arguments. Raises RequestError.
        """
        instance = HeldInstance(node, self._node, wanted, ttl_ms, run, grace_ms)
        hold, broken = Hold(self._node, self._rounds, instance), False
        if self._follower is None:
            self._follower = asyncio.create_task(self._follow())
        for key in instance.keys:
            self._by_key.setdefault(key, set()).add(hold)
        try:
            yield hold
        except (asyncio.CancelledError, ConnectionError) as error:
            broken = ENDED_BY_SERVER not in error.args
            raise
        finally:
            for key in instance.keys:
                _discard(self._by_key, key, hold)
            if not self._by_key and self._follower is not None:
                self._follower.cancel()
                self._follower = None
            hold.close(broken=broken)

    async def _follow(self) -> None:
        with follow_prefix(self._node, with_prefix(ROOT)) as follower:
            while True:
                batches = await follower.next()
                keys: Iterable[bytes] = (
                    (event.key for batch in batches for event in batch.events)
                    if isinstance(batches, list)
                    else self._by_key
                )
                holds = set(chain.from_iterable(self._by_key.get(key, ()) for key in keys))
                for hold in holds:
                    hold.note_change()
                await _wake(holds)


class Rounds:
    """Gathers the renewals of many calls, so that they share a message to the leader."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._by_session: dict[int, set[Hold]] = {}
        self._planned: dict[float, list[Hold]] = {}
        """The next rounds, by their time."""
        self._unattached: list[Hold] = []
        self._tasks: set[asyncio.Task[None]] = set()
        node.on_call_ended(self._take_over)

    def join(self, hold: Hold) -> None:
        """Gets a call the attachment of its session: now, and when another call of that session ends."""
        self._by_session.setdefault(hold.sessions[0], set()).add(hold)
        self._attach(hold)

    def leave(self, hold: Hold) -> None:
        """Reverses `join`, if the call has a session."""
        for session in hold.sessions:
            _discard(self._by_session, session, hold)

    def _take_over(self, session: int) -> None:
        # One call is enough, as its own end is reported too.
        if holds := self._by_session.get(session):
            self._attach(next(iter(holds)))

    def _attach(self, hold: Hold) -> None:
        if len(self._unattached) % ROUND_LENGTH_MAX == 0:
            self._unattached = []
            asyncio.get_running_loop().call_soon(self._begin_attaching, self._unattached)
        self._unattached.append(hold)

    def _begin_attaching(self, holds: list[Hold]) -> None:
        if holds is self._unattached:
            self._unattached = []
        self._begin(holds, attach=True)

    def plan(self, hold: Hold, renewed_at: float) -> None:
        """Renews the session of a call regularly, until the call ends or a renewal fails."""
        step_s = hold.ping_s / ROUNDS_PER_PING
        # A timer may fire a little early.
        at = (renewed_at // step_s + ROUNDS_PER_PING) * step_s + step_s / 10
        holds = self._planned.get(at)
        if holds is None or len(holds) >= ROUND_LENGTH_MAX:
            holds = self._planned[at] = []
            asyncio.get_running_loop().call_at(at, self._begin_planned, at, holds)
        holds.append(hold)

    def _begin_planned(self, at: float, holds: list[Hold]) -> None:
        self._planned.pop(at, None)
        answering = []
        for hold in holds:
            if hold.skip_renewal():
                self.plan(hold, at)
            else:
                answering.append(hold)
        self._begin(answering, attach=False)

    def _begin(self, holds: list[Hold], *, attach: bool) -> None:
        if holds := [hold for hold in holds if hold.begin_renewal()]:
            task = asyncio.create_task(self._renew(holds, attach))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _renew(self, holds: list[Hold], attach: bool) -> None:
        began_at = asyncio.get_running_loop().time()
        ids = [hold.sessions[0] for hold in holds]
        numbers = [0 if attach else NOT_ATTACHED] * len(ids)
        try:
            renewals = await self._node.keep_alive(ids, began_at + RENEWAL_S, numbers)
        except RequestError as error:
            for hold in holds:
                hold.fail_renewal(error)
        else:
            for hold, id, renewal in zip(holds, ids, renewals, strict=True):
                if not attach:
                    self.plan(hold, began_at)
                hold.renewed(id, renewal, attach=attach)
        await _wake(holds)


async def _wake(holds: Iterable[Hold]) -> None:
    for count, hold in enumerate(holds, 1):
        hold.wake()
        if count % WAKES_MAX == 0:
            await asyncio.sleep(0)


def _discard(sets: dict[KeyT, set[Hold]], key: KeyT, hold: Hold) -> None:
    sets[key].discard(hold)
    if not sets[key]:
        del sets[key]
