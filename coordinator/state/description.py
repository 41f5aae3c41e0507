"""The facts about a command that the checks of rights, limits and space need.

The checks read only this description, never the command itself. `describing.py` builds the description for each type of
command.
"""

import enum
from collections.abc import Sequence

import msgspec

from coordinator.state.commands import Op, Put, RequestId
from coordinator.state.results import Code, Failure

_UPGRADE = "and the upgrade is finalized: see `coordctl status`"
NEEDS_NEWER_VERSION = Failure(
    Code.OLD_VERSION, f"this can be used when all members run a release that knows it, {_UPGRADE}"
)
"""The result of a command that needs a newer version of the state (`model.VERSION`) than the cluster uses.

Such a command is refused before it enters the log.
"""
NEEDS_SIGN_ON = Failure(
    Code.OLD_VERSION,
    f"single sign-on can be used when all members run a release that knows it, {_UPGRADE}",
)
NEEDS_ACCOUNTS = Failure(
    Code.OLD_VERSION,
    f"users and roles can be used when all members run a release that knows them, {_UPGRADE}",
)


class Proposer(enum.Enum):
    """Who may propose a command."""

    USER = enum.auto()
    ROOT = enum.auto()
    LEADER = enum.auto()
    """Only the leader proposes the command, on its own initiative. No user may request it, not even root."""


class Description(msgspec.Struct, frozen=True, gc=False):
    """Describes a command of any protocol in terms of keys and sessions."""

    proposer: Proposer
    author: str | None = None
    """The user who requested the command.

    None means that the command has no author field, so only the proposing member can check rights.
    """
    access: Op | None = None
    """An operation that needs the same rights as the command."""
    effect: Op | None = None
    """An operation that changes the same keys as the command, by the same number of bytes."""
    puts: Sequence[Put] = ()
    """The puts in `effect`, from all branches."""
    request: RequestId | None = None
    """The request id under which the command's result is stored, so that the command is applied only once."""
    numbered_in: int = 0
    """The session that gave the command its request number, whether or not the result is stored; 0 if there is none."""
    sessions: Sequence[int] = ()
    """The sessions that the command ends or adds keys to."""
    counted_keys: Sequence[bytes] = ()
    """The keys that get a number appended, from the sequence counter of their parent prefix."""
    session_bytes: int | None = None
    """The size of the client's metadata if the command opens a session; otherwise None."""
    adds_details: bool = False
    """Whether the command may add data besides keys and values, such as ACLs."""
    repairs: bool = False
    """Whether the command is accepted even while the alarm CORRUPT (damaged data) is raised."""
    version: int = 1
    """The first version of the state that supports the command."""
    too_early: Failure = NEEDS_NEWER_VERSION
    """The result of the command while the cluster uses an earlier version of the state."""
