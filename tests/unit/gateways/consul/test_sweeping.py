"""The cleanup of unused accounts does not break a concurrent request that begins to use such an account."""

import asyncio

import pytest

from coordinator.access.user_node import UserNode
from coordinator.gateways.consul.acl import tokens
from coordinator.gateways.consul.acl.accounts import TOKEN, change, give_policies
from coordinator.gateways.consul.acl.sweeping import sweep
from coordinator.gateways.consul.acl.templates import SERVICE, Identity
from coordinator.state.commands import AddUser, DeleteUser
from coordinator.state.model import SYSTEM
from tests.support.bus import Bus

WEB = Identity(SERVICE, "web")
ID = "00000000-0000-0000-0000-000000000123"


async def after(turns, work):
    for _ in range(turns):
        await asyncio.sleep(0)
    await work


@pytest.mark.parametrize("member", [0, 1], ids=["leader", "follower"])
@pytest.mark.parametrize("unused_account", ["role", "user"])
async def test_a_token_is_whole_whenever_the_sweep_runs(member, unused_account):
    async with Bus("ab") as bus:
        leader, node = (UserNode(bus.nodes[n], SYSTEM) for n in (0, member))
        user, accounts = TOKEN + ID, node.state.accounts
        await give_policies(node, user, [WEB.role])
        for lead in range(-10, 30):
            await change(node, DeleteUser(user))
            if unused_account == "user":
                await change(node, AddUser(user))
            await bus.settle()
            unused = {user if unused_account == "user" else WEB.role}
            adding = tokens.add(node, ID, user, [WEB.role], tokens.NewToken(), 0)
            await asyncio.gather(after(lead, sweep(leader, unused)), after(-lead, adding))
            await bus.settle()
            assert accounts.token(ID) and accounts.user(user).roles == (WEB.role,), lead
            assert set(accounts.role(WEB.role).permissions) == set(WEB.permissions())
