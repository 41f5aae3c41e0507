"""The keys that store the rules and descriptions of Consul's policies, roles and auth methods.

Each of these objects is stored as an account of the cluster (a role or a user). Accounts have no fields for rules or
descriptions, so a separate key stores those texts. An edit writes both the key and the account.
"""

from coordinator.node.interface import State
from coordinator.state.consul.sessions import ROOT

TEXTS = ROOT + b"acl/"
"""The prefix of the keys that store rules and descriptions. Users other than root may be able to write these keys."""


def is_missing(state: State, key: bytes) -> bool:
    """Returns whether a key below TEXTS is absent although its account exists."""
    name, accounts = key.removeprefix(TEXTS).decode(errors="replace"), state.accounts
    return state.get(key) is None and bool(accounts.role(name) or accounts.user(name))


def edited_at(state: State, name: str) -> int:
    """Returns the revision at which a user's Consul role or policies were last edited, or 0 if it has neither."""
    names = (name, *user.roles) if (user := state.accounts.user(name)) else ()
    found = (state.get(TEXTS + each.encode()) for each in names)
    return max((kv.mod_revision for kv in found if kv), default=0)
