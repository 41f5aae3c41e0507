"""A member with the users ann, bob and eve, of whom ann may write below /a/ and bob below /b/."""

import contextlib
from itertools import count

import pytest

from coordinator.access.user_node import UserNode
from coordinator.errors import RequestError
from coordinator.settings.core import Limits
from coordinator.state.commands import ChangeAccounts, EnableAuth, Put, SessionOpen, Write
from coordinator.state.model import SYSTEM
from coordinator.state.results import Failure
from tests.support.bus import Bus
from tests.support.waiting import soon
from tests.unit.access.conftest import ACCOUNTS

_ids = count(1000)


class Teams:
    def __init__(self, bus):
        self.bus, self.node, self.state = bus, bus.nodes[0], bus.nodes[0].state
        self.root, self.ann, self.bob, self.eve = (
            UserNode(self.node, name) for name in ("root", "ann", "bob", "eve")
        )

    async def change(self, *changes):
        for change in changes:
            await run(self.node, ChangeAccounts(change, SYSTEM))

    async def limit(self, prefix=b"", user="", **limits):
        await self.root.quotas.put(prefix, user, limits, soon())


@contextlib.asynccontextmanager
async def teams(accounts=ACCOUNTS, names="a", **limits):
    async with Bus(names, Limits(**limits)) as bus:
        found = Teams(bus)
        if accounts:
            await found.change(*accounts, EnableAuth(b"secret"))
        yield found


async def run(node, command):
    result = (await node.propose(command, soon())).result
    assert not isinstance(result, Failure), result
    return result


async def put(node, key, value=b"", **options):
    return await run(node, Write(Put(key, value, **options)))


def opening():
    return SessionOpen(next(_ids), 3_600_000)


@contextlib.contextmanager
def refused(reason, text=None):
    with pytest.raises(RequestError, match=text) as raised:
        yield
    assert (raised.value.reason, raised.value.details["applied"]) == (reason, "no")


async def until_refused(step, reason="SHARE_EXCEEDED"):
    """Calls `step` with 0, 1, 2 and so on until it is refused; returns the number of successful calls."""
    done = 0
    with refused(reason):
        while done < 1000:
            if hasattr(result := step(done), "__await__"):
                await result
            done += 1
    return done
