"""The steps that a new node or cluster takes without an operator, for the settings `auth_from_start` and `rejoin`."""

import asyncio
import contextlib
import secrets
from collections.abc import Awaitable, Callable
from typing import NoReturn

from coordinator.access.user_node import UserNode
from coordinator.consensus.interface import Promote
from coordinator.errors import RequestError
from coordinator.state.accounts import ROOT, SECRET_BYTES
from coordinator.state.commands import AddUser, ChangeAccounts, EnableAuth, GrantRole

PAUSE_S = 0.2


async def turn_authentication_on(node: UserNode) -> NoReturn:
    """Adds the user root, who has no password, and turns authentication on. Several members may do so at once."""

    async def attempt(deadline: float) -> None:
        await node.read(local=False, min_revision=0, deadline=deadline)
        if node.state.version == 1:
            # This format has no users, and lasts until all members have started. Each refusal would be audited.
            return
        for change in (
            AddUser(ROOT),
            GrantRole(ROOT, ROOT),
            EnableAuth(secrets.token_bytes(SECRET_BYTES)),
        ):
            if not node.state.accounts.enabled:
                await node.propose(ChangeAccounts(change), deadline)

    await _until(node, lambda: node.state.accounts.enabled, attempt)


async def promote_itself(node: UserNode) -> NoReturn:
    """Makes this member a voter. The leader refuses the promotion until this member has caught up."""

    async def attempt(deadline: float) -> None:
        await node.change_members(Promote(node.member.id), force=False, deadline=deadline)

    await _until(node, lambda: node.member.voter, attempt)


async def _until(
    node: UserNode, done: Callable[[], bool], attempt: Callable[[float], Awaitable[None]]
) -> NoReturn:
    loop = asyncio.get_running_loop()
    while not done():
        with contextlib.suppress(RequestError):
            await attempt(node.timing.deadline())
        await asyncio.sleep(PAUSE_S)
    # Wait forever, because the supervisor would restart a task that returns.
    while True:
        await loop.create_future()
