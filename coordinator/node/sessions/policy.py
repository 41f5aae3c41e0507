"""The interface of the policy that the leader asks which keys of expired sessions are kept instead of deleted.

A policy can't keep a session from ending. It can only name keys that outlive the session for a while. These keys move
to a new session, the *successor session*. It belongs to the cluster, so no client can keep it alive.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from coordinator.state.commands import Keep, SuccessorSession
from coordinator.state.machine import StateMachine
from coordinator.state.model import Cause
from coordinator.work.jobs import Job


class Silence(NamedTuple):
    """Describes a session that has missed a keep-alive or lost its keep-alive stream.

    The times are in the cluster's time, so they can be compared with the timestamps of keys.
    """

    contact_ms: int
    """When its client was last known to reach the cluster."""
    overdue_ms: int
    """When the session became overdue: when its stream broke, or half of its TTL had passed without a keep-alive."""
    ttl_ms: int
    closed: bool = False
    """Whether the session became overdue because its stream broke."""


Overdue = Callable[[int], Silence | None]
"""A function that returns the `Silence` of a session that is expiring or likely to expire soon; else None."""


@dataclass(frozen=True)
class Inheritance:
    """Keys that are kept, and the sessions that take them over (`state.commands.SessionExpire`)."""

    successors: tuple[SuccessorSession, ...] = ()
    kept: tuple[Keep, ...] = ()


class ExpiryPolicy(Protocol):
    """Decides which keys of expired sessions are kept. The methods run only on the leader, and must be quick.

    The decision becomes part of the command that ends the sessions.
    """

    def judge(self, state: StateMachine, ids: Iterable[int], now_s: float, overdue: Overdue) -> Job:
        """Examines all sessions that expire together, before `keep` is called for any of them.

        It returns a job: a generator that yields wherever it may be paused.

        `now_s` is the time of the event loop. While the job pauses, `settled` may be called for some of the sessions.
        The job is abandoned if this member stops leading.
        """
        ...

    def keep(self, state: StateMachine, ids: Sequence[int], cause: Cause) -> Inheritance:
        """Returns the keys to keep for a group of sessions that `judge` has examined.

        It is called again for the same group if the outcome of the command that ends them is unknown.
        """
        ...

    def settled(self, state: StateMachine, id: int) -> None:
        """Called when a session that `judge` has examined has ended, or turns out not to expire now."""
        ...


class KeepNothing:
    """The default policy: all keys of expired sessions are deleted."""

    def judge(self, state: StateMachine, ids: Iterable[int], now_s: float, overdue: Overdue) -> Job:
        return iter(())

    def keep(self, state: StateMachine, ids: Sequence[int], cause: Cause) -> Inheritance:
        return Inheritance()

    def settled(self, state: StateMachine, id: int) -> None: ...
