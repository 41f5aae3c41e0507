"""A leader is replaced while it is paused. A member that still follows it then asks it for a read and a keep-alive."""

import asyncio
import contextlib

import pytest

from coordinator.consensus.engine.reads import Reads
from coordinator.consensus.interface import Promote, Role
from coordinator.errors import OutcomeUnknown, RequestError
from coordinator.state.commands import SessionClose, SessionOpen
from tests.simulation.hosts import Host
from tests.simulation.operations import add_learner
from tests.simulation.world import World, run
from tests.simulation.writers import propose

SESSION = 7
VOTERS = {"learner": 3, "promoted learner": 3, "one of five": 5}
"""The kinds of members that can stay behind with the leader, and the number of voters at the start."""


async def promote_in_vain(leader: Host, learner: Host) -> None:
    with pytest.raises(OutcomeUnknown):
        await leader.engine.change_members(Promote(learner.peer.id), force=True, timeout_s=0.05)


async def calls_that_find_the_session(host: Host) -> set[str]:
    found, now = set(), asyncio.get_running_loop().time
    with contextlib.suppress(RequestError):
        await host.node.read(local=False, min_revision=0, deadline=now() + 0.1)
        if host.node.state.session(SESSION) is not None:
            found.add("read")
    with contextlib.suppress(RequestError):
        if (await host.node.keep_alive([SESSION], now() + 0.1))[0].ttl_ms:
            found.add("keep-alive")
    return found


def stale_calls(kind: str) -> set[str]:
    """Returns the calls that find a session after the new leader has closed it."""
    stale: set[str] = set()

    async def work(world: World) -> None:
        old = await world.start()
        await old.life.spawn(propose(old.node, SessionOpen(SESSION, 60_000, None, ())))
        others = world.followers(old)
        asker = (
            await add_learner(world, old) if "learner" in kind else world.hosts.all[others.pop()]
        )
        await asyncio.sleep(1)
        assert await asker.life.spawn(calls_that_find_the_session(asker)) == {"read", "keep-alive"}
        for host in (old, asker):
            for other in others:
                world.network.block(host.peer.id, other)
                world.network.block(other, host.peer.id)
        if kind == "promoted learner":
            await old.life.spawn(promote_in_vain(old, asker))
        for host in (old, asker):
            host.life.freeze()
        await world.gap_s(old)
        new = world.hosts.leader()
        await new.life.spawn(propose(new.node, SessionClose(SESSION)))
        for host in (old, asker):
            host.life.thaw(timers_first=True)
        stale.update(await asker.life.spawn(calls_that_find_the_session(asker)))
        assert old.engine.status.role is Role.LEADER and asker.engine.status.leader == old.peer.id

    run(1, VOTERS[kind], work)
    return stale


@pytest.mark.ci
@pytest.mark.parametrize("kind", VOTERS)
def test_a_minority_confirms_nothing(kind: str) -> None:
    assert not stale_calls(kind)


@pytest.mark.ci
@pytest.mark.parametrize("kind", VOTERS)
def test_a_leader_that_miscounts_is_detected(kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def is_confirmed_by(self: Reads, member: int, term: int) -> bool:
        core = self._core
        return term == core.term and (core.is_voter(member) or core.is_quorum(1))

    monkeypatch.setattr(Reads, "is_confirmed_by", is_confirmed_by)
    assert stale_calls(kind) == {"read", "keep-alive"}
