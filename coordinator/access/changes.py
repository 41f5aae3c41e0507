"""Builds the audit log's events for administrative calls and for denied requests.

The events never contain passwords, password hashes or other secrets.
"""

from collections.abc import Iterable

from coordinator.audit.entries import CHANGE, DENIED, Event, short, short_key
from coordinator.consensus.interface import AddLearner, MemberChange, Move, Promote, Remove
from coordinator.errors import unknown_command
from coordinator.state.accounts import ROOT, Need
from coordinator.state.commands import (
    AddRole,
    AddToken,
    AddUser,
    ChangeAccounts,
    ChangePassword,
    ClientCommand,
    Compact,
    DeleteRole,
    DeleteToken,
    DeleteUser,
    DisableAuth,
    EnableAuth,
    GrantAccess,
    GrantPermission,
    GrantRole,
    MountZnodes,
    ReplaceToken,
    RevokeAccess,
    RevokePermission,
    RevokeRole,
    SetAlarm,
    SetPassword,
    SetPermissions,
    SetRoles,
    SetSignOn,
    SignOnUser,
    unhandled,
)
from coordinator.state.model import Access, signed_id

_ACCESS = {Access.READ: "read", Access.WRITE: "write", Access.READ_WRITE: "read and write"}


def change(action: str, **details: str) -> Event:
    """Returns the audit event for an administrative call."""
    named = tuple((name, short(text)) for name, text in details.items())
    return Event(kind=CHANGE, action=action, details=named)


def change_of_keys(action: str, key: bytes, end: bytes | None, **details: str) -> Event:
    """Returns the audit event for an administrative call that concerns a key or a range of keys."""
    event = change(action, **details)
    return Event(
        kind=CHANGE,
        action=action,
        details=event.details,
        key=short_key(key),
        end=None if end is None else short_key(end),
    )


def describe_command(command: ClientCommand) -> Event:
    """Returns the audit event for a command that needs the role root.

    Raises RequestError for a command that this function does not know, so that no such command is proposed unaudited.
    """
    match command:
        case Compact():
            return change("compact", revision=str(command.revision))
        case SetAlarm(alarm=alarm):
            kind = "corrupt" if alarm.corrupt else "no space"
            action = "raise alarm" if command.raised else "clear alarm"
            return change(action, alarm=kind, member=str(alarm.member))
        case ChangeAccounts():
            return _describe_accounts(command)
        case MountZnodes():
            return change("mount znodes", prefix=short(command.prefix.decode(errors="replace")))
        case _:
            raise unknown_command()


def _describe_accounts(command: ChangeAccounts) -> Event:
    match command.change:
        case AddUser(name=name):
            return change("add user", user=name)
        case DeleteUser(name=name):
            return change("delete user", user=name)
        case ChangePassword(name=name) | SetPassword(name=name):
            return change("change password", user=name)
        case GrantRole(user=user, role=role):
            return change("grant role", user=user, role=role)
        case RevokeRole(user=user, role=role):
            return change("revoke role", user=user, role=role)
        case AddToken(user=user, token=token):
            return change("create token", user=user, token=token.id[:8])
        case DeleteToken(id=id):
            # Log only the beginning of the id, because the caller may have passed the secret by mistake.
            return change("revoke token", token=id[:8])
        case AddRole(name=name):
            return change("add role", role=name)
        case DeleteRole(name=name):
            return change("delete role", role=name)
        case (
            GrantPermission(role=role, permission=given) | GrantAccess(role=role, permission=given)
        ):
            access = _ACCESS[given.access]
            return change_of_keys(
                "grant permission", given.key, given.end, role=role, access=access
            )
        case RevokeAccess(role=role, permission=taken):
            access = _ACCESS[taken.access]
            return change_of_keys(
                "revoke permission", taken.key, taken.end, role=role, access=access
            )
        case RevokePermission(role=role, key=key, end=end):
            return change_of_keys("revoke permission", key, end, role=role)
        case SetPermissions(role=role):
            return change("set permissions", role=role)
        case SetRoles(user=user):
            return change("set roles", user=user)
        case ReplaceToken(user=user, token=token):
            return change("change token", user=user, token=token.id[:8])
        case SetSignOn(config=config):
            holders = [*config.people.groups.items()] if config.people else []
            holders += ((f"job {name}", job.roles) for name, job in config.jobs.items())
            root = ",".join(name for name, roles in holders if ROOT in roles)
            issuer = config.people.issuer if config.people else "none"
            return change("set sign-on", issuer=issuer, root=root or "none")
        case SignOnUser(user=user):
            return change("sign on", user=user)
        case EnableAuth():
            return change("enable authentication")
        case DisableAuth():
            return change("disable authentication")
        case _:
            raise unhandled(command.change, unknown_command())


def describe_member_change(command: MemberChange, names: dict[int, str], *, force: bool) -> Event:
    """Returns the audit event for a membership change. `names` maps the members' ids to their names."""
    member = names.get(command.id, str(command.id))
    match command:
        case AddLearner():
            return change("add member", member=command.name, address=command.address)
        case Promote():
            return change("promote member", member=member)
        case Remove():
            return change("remove member", member=member, **({"force": "yes"} if force else {}))
        case Move():
            return change("update member", member=member, address=command.address)


def denial(user: str, need: Need | None) -> Event:
    """Returns the event for a denied request.

    `need` is the missing access. It is None if the role root or a login was missing.
    """
    if need is None:
        # The action "administer" means that the user lacked the role root. An anonymous caller was denied for not
        # having logged in, so its event has no action.
        return Event(kind=DENIED, user=user, action="administer" if user else "")
    end = b"" if need.high is None else need.high
    return Event(
        kind=DENIED,
        user=user,
        action=_ACCESS[need.access],
        key=short_key(need.low),
        end=None if end == need.low + b"\0" else short_key(end),
    )


def denial_of_sessions(user: str, sessions: Iterable[int]) -> Event:
    """Returns the audit event for a denied use of sessions, at least one of which belongs to another user."""
    named = ", ".join(str(signed_id(session)) for session in dict.fromkeys(sessions))
    details = (("session", short(named)),)
    return Event(kind=DENIED, user=user, action="use session", details=details)


def denial_of_member(user: str, name: str, reason: str) -> Event:
    """Returns the audit event for a joining node that was refused because it did not prove which member it is."""
    return Event(kind=DENIED, user=user, action="join", details=(("member", name),), result=reason)
