"""A person logs out on one machine, and goes on working on another."""

from random import Random

from coordinator_client import aio
from tests.cluster.registrants import SETTLE_S
from tests.ordinary_day.day import Day
from tests.ordinary_day.events import event


@event()
async def one_of_two_logins_ends(day: Day, random: Random) -> None:
    """All nodes refuse the token that was logged out, and accept the same user's other token."""
    root, tls = day.production.clients["root"], day.production.tls["shop"]
    await root.add_user("visitor", "secret")
    ended, kept = [(await root.issue_token("visitor", "secret")).token for _ in range(2)]
    await day.clients["shop"].log_out(ended)
    for endpoint in day.production.endpoints:
        users = []
        # The first call makes the node catch up.
        for token in None, kept, ended:
            async with aio.connect(endpoint, tls=tls, token=token, timeout_s=SETTLE_S) as client:
                try:
                    users.append((await client.auth_status()).user)
                except aio.LoginFailed:
                    users.append(None)
        day.judge.require(
            users == ["shop", "visitor", None], f"after a logout, {endpoint} saw {users}"
        )
    await root.delete_user("visitor")
