"""The policy that a leader asks, before it ends expired sessions, which of their keys to keep.

A policy can't keep a session from ending. It can only name keys that outlive it for a while: they move to another
session, their heir, which belongs to the cluster, so that no client can keep it alive.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from coordinator.state.commands import Keep, SuccessorSession
from coordinator.state.machine import StateMachine
from coordinator.state.model import Cause
from coordinator.work.jobs import Job


class Silence(NamedTuple):
    """What the leader knows of a session that is overdue. The times are comparable with the stamps of keys."""

    contact_ms: int
    """When its client was last known to reach the cluster."""
    overdue_ms: int
    """Since when it is overdue."""
    ttl_ms: int


Overdue = Callable[[int], Silence | None]
"""Returns the silence of a session that is likely to expire soon, or is expiring; None for all others."""


@dataclass(frozen=True)
class Inheritance:
    """Keys that are kept, and the sessions that take them over (`state.commands.SessionExpire`)."""

    successors: tuple[SuccessorSession, ...] = ()
    kept: tuple[Keep, ...] = ()


class ExpiryPolicy(Protocol):
    """Called on the leader only; its decision becomes part of the command that ends the sessions. Must be quick."""

    def judge(self, state: StateMachine, ids: Iterable[int], now_s: float, overdue: Overdue) -> Job:
        """Runs first, for all sessions that expire now, at this event loop time; then `keep` is called for them.

        While the job pauses, sessions may be settled. It is abandoned if this member stops leading.
        """
        ...

    def keep(self, state: StateMachine, ids: Sequence[int], cause: Cause) -> Inheritance:
        """Returns the keys to keep of some of these sessions. Called again if the outcome of the command is unknown."""
        ...

    def settled(self, state: StateMachine, id: int) -> None:
        """Called when the decision about a session is over: it has ended, or does not end now."""
        ...


class KeepNothing:
    """The default policy: all keys of expired sessions are deleted."""

    def judge(self, state: StateMachine, ids: Iterable[int], now_s: float, overdue: Overdue) -> Job:
        return iter(())

    def keep(self, state: StateMachine, ids: Sequence[int], cause: Cause) -> Inheritance:
        return Inheritance()

    def settled(self, state: StateMachine, id: int) -> None: ...
