"""Explains to operators why a user may access keys, or why not."""

from coordinator.state.accounts import ROOT, Accounts, Need, Rights
from coordinator.state.commands import Selector
from coordinator.state.model import Access, Permission
from coordinator.state.view import bounds


def explain(accounts: Accounts, name: str, asked: Permission) -> tuple[bool, str]:
    """Returns whether the user `name` has the access that `asked` describes, and a sentence that explains why."""
    user = accounts.user(name)
    if not accounts.enabled:
        return True, "authentication is off: every client may do everything"
    if user is None:
        return False, f"there is no user {name!r}"
    if ROOT in user.roles:
        return True, f"the user {name!r} has the role {ROOT!r}"
    low, high = bounds(Selector(asked.key, asked.end))
    needs = [Need(part, low, high) for part in (Access.READ, Access.WRITE) if asked.access & part]
    rights = accounts.rights(name)
    for need in needs:
        if not rights.allow(need):
            return False, f"the user {name!r} may not {need}"
    for role_name in user.roles:
        role = accounts.role(role_name)
        if role is not None and all(map(Rights(role.permissions).allow, needs)):
            return True, f"the role {role_name!r} allows it"
    return True, f"the roles {', '.join(map(repr, user.roles))} together allow it"
