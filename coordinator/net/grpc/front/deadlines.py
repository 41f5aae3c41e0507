"""Enforces the deadlines of all calls with a single timer, because most calls end long before their deadline."""

import asyncio
import heapq
import math
from typing import Protocol

SLOT_S = 0.01
"""Deadlines are grouped into slots of this width, and expire at the end of their slot."""
DISTANT_S = 7 * 86_400.0
"""The longest timeout. A call with a later deadline expires after this time."""
EMPTIED_MAX = 4_096
"""Empty slots are cleaned up once this many slots have lost all their calls before they were due."""


class CallWithDeadline(Protocol):
    """A call with a deadline."""

    slot: int

    def expire(self) -> None:
        """Ends the call because its deadline has passed."""
        ...


class Deadlines:
    """Tracks the deadlines of calls, and ends each call whose deadline has passed."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._slots: dict[int, dict[CallWithDeadline, None]] = {}
        self._order: list[int] = []
        """The numbers of all slots, as a heap."""
        self._timer: asyncio.TimerHandle | None = None
        self._armed_for = 0
        self._emptied = 0

    def add(self, call: CallWithDeadline, deadline: float) -> None:
        """Adds a call. `deadline` is a time on the event loop's clock."""
        slot = math.ceil(min(deadline, self._loop.time() + DISTANT_S) / SLOT_S)
        call.slot = slot
        calls = self._slots.get(slot)
        if calls is None:
            self._slots[slot] = {call: None}
            heapq.heappush(self._order, slot)
            if self._timer is None or slot < self._armed_for:
                self._arm()
        else:
            calls[call] = None

    def remove(self, call: CallWithDeadline) -> None:
        """Removes a call that has ended. Its slot is kept even if it is empty, because new calls may use it."""
        calls = self._slots.get(call.slot)
        if calls is not None:
            calls.pop(call, None)
            if not calls:
                self._emptied += 1
                if self._emptied >= EMPTIED_MAX:
                    self._tidy()

    def _tidy(self) -> None:
        self._emptied = 0
        self._slots = {slot: calls for slot, calls in self._slots.items() if calls}
        self._order = sorted(self._slots)

    def close(self) -> None:
        """Removes all calls and stops the timer."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self._slots.clear()
        self._order.clear()

    def _arm(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._armed_for = self._order[0]
        self._timer = self._loop.call_at(self._armed_for * SLOT_S, self._pass)

    def _pass(self) -> None:
        self._timer = None
        now = self._loop.time()
        while self._order and (self._order[0] * SLOT_S <= now or not self._slots[self._order[0]]):
            for call in self._slots.pop(heapq.heappop(self._order)):
                call.expire()
        if self._order:
            self._arm()
