"""A cluster uses a new version of the state only once all its members know it."""

from __future__ import annotations

import asyncio

import pytest

from coordinator.node import messages, state_version
from coordinator.node.member import MemberNode
from coordinator.node.messages import Progress
from coordinator.state.commands import Put, Write
from coordinator.state.model import VERSION
from tests.bus import Bus
from tests.waiting import until

pytestmark = pytest.mark.virtual_clock


@pytest.fixture(autouse=True)
def often(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(state_version, "PERIOD_S", 0.01)


async def put(node: MemberNode) -> None:
    await node.propose(Write(Put(b"a", b""), author="ann"), asyncio.get_running_loop().time() + 5)


async def test_the_version_is_raised_automatically() -> None:
    async with Bus(version=1) as bus, asyncio.timeout(10):
        await until(lambda: all(node.state.version >= VERSION for node in bus.nodes))
        await put(bus.nodes[1])
        kv = bus.nodes[1].state.get(b"a")
        assert kv is not None and kv.stamp is not None and kv.stamp.author == "ann"
        assert kv.stamp.time_ms > 1_700_000_000_000
        # Members that do not know the version must not have the entry that raised it, nor any later one.
        raised = next(i for i, (_, entry) in enumerate(bus.log) if b"uv" in entry)
        assert set(bus.versions[:raised]) == {1}
        assert bus.versions[raised] == VERSION and set(bus.versions[raised + 1 :]) == {VERSION}


async def test_the_version_is_not_raised_while_a_member_is_old(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    heard = 0

    async with Bus(version=1) as bus, asyncio.timeout(10):
        old = bus.nodes[2]
        reply = old._receivers[messages.ProgressQuestion]

        def answer(member: int, question: messages.ProgressQuestion) -> None:
            nonlocal heard
            heard += 1
            # As an old member replies, without the field.
            old._consensus.send(member, messages.encode_message(Progress(question.number, 1)))

        old._receivers[messages.ProgressQuestion] = answer
        await until(lambda: heard >= 5)
        await put(bus.nodes[0])
        assert {node.state.version for node in bus.nodes} == {1}
        old._receivers[messages.ProgressQuestion] = reply
        await until(lambda: all(node.state.version >= VERSION for node in bus.nodes))
