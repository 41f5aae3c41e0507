"""A cluster uses a new version of the state only once all its members know it."""

import asyncio

import pytest
from structlog.testing import capture_logs

from coordinator.errors import OutcomeUnknown, RequestError
from coordinator.node import messages
from coordinator.node.member import MemberNode
from coordinator.node.messages import JOINED, OLDER, Progress
from coordinator.node.upkeep import state_version
from coordinator.state.commands import Put, Write
from coordinator.state.model import VERSION
from tests.support.bus import Bus
from tests.support.waiting import soon, until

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
        # Members that do not know the version must not receive the entry that raised it, nor any later one.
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
            # Reply like an old member, without the version field.
            old._consensus.send(member, messages.encode_message(Progress(question.number, 1)))

        old._receivers[messages.ProgressQuestion] = answer
        await until(lambda: heard >= 5)
        await put(bus.nodes[0])
        assert {node.state.version for node in bus.nodes} == {1}
        old._receivers[messages.ProgressQuestion] = reply
        await until(lambda: all(node.state.version >= VERSION for node in bus.nodes))


def versions(bus: Bus) -> set[int]:
    return {node.state.version for node in bus.nodes}


@pytest.mark.parametrize("holding", ["a", "c"])
@pytest.mark.parametrize("asked", [0, 1])
async def test_one_member_holds_the_format_until_it_is_finalized(holding: str, asked: int) -> None:
    with capture_logs() as logs:
        async with Bus(version=2, holding=holding) as bus:
            await asyncio.sleep(3)
            assert versions(bus) == {2} and max(bus.versions) <= 2
            await bus.nodes[asked].finalize_upgrade(soon())
            assert versions(bus) == {VERSION}
            entries = len(bus.log)
            await bus.nodes[asked].finalize_upgrade(soon())
            assert len(bus.log) == entries
    assert [line["held_by"] for line in logs if "held_by" in line] == [[holding]]
    switches = [line for line in logs if line["event"] == "format switched" and line["before"] == 2]
    assert [line["format"] for line in switches] == [VERSION] * 3


@pytest.mark.parametrize("written", [False, True])
@pytest.mark.parametrize(
    ("origins", "version"),
    [
        ({}, VERSION),
        ({"a": JOINED}, VERSION),
        ({"c": JOINED}, VERSION),
        ({"a": OLDER}, 1),
        ({"c": OLDER}, 1),
        (dict.fromkeys("abc", OLDER), 1),
        (dict.fromkeys("abc", JOINED), 1),
    ],
)
async def test_the_origins_of_its_members_decide_whether_a_cluster_is_new(
    origins: dict[str, str], version: int, written: bool
) -> None:
    bus = Bus(version=1, holding="abc", origins=origins)
    bus.cut.add((1, 3))
    async with bus:
        if written:
            await put(bus.nodes[0])
        await asyncio.sleep(1)
        bus.cut.clear()
        await asyncio.sleep(3)
        assert versions(bus) == {version} and not bus.nodes[0].founding


async def test_a_leader_does_not_take_its_cluster_for_new_before_it_has_replayed_the_log() -> None:
    bus = Bus(version=2, holding="abc")
    bus.behind = {1}
    async with bus:
        await put(bus.nodes[1])
        await asyncio.sleep(3)
        bus.behind.clear()
        bus.commit()
        await asyncio.sleep(3)
        assert versions(bus) == {2}


async def test_finalizing_names_each_member_that_is_down_or_old() -> None:
    async with Bus(version=2, holding="a") as bus:
        bus.cut.add((2, 3))
        with pytest.raises(RequestError, match="c does not answer: start it or remove it"):
            await bus.nodes[1].finalize_upgrade(soon())
        bus.cut.clear()
        old = bus.nodes[2]
        old._receivers[messages.ProgressQuestion] = lambda member, question: old._consensus.send(
            member, messages.encode_message(Progress(question.number, 1, 2))
        )
        with pytest.raises(RequestError, match="c runs an older release: upgrade it"):
            await bus.nodes[1].finalize_upgrade(soon())
        bus.cut.add((1, 2))
        with pytest.raises(RequestError, match=r"c runs an older .*; a does not answer"):
            await bus.nodes[1].finalize_upgrade(soon())
        bus.cut.add((2, 3))
        with pytest.raises(RequestError, match=r"a does not answer.*; c does not answer"):
            await bus.nodes[1].finalize_upgrade(soon())
        bus.cut.clear()
        other = bus.nodes[0]._health.polls
        other.own = lambda question=None: Progress(question.number if question else 0, 1, 2)
        with pytest.raises(RequestError, match=r"a runs an older .*; c runs an older release"):
            await bus.nodes[1].finalize_upgrade(soon())
        assert versions(bus) == {2}


async def test_finalizing_waits_for_a_member_that_is_about_to_connect() -> None:
    async with Bus(version=2, holding="a") as bus:
        bus.cut.add((2, 3))
        asyncio.get_running_loop().call_later(1, bus.reconnect, 2, 3)
        await bus.nodes[1].finalize_upgrade(soon())
        assert versions(bus) == {VERSION}


async def test_a_request_to_finalize_that_failed_has_no_effect_later() -> None:
    async with Bus(version=2, holding="a") as bus:
        bus.cut.add((1, 3))
        with pytest.raises(OutcomeUnknown):
            await bus.nodes[1].finalize_upgrade(soon())
        await asyncio.sleep(state_version.REPLY_S + 1)
        bus.cut.clear()
        await asyncio.sleep(3)
        assert versions(bus) == {2}
