"""The kinds of commands that pass although a quota, a fair share or a rate limit is reached, or the cluster is full.

A *way out* is a command that frees space, ends work, or takes something broken out of service. `allowance.py` bounds
what such commands may add. Recognising them takes knowledge of what is built on the node, so the server passes the
rules in (`ways_out/rules.py`).
"""

import enum
from typing import Protocol

from coordinator.state import commands as c
from coordinator.state.description import Description
from coordinator.state.machine import StateMachine
from coordinator.state.sessions import RESULTS_SIZE_BYTES_MAX, returns_keys

SMALL_BYTES_MAX = 64
"""The size limit for the value of a claim, and for the metadata of a worker's session."""


class Way(enum.Enum):
    """The kinds of ways out. Each has an allowance of its own, so that heavy use of one does not close the others."""

    FREE = enum.auto()
    """Deletes keys, shortens values, closes a session, or releases a lock."""
    CLAIM = enum.auto()
    HEALTH = enum.auto()
    """Reports on a registered instance. That includes its recovery, or a service would run out of instances."""
    RENEWAL = enum.auto()
    """Repeats a registration as a heartbeat. A refusal renews nothing, so it would remove a live instance."""
    FLAG_OFF = enum.auto()
    CONTROL = enum.auto()
    """Lets an operator or the cluster itself stay in control, for example by changing a quota or rights."""
    WORKER_SESSION = enum.auto()
    """Opens a session that can own claims. It looks like any other, so the limits on the number of sessions hold."""
    REQUEST_SESSION = enum.auto()
    """Opens the session that numbers the library's writes. The limits on the number of sessions hold for it, too.

    The library then writes without a number. A lent session would last as long as its program, and take the place of
    the next instance that restarts.
    """
    CHECK_SESSION = enum.auto()
    """Opens the session that owns the result of a TTL check."""


class WayOutRules(Protocol):
    """Recognises the ways out among the commands for one member's state.

    All members need the same rules, because a leader that is short of space judges forwarded commands again.
    """

    def way_of(self, command: c.Command, described: Description) -> Way | None:
        """Returns which way out a command is, or None if it is none."""
        ...

    def admit(self, way: Way, described: Description, *, record: bool) -> bool:
        """Returns whether a way out may pass now, given those that have just passed and may not be applied yet.

        With `record`, it counts as passed if it may.
        """
        ...


class NoWayOut:
    """The default rules: the limits hold for every command."""

    def __init__(self, state: StateMachine) -> None: ...

    def way_of(self, command: c.Command, described: Description) -> Way | None:
        return None

    def admit(self, way: Way, described: Description, *, record: bool) -> bool:
        return False


def needs_space(command: Description, state: StateMachine) -> bool:
    """Returns whether a full cluster refuses a command unless it is a way out.

    Small sessions, users and roles don't count, because their numbers have limits of their own.
    """
    if command.puts or command.adds_details or (command.session_bytes or 0) > SMALL_BYTES_MAX:
        return True
    if command.request is None or command.effect is None:
        return False
    # The result of a numbered write is stored for retries, with the keys that it returns.
    full = state.results_size_bytes >= RESULTS_SIZE_BYTES_MAX
    return not c.writes(command.effect) or (full and returns_keys(command.effect))


def is_retry(command: Description, state: StateMachine) -> bool:
    """Returns whether a write was applied before. No limit refuses it, because its client must learn the result."""
    return command.request is not None and state.has_result(command.request)
