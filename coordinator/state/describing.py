"""Builds the `Description` of each type of command: the facts that the checks of rights, limits and space need.

Rights are checked against these descriptions when the log is applied. So changing a description can change the state
that an old log produces.
"""

from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from coordinator.state import commands as c
from coordinator.state import model
from coordinator.state.accounts import LOGOUTS
from coordinator.state.consul.sessions import record_key
from coordinator.state.description import NEEDS_ACCOUNTS, NEEDS_SIGN_ON, Description, Proposer
from coordinator.state.transaction import UNDECODABLE, nests_too_deep, put_with_compare
from coordinator.state.view import with_prefix
from coordinator.state.znodes import describing as znodes

_USER = Proposer.USER
_NO_OP = c.Txn(())


def describe(command: c.Command, znode_prefix: bytes) -> Description | None:
    """Returns the description of a command; None if `CASES` lacks its exact type.

    A command without a description must be refused.
    """
    case = CASES.get(type(command))
    return None if case is None else case(command, znode_prefix)


def _write(command: c.Write, _: bytes) -> Description:
    op, author, request = command.op, command.author, command.request
    numbered_in = 0 if request is None else request.session
    only = put_with_compare(op) if type(op) is c.Txn else op
    if type(only) is c.Put and not only.sequence:  # Nearly all commands take this path.
        sessions = (only.session,) if only.session else ()
        if author == model.SYSTEM and only.key.startswith(LOGOUTS):
            # Like a change of the accounts, a logout has no `puts`, so that it works while the store is full.
            return Description(
                _USER, author, op, op, (), request, numbered_in, sessions, repairs=True
            )
        return Description(_USER, author, op, op, (only,), request, numbered_in, sessions)
    puts = c.puts_in(op)
    detailed = isinstance(op, c.EntryTxn) or any(isinstance(put, c.DetailedPut) for put in puts)
    if isinstance(op, c.Txn) and nests_too_deep(op):
        # The transaction will fail anyway, and it is too deep for the checks to recurse into it.
        op, puts = _NO_OP, []
    described = Description(
        _USER,
        author,
        access=op,
        effect=op,
        puts=puts,
        request=request,
        numbered_in=numbered_in,
        sessions=[put.session for put in puts if put.session],
        counted_keys=[put.key for put in puts if put.sequence],
        version=model.DETAILS_VERSION if detailed else 1,
    )
    return (
        _restoring(command.op, described) if isinstance(command.op, c.RestoringTxn) else described
    )


def _restoring(op: c.RestoringTxn, plain: Description) -> Description:
    """Describes a `RestoringTxn`.

    Restoring the metadata of a folder (a key prefix) affects all keys below the prefix, so the command needs the right
    to write all of them.
    """
    folders = [c.DeleteRange(with_prefix(folder.key)) for folder in op.folders]
    return replace(
        plain,
        access=c.Txn((), (plain.access or _NO_OP, *folders)),
        counted_keys=[*plain.counted_keys, *(each.key for each in op.folders if each.sequence)],
        adds_details=True,
        version=model.RESTORING_VERSION,
    )


def _open(command: c.SessionOpen, _: bytes) -> Description:
    size = sum(len(name.encode()) + len(value.encode()) for name, value in command.metadata)
    return Description(_USER, command.author, session_bytes=size)


def _open_for_consul(command: c.ConsulSessionOpen, prefix: bytes) -> Description:
    plain, record = _open(command, prefix), c.Put(record_key(command.id), command.record)
    size = (plain.session_bytes or 0) + len(command.record)
    return replace(
        plain, effect=record, puts=(record,), session_bytes=size, version=model.DETAILS_VERSION
    )


def _close(command: c.SessionClose, _: bytes) -> Description:
    request = command.request
    # A session stores the results of its requests for retries, and they are removed when the session ends. So the
    # result of closing a session can't be stored in that session.
    if request is None or request.session == command.id:
        return Description(_USER, command.author, sessions=(command.id,))
    return Description(
        _USER, command.author, request=request, numbered_in=request.session, sessions=(command.id,)
    )


def _change_accounts(command: c.ChangeAccounts, _: bytes) -> Description:
    any_change = Description(Proposer.ROOT, command.author, repairs=True)
    if (note := c.note_of(command.change)) is not None:
        # The note is a key that is written together with the change. It is left out of `puts`, because a command with
        # puts is refused while the store is full, and revoking rights must stay possible then.
        any_change = replace(any_change, effect=note)
    if isinstance(command.change, c.SignOnChange):
        return replace(any_change, version=model.SIGN_ON_VERSION, too_early=NEEDS_SIGN_ON)
    if isinstance(command.change, c.AccessChange):
        return replace(any_change, version=model.ACCESS_CHANGES_VERSION)
    if isinstance(command.change, c.SetPassword):
        return replace(any_change, version=model.SET_PASSWORD_VERSION)
    if isinstance(command.change, c.Replacement):
        return replace(any_change, version=model.REPLACEMENTS_VERSION)
    if isinstance(command.change, (c.AddToken, c.DeleteToken)):
        return replace(any_change, version=model.IDENTITY_VERSION)
    return replace(any_change, version=2, too_early=NEEDS_ACCOUNTS)


def _always(proposer: Proposer, **fields: Any) -> Callable[[object, bytes], Description]:
    description = Description(proposer, **fields)
    return lambda *_: description


def _of_leader(**fields: Any) -> Callable[[object, bytes], Description]:
    return _always(Proposer.LEADER, repairs=True, **fields)


CASES: dict[type, Callable[[Any, bytes], Description]] = {
    c.Write: _write,
    c.SessionOpen: _open,
    c.ConsulSessionOpen: _open_for_consul,
    c.SessionClose: _close,
    c.WriteZnodes: znodes.describe_write,
    c.ResumeZnodes: znodes.describe_resume,
    c.MountZnodes: _always(Proposer.ROOT, version=model.DETAILS_VERSION),
    c.Compact: lambda command, _: Description(Proposer.ROOT, request=command.request),
    c.ChangeAccounts: _change_accounts,
    c.SetAlarm: _always(Proposer.ROOT, repairs=True, version=2, too_early=UNDECODABLE),
    c.SessionExpire: _of_leader(),
    c.LeaderElected: _of_leader(),
    c.DigestCheck: _of_leader(),
    c.UseVersion: _of_leader(),
    c.TrimArchive: _of_leader(version=model.ARCHIVE_VERSION, too_early=UNDECODABLE),
    c.FreeCounters: _of_leader(version=model.FREE_COUNTERS_VERSION, too_early=UNDECODABLE),
    c.RemoveZnodes: _of_leader(version=model.DETAILS_VERSION),
}
