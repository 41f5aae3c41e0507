"""Records the calls of a day, and collects the findings, so that one fault does not hide the next."""

import asyncio
import inspect
import math
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, TextIO

from tests.ordinary_day.clock import Clock

SLACK_S = 3
"""Is added to each of the manual's times, for the change to be written and to reach the observer."""
CALL_S = 5
"""The library's default timeout. Calls get a longer one, and are judged by the day's clock instead."""

DELAY = "a short wait for a processor or the disk"
STARVATION = "lasting waits for a processor or the disk"
RESTART = "the restart of a node"
NEW_LEADER = "a new leader"
RENEWAL = "the replacement of a certificate and its key"
RECEIVER_DOWN = "the outage of a webhook's receiver"
DNS_FLOOD = "many large DNS answers"
WRONG_PASSWORDS = "wrong passwords"
NEW_PASSWORD = "a new password"
UNTRUSTED_CLIENT = "a client of an untrusted authority"
DEAD_TARGETS = "many checks that time out"
SHORT_JOBS = "many TLS handshakes"
PROXY_RESTART = "the restart of a proxy"
FLEET_RETURNS = "hundreds of TLS handshakes at once on one node"
FULL_QUOTA = "a team at its quota of sessions"
BROKEN_LINK = "a broken link between two zones"
LATER_EXPIRY = RESTART, NEW_LEADER, PROXY_RESTART
"""The triggers after which the sessions of dead programs end later."""


class Judge:
    def __init__(self, record: TextIO) -> None:
        self.clock = Clock()
        self.calls: Counter[str] = Counter()
        self.findings: dict[str, list[str]] = defaultdict(list)
        self.closed = False
        """Whether the day is over, so that the end of its programs is no finding."""
        self._record = record
        self._began = time.monotonic()
        self._lasting: Counter[str] = Counter()
        self._ended: dict[str, float] = {}

    def note(self, text: str) -> str:
        line = f"{time.monotonic() - self._began:6.1f} s  {text}"
        print(time.strftime("%T"), line, file=self._record, flush=True)
        return line

    def require(self, condition: Any, finding: str, detail: Any = "") -> None:
        """Records a finding unless the condition holds. Findings with the same text are reported together."""
        if not (condition or self.closed):
            self.findings[finding].append(self.note(f"FINDING {finding}: {detail}"))

    def report(self) -> str:
        return "\n".join(f"{lines[0]} ({len(lines)} times)" for lines in self.findings.values())

    @contextmanager
    def during(self, trigger: str) -> Iterator[None]:
        """Declares that something happens which the manual names as the cause of a delay, or of a safeguard's act."""
        self._lasting[trigger] += 1
        try:
            yield
        finally:
            self._lasting[trigger] -= 1
            self.happened(trigger)

    def happened(self, trigger: str) -> None:
        self._ended[trigger] = self.clock.now

    def lasts(self, trigger: str) -> bool:
        return self._lasting[trigger] > 0

    def last(self, *triggers: str) -> float:
        """Returns the last time at which one of the triggers was present."""
        if any(map(self.lasts, triggers)):
            return self.clock.now
        ended = self._ended | {DELAY: self.clock.delayed_at, STARVATION: self.clock.starved_at}
        return max((ended.get(each, -math.inf) for each in triggers), default=-math.inf)

    def deadline(self, since: float, bound_s: float, *again_after: str) -> float:
        """Returns when one of the manual's times ends. It starts again after each trigger in `again_after`."""
        return max(since, self.last(*again_after)) + bound_s + SLACK_S

    async def expect(
        self, what: str, condition: Callable[[], Any], bound_s: float = 0, *again_after: str
    ) -> None:
        """Waits for a condition, which may be asynchronous. Records a finding and returns if it comes too late."""
        since = self.clock.now
        while True:
            late = self.clock.now > self.deadline(since, bound_s, *again_after)
            held = condition()
            held = await held if inspect.isawaitable(held) else held
            if held or late:
                self.require(held, f"not in time: {what}", f"{bound_s} s are allowed")
                return
            await asyncio.sleep(0.25)

    @contextmanager
    def call(self, who: str, *excuses: str) -> Iterator[None]:
        """Records the block as a call, which must succeed in time unless one of the triggers `excuses` overlaps it."""
        began, failure = self.clock.now, ""
        try:
            yield
        except Exception as error:
            failure = f"{type(error).__name__}: {error}"
        took_s = self.clock.now - began
        self.calls[who] += not failure
        self.note(f"{who}: {failure or 'ok'} after {took_s:.1f} s")
        if self.last(*excuses) < began:
            self.require(not failure, f"{who}: a call failed", failure)
            self.require(took_s <= CALL_S, f"{who}: a call was slow", f"{took_s:.1f} s")
