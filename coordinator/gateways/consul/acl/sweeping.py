"""Removes expired tokens, users that were left without their token, and unused identities. No refusal depends on it."""

from __future__ import annotations

import asyncio
import contextlib

from coordinator.access.tokens import has_expired
from coordinator.access.user_node import UserNode
from coordinator.errors import RequestError
from coordinator.gateways.consul.acl import accounts as mapped
from coordinator.gateways.consul.acl import tokens
from coordinator.gateways.consul.acl.templates import IDENTITY
from coordinator.state.commands import DeleteRole, DeleteUser
from coordinator.state.model import SYSTEM_NAME, ApiToken
from coordinator.work.steps import Pace

PERIOD_S = 60.0


async def sweep_for_ever(system: UserNode) -> None:
    """The leader's task."""
    unused = set[str]()
    while True:
        await asyncio.sleep(PERIOD_S)
        with contextlib.suppress(RequestError):
            unused = await sweep(system, unused)


async def sweep(system: UserNode, unused_before: set[str]) -> set[str]:
    """Returns the accounts that are unused now. They stay until the next time, as a new one is not used at once."""
    clock = system.clock

    def is_over(token: ApiToken) -> bool:
        # By its age, too: if the time has jumped ahead, the token works again once that is corrected.
        lived = clock.age_ms(token.created_ms) >= token.expires_ms - token.created_ms
        return lived and has_expired(token, clock.now_ms())

    if clock.known:
        await tokens.remove_all(system, is_over)
    accounts, pace = system.state.accounts, Pace(SYSTEM_NAME)
    unused, revision = set(mapped.roles_beginning(accounts, IDENTITY)), accounts.revision
    for user in [*accounts.users()]:
        await pace.step()
        unused.difference_update(user.roles)
        if user.name.startswith(mapped.TOKEN) and not (user.tokens or user.password_hash):
            unused.add(user.name)
    for name in unused & unused_before:
        # After a change by somebody else, the account may be in use again.
        if system.state.accounts.revision != revision:
            break
        is_user = name.startswith(mapped.TOKEN)
        await mapped.change(system, DeleteUser(name) if is_user else DeleteRole(name))
        revision += 1
    return unused
