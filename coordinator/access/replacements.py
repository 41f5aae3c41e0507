"""Describes the replacement of a role's permissions or a user's roles as single changes, for the audit log."""

from coordinator.state import commands as c
from coordinator.state.accounts import ROOT, Accounts
from coordinator.state.model import Access, Permission


def steps_of(
    accounts: Accounts, change: c.SetPermissions | c.SetRoles
) -> tuple[list[c.AccountChange], list[c.AccountChange]]:
    """Splits a replacement into single changes: a list that only grants rights, and a list that only revokes."""
    giving: list[c.AccountChange] = []
    if isinstance(change, c.SetRoles):
        name = change.user
        held = user.roles if (user := accounts.user(name)) else ()
        giving += [c.AddUser(name)] if change.new else []
        giving += [c.GrantRole(name, each) for each in change.roles if each not in held]
        # The role root is revoked last. Users may change their own roles, and each step of the change needs the role
        # root.
        lost = sorted(set(held) - set(change.roles), key=lambda each: (each == ROOT, each))
        return giving, [c.RevokeRole(name, each) for each in lost]
    name, taking = change.role, list[c.AccountChange]()
    role = accounts.role(name)
    old = {(each.key, each.end): each.access for each in (role.permissions if role else ())}
    giving += [c.AddRole(name)] if change.new else []
    for each in change.permissions:
        before = old.pop((each.key, each.end), 0)
        if (both := Access(each.access | before)) != before:
            giving.append(c.GrantPermission(name, Permission(each.key, each.end, both)))
        if both != each.access:
            taking.append(c.GrantPermission(name, each))
    return giving, [*taking, *(c.RevokePermission(name, *keys) for keys in old)]
