"""Deletes a user so that nothing of it passes to a later user of the same name: neither sessions nor certificates.

The deletion of a user with many sessions is split into several commands, so that each command is quick to apply.
Each command *detaches* some sessions from the user: they stay open, but no longer belong to the user's name. The member
that proposed the command then proposes the next command. The last command detaches the remaining sessions and deletes
the user. So no session ever belongs to a name that a new user could get. If the proposing member fails midway, the user
still exists and can be deleted again.
"""

from msgspec.structs import replace

from coordinator.state.accounts import ROOT, Accounts
from coordinator.state.commands import ChangeAccounts, Command, DeleteUser
from coordinator.state.consul.sessions import TOKEN_USERS
from coordinator.state.model import DeletedUser
from coordinator.state.results import Code, Failure, Result
from coordinator.state.sessions import Sessions
from coordinator_common.sign_on import is_signed_on

STEP_SESSIONS = 1_000
"""The number of sessions that one command detaches, at about 8 µs each.

This is a constant rather than a setting, because every member must take the same steps.
"""
DELETED_USERS_MIN = 10_000
"""How many of the latest deleted users are remembered, besides those whose names are in use again."""
FORGOTTEN_AT_ONCE = 1_000


def is_remembered(name: str) -> bool:
    """Returns whether the deletion of a user is recorded.

    The name root never passes to somebody else, and its certificate may be the only way in. The users of Consul's
    tokens and of single sign-on have no certificates, and come and go in large numbers.
    """
    return name != ROOT and not name.startswith(TOKEN_USERS) and not is_signed_on(name)


def remember(accounts: Accounts, name: str, time_ms: int) -> None:
    """Records when a user was deleted."""
    if is_remembered(name):
        accounts.load(DeletedUser(name, time_ms))
        accounts.forget_deleted(DELETED_USERS_MIN, FORGOTTEN_AT_ONCE)


def take_step(accounts: Accounts, sessions: Sessions, change: DeleteUser) -> Failure | None:
    """Detaches the next STEP_SESSIONS sessions from the user, and returns the Failure UNFINISHED.

    Returns None and changes nothing if the caller is to apply the whole deletion now.
    """
    count = sessions.holdings.of(change.name).count
    # A user must not be able to put off its deletion for ever by opening sessions. So if it has opened many since the
    # previous command, the deletion is completed at once.
    outruns = change.sessions_left and count > change.sessions_left + STEP_SESSIONS // 2
    if count <= STEP_SESSIONS or outruns or accounts.refuse_deletion(change.name) is not None:
        return None
    sessions.disown(change.name, STEP_SESSIONS)
    return Failure(Code.UNFINISHED, "the user has more sessions", value=count - STEP_SESSIONS)


def next_step(command: Command, result: Result) -> Command | None:
    """Returns the next command of a deletion, given the last command and its result; None if no step is left."""
    if type(result) is not Failure or result.code is not Code.UNFINISHED:
        return None
    assert isinstance(command, ChangeAccounts) and isinstance(command.change, DeleteUser)
    return replace(command, change=DeleteUser(command.change.name, result.value))
