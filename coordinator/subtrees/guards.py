"""Checks whether a key of a given kind may be moved, deleted or written. The checks raise Refused.

The rules are in the table of `coordinator_common/subtrees/kinds.py`. Some keys, such as webhook definitions, make the
cluster act with the rights of the key's author. This module also chooses the author for a copy of such a key.
"""

import msgspec

from coordinator.access.user_node import UserNode
from coordinator.catalog.instances import parse_object
from coordinator.serving.account_texts import is_missing
from coordinator.state.commands import Put
from coordinator.state.consul.sessions import session_of
from coordinator.state.model import SYSTEM, KeyValue, session_id
from coordinator.subtrees.store import Store
from coordinator_common.subtrees.items import UNKNOWN_AUTHOR, Item
from coordinator_common.subtrees.kinds import TABLE, WEBHOOKS, Kind, kind_of

_SESSION_ENDED = "its session has ended"


class Refused(Exception):
    """A key or folder can't be written with all its metadata; the message says why."""


def require_removable(store: Store, kv: KeyValue) -> None:
    """Checks that a key may be moved away or deleted."""
    if not TABLE[kind := store.kind_of(kv)].removed:
        raise Refused(f"it is {kind.value}, which stays where it is")


def require_writable(store: Store, item: Item, now: KeyValue | None, *, returns: bool) -> None:
    """Checks that an item may be written. `returns` means that it restores an earlier version of the same key."""
    kind, session = kind_of(item), session_id(item.session)
    find = store.joinable if returns and TABLE[kind].returns else store.state.session
    for id in session, session_of(item.key):
        if id and find(id) is None:
            raise Refused(_SESSION_ENDED)
    if kind is Kind.ACL_TEXT and (returns or now) and not is_missing(store.state, item.key):
        raise Refused(f"it is only {kind.value}, and sets no rights: use Consul's API")
    if TABLE[kind].copied or kind is Kind.SESSION:
        return
    if now is None or kind is Kind.INSTANCE:
        allowed = TABLE[kind].returns
    elif kind is Kind.LOCK:
        allowed = bool(session)  # The key still exists, so it keeps its place in the lock's queue.
    else:
        allowed = now.stamp is None or now.stamp.author != SYSTEM
    if not (returns and allowed):
        raise Refused(f"it is {kind.value}, which must not be copied or set back")


def require_holder(store: Store, put: Put, now: KeyValue) -> None:
    """Checks that overwriting a lock's key does not take the lock from its holder."""
    kind = store.kind_of(now)
    if kind in (Kind.LOCK, Kind.LOCKED):
        kept = put.session == now.session != 0 or (put.keep_session and kind is Kind.LOCKED)
        if not kept:
            raise Refused(f"the existing key is {kind.value}")


def require_closable(store: Store, user: UserNode, put: Put, *, returns: bool) -> None:
    """Checks that a key may be attached to the session that `put` names.

    The session's owner must be allowed to write the key, or the owner could no longer close the session.
    """
    accounts, session = store.state.accounts, store.joinable(put.session)
    if session is None:
        raise Refused(_SESSION_ENDED)
    if not store.may_join(user, session.id):
        raise Refused("its session belongs to another user, or has keys of others")
    unknown = accounts.user(session.author) is None
    if accounts.rights(session.author).missing(put) and not (unknown and returns):
        raise Refused("the owner of its session may not write it, and could not close the session")


def authored(store: Store, user: UserNode, put: Put, owner: str) -> tuple[str, Put]:
    """Returns the user in whose name to write a key, and the put to use.

    For some keys, such as webhook definitions, the cluster acts with the rights of the key's author. A copy of such a
    key must not get more rights than the original.
    """
    accounts = store.state.accounts
    account, own = accounts.user(owner), accounts.user(user.user)
    if owner in ("", user.user) or (account is None and not accounts.enabled):
        return user.user, put
    if not user.rights.root:
        if account and own and (accounts.rights(owner).root or {*own.roles} <= {*account.roles}):
            return user.user, put
        raise Refused(
            f"it acts with the rights of its author, {owner}, and would get yours: write it as that user"
        )
    if account is None and owner != UNKNOWN_AUTHOR:
        raise Refused(f"it acts for {owner}, who is no user here: add that user first")
    if account is not None and accounts.rights(owner).missing(put) is None:
        return owner, put
    # The key can't be written in its owner's name, so use SYSTEM as the author. That gives the key no user's rights.
    # Webhooks are the exception: they get the rights of the user in their field `owner`.
    if put.key.startswith(WEBHOOKS):
        fields = (parse_object(put.value) or {}) | {"owner": owner}
        return SYSTEM, msgspec.structs.replace(put, value=msgspec.json.encode(fields))
    if account is not None:
        raise Refused(f"it acts for {owner}, who needs the right to write this key")
    if store.state.get(put.key) is not None:
        raise Refused(
            "its owner is unknown, and it would act for that of the existing key: delete that first"
        )
    return SYSTEM, put
