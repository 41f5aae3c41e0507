"""Keeps the rights to the catalog that authors have lost, for what they wrote before.

Some entries of the catalog count by the rights of their author (`catalog/ownership.py`), and must outlast its token.
These rights allow no request. They are forgotten at the first change of the accounts after the author's last key in the
catalog is gone.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from functools import cache

from coordinator.state.accounts import Accounts, Need, Rights
from coordinator.state.commands import (
    AccountChange,
    DeleteRole,
    DeleteUser,
    GrantPermission,
    RevokePermission,
    RevokeRole,
    SetPermissions,
    SetRoles,
)
from coordinator.state.holdings import CATALOG
from coordinator.state.model import Access, FormerRights, LostRight, Permission, User
from coordinator.state.results import Done, Failure
from coordinator.state.view import bounds, with_prefix

NAMESAKES_MAX = 64
"""Of the users who have had one name, the lost rights of this many are kept: the last ones."""

_KEPT = (
    (Access.READ, with_prefix(CATALOG)),
    (Access.WRITE, with_prefix(CATALOG)),
    (Access.WRITE, with_prefix(b"/system/machines/")),
)
_NONE = Rights()


def change_accounts(
    accounts: Accounts, change: AccountChange, authors: Collection[str], revision: int
) -> Done | Failure:
    """Like `Accounts.change`. `authors`: those of the keys in the catalog. `revision`: that of the store."""
    users = [*_losing(accounts, change, authors)]
    # Thousands of tokens may have the same policies.
    before = {roles: accounts.rights_of(roles) for roles in {user.roles for user in users}}
    result = accounts.change(change, revision)
    if isinstance(result, Failure):
        return result

    @cache
    def lost(old: tuple[str, ...], new: tuple[str, ...]) -> list[Permission]:
        return [*_lost(before[old], accounts.rights_of(new))]

    for user in users:
        now = accounts.user(user.name)
        if permissions := lost(user.roles, now.roles if now else ()):
            accounts.load(_with_lost(accounts.former(user.name), user, permissions, revision))
    accounts.forget_former(authors)
    return result


def since(accounts: Accounts, author: str, revision: int) -> Rights:
    """Returns all rights to the catalog that the author of a revision has had from then on."""
    present = accounts.rights(author) if accounts.owns(author, revision) else _NONE
    if present.root or (former := accounts.former(author)) is None:
        return present
    lost = (each.permission for each in former.lost if each.after < revision <= each.until)
    return Rights.together([present, Rights(lost)])


def _losing(accounts: Accounts, change: AccountChange, authors: Collection[str]) -> Iterator[User]:
    """Yields the authors whom a change may leave with fewer rights to the catalog."""
    if isinstance(change, DeleteUser | RevokeRole | SetRoles):
        name = change.name if isinstance(change, DeleteUser) else change.user
        if name in authors and (user := accounts.user(name)) is not None:
            yield user
    elif isinstance(change, DeleteRole | GrantPermission | RevokePermission | SetPermissions):
        name = change.name if isinstance(change, DeleteRole) else change.role
        if (role := accounts.role(name)) is None:
            return
        if isinstance(change, GrantPermission | RevokePermission):
            # A new permission replaces that for the same keys.
            keys = change.permission if isinstance(change, GrantPermission) else change
            old = (p for p in role.permissions if (p.key, p.end) == (keys.key, keys.end))
            if not any(_lost(Rights(old), _NONE)):
                return
        users = filter(None, map(accounts.user, authors))
        yield from (user for user in users if name in user.roles)


def _lost(before: Rights, after: Rights) -> Iterator[Permission]:
    for access, keys in _KEPT:
        for part in before.within(access, keys):
            if not after.allow(Need(access, *bounds(part))):
                yield Permission(part.key, part.end, access)


def _with_lost(
    former: FormerRights | None, user: User, permissions: Iterable[Permission], revision: int
) -> FormerRights:
    lost = {(each.permission, each.after): each for each in former.lost} if former else {}
    for each in permissions:
        lost[each, user.created_revision] = LostRight(each, user.created_revision, revision)
    oldest = sorted({each.after for each in lost.values()})[-NAMESAKES_MAX:][0]
    return FormerRights(user.name, tuple(each for each in lost.values() if each.after >= oldest))
