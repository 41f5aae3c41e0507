import asyncio
import contextlib

import pytest

from coordinator.node.messages import Progress, ProgressQuestion, decode_message, encode_message
from coordinator.node.reads.watches import Filter
from coordinator.state.commands import Put, Selector, Write
from coordinator.version import BUILD
from tests.support.bus import Bus

pytestmark = pytest.mark.virtual_clock


async def test_every_member_reports_its_progress() -> None:
    async with Bus(version=1) as bus:
        bus.behind = {3}
        deadline = asyncio.get_running_loop().time() + 5
        for _ in range(3):
            await bus.nodes[0].propose(Write(Put(b"/k", b"")), deadline)
        for node in bus.nodes:
            assert await node.progress(1) == {1: 4, 2: 4, 3: 1}


async def test_every_member_reports_its_figures() -> None:
    async with Bus(version=1) as bus:
        with contextlib.closing(bus.nodes[1].open_watch_stream()) as watches:
            watches.create(1, Filter(Selector(b"/k")), 2)
            deadline = asyncio.get_running_loop().time() + 5
            await bus.nodes[2].propose(Write(Put(b"/k", b"")), deadline)
            found = await bus.nodes[0].figures(1)
        assert {member: (f.watches, sum(f.writes)) for member, f in found.items()} == {
            1: (0, 0),
            2: (1, 0),
            3: (0, 1),
        }
        assert {f.version for f in found.values()} == {BUILD}


async def test_members_that_do_not_reply_in_time_are_left_out() -> None:
    async with Bus(version=1) as bus:
        bus.cut.add((1, 2))
        bus.tap = lambda origin, member, payload: member != 3
        assert await bus.nodes[0].progress(0.05) == {1: 1}
        bus.tap = lambda *_: True
        assert await bus.nodes[0].progress(0.05) == {1: 1, 3: 1}


async def test_only_the_reply_of_the_asked_member_counts() -> None:
    async with Bus("abc", version=1) as bus:

        def tap(origin: int, member: int, payload: bytes) -> bool:
            message = decode_message(payload)
            if isinstance(message, ProgressQuestion) and member == 2:
                reply = encode_message(Progress(message.number, 99))
                bus.nodes[origin - 1].message_received(3, reply)
                return False
            return True

        bus.tap = tap
        assert await bus.nodes[0].progress(0.05) == {1: 1, 3: 1}
