"""Deletes a user with many sessions in several commands, so that applying none of them takes long.

Each command takes some sessions from the user, and its proposer follows it with the next. The last one takes the rest,
and deletes the user. So no session ever belongs to a name that somebody else could get, and if the proposer fails, the
user is still there to be deleted again.
"""

from __future__ import annotations

from msgspec.structs import replace

from coordinator.state.accounts import Accounts
from coordinator.state.commands import ChangeAccounts, Command, DeleteUser
from coordinator.state.results import Code, Failure, Result
from coordinator.state.sessions import Sessions

STEP_SESSIONS = 1_000
"""Each takes about 8 µs. A constant and no setting: every member must take the same steps."""


def take_step(accounts: Accounts, sessions: Sessions, change: DeleteUser) -> Failure | None:
    """Takes a step and returns UNFINISHED; None: the command is to be applied as a whole."""
    count = sessions.holdings.of(change.name).count
    # A user must not be able to outrun its deletion by opening sessions.
    outruns = change.sessions_left and count > change.sessions_left + STEP_SESSIONS // 2
    if count <= STEP_SESSIONS or outruns or accounts.refuse_deletion(change.name) is not None:
        return None
    sessions.disown(change.name, STEP_SESSIONS)
    return Failure(Code.UNFINISHED, "the user has more sessions", value=count - STEP_SESSIONS)


def next_step(command: Command, result: Result) -> Command | None:
    """Returns the command that continues one with this result; None if it is finished."""
    if type(result) is not Failure or result.code is not Code.UNFINISHED:
        return None
    assert isinstance(command, ChangeAccounts) and isinstance(command.change, DeleteUser)
    return replace(command, change=DeleteUser(command.change.name, result.value))
