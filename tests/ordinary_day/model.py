"""Which instances really serve, and whether an observer's list or a caller's call agrees with that."""

import math
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from typing import Any

from tests.ordinary_day.judge import LATER_EXPIRY, NEW_LEADER, RESTART, Judge

TTL_S = 10
UNHURRIED_TTL_S = 30
CALLS_WITHOUT_TURN_MAX = 60


@dataclass(eq=False)
class Life:
    """One period in which an instance serves. Times are those of the day's clock."""

    service: str
    port: int
    program: Any = None
    began: float = math.inf
    listed_within_s: float = 0
    ended: float = math.inf
    gone_within_s: float = 0
    seen_by: set[str] = field(default_factory=set)
    passed_over: Counter[str] = field(default_factory=Counter)


class Model:
    def __init__(self, judge: Judge) -> None:
        self._judge = judge
        self._lives: dict[str, list[Life]] = defaultdict(list)

    def begin(self, service: str, port: int, program: Any = None, within_s: float = 0) -> Life:
        """Declares that an instance serves from now on, and must be listed after `within_s`."""
        self._judge.note(f"{service}:{port} serves")
        life = Life(service, port, program, self._judge.clock.now, within_s)
        self._lives[service].append(life)
        return life

    def end(self, life: Life, within_s: float = 0) -> None:
        """Declares that an instance stops serving now, and must be gone after `within_s`."""
        self._judge.note(f"{life.service}:{life.port} ends, and has {within_s} s to disappear")
        life.ended, life.gone_within_s = self._judge.clock.now, within_s

    def living(self, service: str) -> list[Life]:
        return [life for life in self._lives[service] if life.ended == math.inf]

    def listed_by(self, life: Life) -> float:
        # Another node may have to take over the instance's checks.
        return self._judge.deadline(life.began, life.listed_within_s, RESTART, NEW_LEADER)

    def gone_by(self, life: Life) -> float:
        if life.gone_within_s and self._judge.last(*LATER_EXPIRY) >= life.ended - 1:
            # A new leader starts the TTL again, and a stream that a stopping node has ended starts no grace.
            # After a proxy's restart, the leader waits for all sessions that were silent then.
            bound_s = max(TTL_S, life.gone_within_s)
            return self._judge.deadline(life.ended, bound_s, *LATER_EXPIRY)
        return self._judge.deadline(life.ended, life.gone_within_s)

    def listed(self, who: str, service: str, ports: set[int], asked: float) -> None:
        """Judges a list of healthy instances. Once `who` has seen a live instance, no later list may lack it."""
        for life in self.living(service):
            if life.port not in ports:
                require, detail = self._judge.require, f"port {life.port}, at {who}"
                require(who not in life.seen_by, f"a live instance of {service} vanished", detail)
                excused = who in life.seen_by or asked <= self.listed_by(life)
                require(excused, f"a new instance of {service} is not listed in time", detail)
            elif not self._lingers(life, asked):
                life.seen_by.add(who)
        for port in ports:
            self._offered(who, service, port, asked)

    def reached(self, who: str, service: str, port: int, asked: float) -> None:
        """Judges where a balancer has sent a call. Each live instance must get its turn."""
        self._offered(who, service, port, asked)
        for life in self.living(service):
            if life.port == port:
                life.passed_over[who] = 0
            elif asked > self.listed_by(life):
                life.passed_over[who] += 1
            in_use = life.passed_over[who] <= CALLS_WITHOUT_TURN_MAX
            self._judge.require(in_use, f"{who}: a live instance gets no calls", life.port)

    def _lingers(self, life: Life, asked: float) -> bool:
        """Returns whether a list may still show an earlier life at the same port."""
        earlier = (e for e in self._lives[life.service] if e.port == life.port and e is not life)
        return any(asked <= self.gone_by(each) for each in earlier)

    def _offered(self, who: str, service: str, port: int, asked: float) -> None:
        lives = [life for life in self._lives[service] if life.port == port]
        self._judge.require(
            any(asked <= self.gone_by(life) for life in lives),
            f"a {'dead' if lives else 'starting'} instance of {service} is offered",
            f"port {port}, at {who}",
        )
