"""Replaces a role's permissions, a user's roles or a token, without exposing a half-finished change.

Normally a replacement is a single command in the log. While the cluster's data format is older than
REPLACEMENTS_VERSION, it takes several commands: first all that grant rights, then all that revoke rights. So a right
that exists both before and after the replacement is never missing in between. A right that exists neither before nor
after it is never granted in between.
"""

import asyncio

from coordinator.access.account_changes import change_accounts
from coordinator.node.interface import Node
from coordinator.node.serving.failures import error_of
from coordinator.state import commands as c
from coordinator.state.accounts import NO_TOKEN, ROOT, Accounts
from coordinator.state.model import REPLACEMENTS_VERSION, Access, Permission
from coordinator.state.results import Code, Failure

_TAKEN_ALREADY = (Code.PERMISSION_NOT_GRANTED, Code.ROLE_NOT_GRANTED)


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


async def make(node: Node, change: c.Replacement) -> None:
    """Applies a replacement, as one command if the cluster's data format supports that. Raises RequestError."""
    if node.state.version >= REPLACEMENTS_VERSION:
        await change_accounts(node, change, node.timing.deadline())
    elif isinstance(change, c.ReplaceToken):
        await asyncio.shield(_add_again(node, change))
    else:
        giving, taking = steps_of(node.state.accounts, change)
        steps: list[c.ClientCommand] = [*map(c.ChangeAccounts, giving + taking)]
        if (note := c.note_of(change)) is not None:
            steps.insert(len(giving), c.Write(note))
        for step in steps:
            result = (await node.propose(step, node.timing.deadline())).result
            if isinstance(result, Failure) and result.code not in _TAKEN_ALREADY:
                raise error_of(result)


async def _add_again(node: Node, change: c.ReplaceToken) -> None:
    """Replaces a token by deleting it and adding it again.

    Both commands are proposed in one iteration of the event loop, so they share a log entry unless that entry is full.
    """
    steps = c.DeleteToken(change.token.id), c.AddToken(change.user, change.token)
    await node.read(local=False, min_revision=0, deadline=node.timing.deadline())
    if node.state.accounts.token(change.token.id) is None:
        raise error_of(NO_TOKEN)
    proposals = (change_accounts(node, each, node.timing.deadline()) for each in steps)
    deleted, added = await asyncio.gather(*proposals, return_exceptions=True)
    if getattr(deleted, "reason", "") == Code.TOKEN_NOT_FOUND.name and isinstance(added, int):
        # The deletion found no token, so somebody revoked it after the read above. `AddToken` has undone that
        # revocation, so delete the token again. Before REPLACEMENTS_VERSION, no command can replace a token only if it
        # still exists.
        await change_accounts(node, steps[0], node.timing.deadline())
    for result in deleted, added:
        if isinstance(result, BaseException):
            raise result
