"""Sends the keep-alives of this member's clients to the leader.

The keep-alives that arrive in one turn of the event loop travel as one message, and the leader confirms its term once
for all of them. That round trip costs more than the renewals do, so periodic keep-alives (those that a client sends on
its regular schedule) wait a moment in order to share it with other clients' keep-alives.
"""

import asyncio
import contextlib
import math
import secrets
from collections.abc import Sequence
from dataclasses import dataclass

from coordinator.consensus.interface import Consensus, Role
from coordinator.errors import RequestError, Status
from coordinator.node.messages import (
    ConfirmingKeepAlive,
    KeepAlive,
    KeepAliveReply,
    Renewal,
    encode_message,
)
from coordinator.node.sessions.expirer import SessionExpirer
from coordinator.state.machine import StateMachine

ATTEMPT_S = 1.0
"""How long one attempt to renew sessions through the leader may take, before the leader is looked up again."""

PAUSE_S = 0.1
"""The longest pause before the next attempt."""

GATHER_SHARE = 1 / 40
GATHER_S_MIN = 0.05
GATHER_S_MAX = 0.5
"""These three constants determine how long a periodic keep-alive waits for others, to be sent in one batch.

It waits until `GATHER_SHARE` of its TTL has passed since the last batch was sent. That time is kept between
`GATHER_S_MIN` and `GATHER_S_MAX`. For comparison, clients wait for the answer for a fifth of the TTL, and at most
for 2 s.
"""

IDS_MAX = 10_000
"""The maximum number of sessions in one message to the leader."""
GROUP_IDS_MAX = 2_000
"""The most sessions in a message that combines several calls of `keep_alive`.

The limit is needed because all calls of one message are answered in the same turn of the event loop.
"""

ANSWERS_MAX = 1_000
"""The most keep-alive messages from other members that the leader processes at once.

It drops further messages, and their senders repeat them.
"""

Renewals = tuple[Renewal, ...]


@dataclass(slots=True, eq=False, repr=False)
class _Waiting:
    """The keep-alives of one call."""

    ids: tuple[int, ...]
    attachments: tuple[int, ...]
    deadline: float
    future: asyncio.Future[Renewals]


class KeepAlives:
    """Sends keep-alives to the current leader, and repeats them until the deadline of the call."""

    def __init__(self, consensus: Consensus, state: StateMachine, expirer: SessionExpirer) -> None:
        self._state = state
        self._consensus = consensus
        self._expirer = expirer
        self._loop = asyncio.get_running_loop()
        self._waiting: list[_Waiting] = []
        self._scheduled = False
        self._timer: asyncio.TimerHandle | None = None
        self._flushed_at = -math.inf
        self._due_at = math.inf
        """When the timer fires."""
        # Message numbers start at a random value, so that a reply to a previous process of this member is not mistaken
        # for a current reply.
        self._number = secrets.randbits(61)
        self._asked: dict[int, asyncio.Future[Renewals | None]] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._answering = 0
        self._changed = asyncio.Event()

    async def keep_alive(
        self, ids: Sequence[int], attachments: Sequence[int], deadline: float, periodic: bool
    ) -> Sequence[Renewal]:
        """Renews sessions; see `node.interface.Node.keep_alive`."""
        if not ids:
            return ()
        future: asyncio.Future[Renewals] = self._loop.create_future()
        self._waiting.append(_Waiting(tuple(ids), tuple(attachments), deadline, future))
        due_at = self._flushed_at + self._gather_s(ids) if periodic else -math.inf
        if self._loop.time() < due_at < deadline:
            if due_at < self._due_at:
                self._stop_timer()
                self._due_at, self._timer = due_at, self._loop.call_at(due_at, self._flush)
        elif not self._scheduled:
            self._scheduled = True
            self._loop.call_soon(self._flush)
        return await future

    def _gather_s(self, ids: Sequence[int]) -> float:
        ttl_ms = min(
            [0 if session is None else session.ttl_ms for session in map(self._state.session, ids)]
        )
        return min(max(ttl_ms / 1000 * GATHER_SHARE, GATHER_S_MIN), GATHER_S_MAX)

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._due_at, self._timer = math.inf, None

    def leadership_changed(self) -> None:
        """Sends the unanswered keep-alives again, as there may be another leader."""
        self._changed.set()
        for future in self._asked.values():
            if not future.done():
                future.set_result(None)

    def _flush(self) -> None:
        self._scheduled, self._flushed_at = False, self._loop.time()
        self._stop_timer()
        waiting, self._waiting = self._waiting, []
        while waiting:
            group: list[_Waiting] = []
            size = 0
            while waiting and (not size or size + len(waiting[-1].ids) <= GROUP_IDS_MAX):
                size += len(waiting[-1].ids)
                group.append(waiting.pop())
            task = self._loop.create_task(self._renew(group))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _renew(self, group: list[_Waiting]) -> None:
        """Sends a group of calls to the leader, and retries until each call has received its renewals or an error."""
        try:
            while group := self._still_waiting(group):
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout_at(min(part.deadline for part in group)):
                        await self._attempt(group)
        finally:
            for part in group:
                _refuse(part)

    def _still_waiting(self, group: list[_Waiting]) -> list[_Waiting]:
        """Fails the calls whose deadline has passed, and returns the calls that are still waiting."""
        now = self._loop.time()
        for part in group:
            if part.deadline <= now:
                _refuse(part)
        return [part for part in group if not part.future.done()]

    async def _attempt(self, group: list[_Waiting]) -> None:
        """Asks the leader once. If that fails, waits until the leader changes, but at most for `PAUSE_S`."""
        self._changed.clear()
        ids = tuple([i for part in group for i in part.ids])
        attachments = tuple([a for part in group for a in part.attachments])
        renewals = await self._ask(ids, attachments)
        if renewals is None:
            async with asyncio.timeout(PAUSE_S):
                await self._changed.wait()
            return
        at = 0
        for part in group:
            end = at + len(part.ids)
            if not part.future.done():
                part.future.set_result(renewals[at:end])
            at = end

    async def _ask(self, ids: tuple[int, ...], attachments: tuple[int, ...]) -> Renewals | None:
        status = self._consensus.status
        if status.role is Role.LEADER:
            return await self._expirer.renewer.keep_alive(ids, attachments, ATTEMPT_S)
        if status.leader is None:
            return None
        self._number += 1
        number, term = self._number, self._consensus.confirming_term
        message = (
            ConfirmingKeepAlive(number, ids, attachments, term)
            if term
            else KeepAlive(number, ids, attachments)
        )
        future = self._asked[number] = self._loop.create_future()
        try:
            if not self._consensus.send(status.leader, encode_message(message)):
                return None
            async with asyncio.timeout(ATTEMPT_S):
                renewals = await future
        except TimeoutError:
            return None
        finally:
            del self._asked[number]
        if term and self._consensus.term != term:
            # The leader may have counted this request as a confirmation of its term, instead of asking a majority. This
            # member's term has changed since, so the leader may have been deposed before it renewed the sessions, and
            # its reply can't be trusted.
            return None
        return renewals if renewals is None or len(renewals) == len(ids) else None

    # --- messages ---------------------------------------------------------------------------------

    def asked(self, member: int, message: KeepAlive) -> None:
        """Renews sessions for another member."""
        if len(message.ids) > IDS_MAX or len(message.attachments) != len(message.ids):
            return
        if self._answering >= ANSWERS_MAX:
            return
        self._answering += 1
        task = self._loop.create_task(self._answer(member, message))
        self._tasks.add(task)
        task.add_done_callback(self._answer_ended)

    def _answer_ended(self, task: asyncio.Task[None]) -> None:
        self._answering -= 1
        self._tasks.discard(task)

    async def _answer(self, member: int, message: KeepAlive) -> None:
        term = message.term if isinstance(message, ConfirmingKeepAlive) else 0
        renewals = await self._expirer.renewer.keep_alive(
            message.ids, message.attachments, ATTEMPT_S, member, term
        )
        self._consensus.send(member, encode_message(KeepAliveReply(message.number, renewals)))

    def answered(self, message: KeepAliveReply) -> None:
        """Takes the reply of the leader."""
        future = self._asked.get(message.number)
        if future is not None and not future.done():
            future.set_result(message.renewals)

    async def stop(self) -> None:
        """Cancels open keep-alives, and drops all deadlines."""
        self._expirer.stop()
        self._flush()
        await asyncio.sleep(0)  # A task that is cancelled before it starts would not end its calls.
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


def _refuse(call: _Waiting) -> None:
    if not call.future.done():
        message = "no leader could confirm the keep-alive before the deadline"
        call.future.set_exception(RequestError(Status.UNAVAILABLE, "NO_LEADER", message))
