"""Reopens ended sessions, so that keys with a TTL can be restored. A key's TTL is implemented by a session.

A reopened session gets its old id. So keys that were in one session stay together, and a repeated request opens no
second session. If no key is then written to the reopened session, the leader ends it again.
"""

import asyncio
from itertools import batched

from coordinator.access.user_node import UserNode
from coordinator.errors import RequestError
from coordinator.http_framework import many_keys
from coordinator.node.serving.failures import error_of
from coordinator.state.commands import SessionOpen, Txn, puts_in
from coordinator.state.model import DELETED, SYSTEM_PREFIX
from coordinator.state.results import Code, Failure
from coordinator.subtrees.store import Store

CONCURRENT_OPENS_MAX = 50


async def run(store: Store, user: UserNode, txn: Txn) -> int | None:
    """Like `many_keys.run`, but first reopens any ended session that a put in `txn` needs for its key's TTL."""
    ids = list({put.session for put in puts_in(txn) if put.session})
    for _ in range(many_keys.ATTEMPTS_MAX):
        for part in batched(ids, CONCURRENT_OPENS_MAX, strict=False):
            await asyncio.gather(*(_reopen(store, user, id) for id in part))
        try:
            return await many_keys.run(user, txn)
        except RequestError as error:
            # Retry if the leader has ended a session just before the transaction.
            if error.reason != Code.SESSION_NOT_FOUND.name or not any(map(store.reopenable, ids)):
                raise
    raise many_keys.keys_changed()


async def _reopen(store: Store, user: UserNode, id: int) -> None:
    if (session := store.reopenable(id)) is None:
        return
    if user.rights.root and session.author not in ("", DELETED):
        user = store.acting_as(session.author).node
    # A session that was restored from a backup has metadata that only the cluster may set. Leave that metadata out.
    metadata = tuple(each for each in session.metadata if not each[0].startswith(SYSTEM_PREFIX))
    opening = SessionOpen(id, session.ttl_ms, metadata=metadata)
    result = (await user.propose(opening, user.timing.deadline())).result
    if isinstance(result, Failure) and result.code is not Code.SESSION_EXISTS:
        raise error_of(result)
