"""While memory or disk space is short, all members refuse writes that add data, but accept writes that free space."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from coordinator.errors import RequestError, Status
from coordinator.node.interface import AlarmKind
from coordinator.node.messages import DiskReport, Forward, decode_message, encode_message
from coordinator.node.writes.space import BELIEVED_S, Space
from coordinator.settings.core import Limits, Timing
from coordinator.state.commands import (
    Command,
    Compact,
    DeleteRange,
    DigestCheck,
    LeaderElected,
    Put,
    Range,
    Selector,
    SessionClose,
    SessionExpire,
    SessionOpen,
    Txn,
    Write,
    encode_command,
)
from tests.support.bus import Bus
from tests.support.waiting import soon, until

pytestmark = pytest.mark.virtual_clock

QUOTA = 100_000
MINIMUM = 1_000
FREEING: list[Command] = [
    Write(DeleteRange(Selector(b"/a"))),
    Write(Txn((), (DeleteRange(Selector(b"/a")), Txn((), (Range(Selector(b"/")),))))),
    Compact(1),
    SessionClose(1),
    SessionExpire(1, (1,)),
    LeaderElected(1, 1),
    DigestCheck(1),
    SessionOpen(77, 1_000, None, (("name", "x" * 60),)),
]
GROWING: list[Command] = [
    Write(Put(b"/a", b"")),
    Write(Txn((), (), (Put(b"/a", b""),))),
    Write(Txn((), (Txn((), (Put(b"/a", b""),)),))),
    SessionOpen(1, 1_000, None, (("name", "x" * 61),)),
]


@pytest.fixture
async def bus() -> AsyncIterator[Bus]:
    limits = Limits(state_size_bytes_max=QUOTA, disk_free_bytes_min=MINIMUM)
    async with Bus("abc", limits, Timing(session_check_ms=600_000)) as bus:
        yield bus


def put(key: str, size: int = 0) -> Write:
    return Write(Put(key.encode(), b"x" * size))


async def refused(bus: Bus, node: int, command: Command | None = None) -> str:
    with pytest.raises(RequestError) as caught:
        await bus.nodes[node - 1].propose(command or put("/x"), soon())
    assert caught.value.status is Status.RESOURCE_EXHAUSTED
    assert caught.value.reason == "SPACE_QUOTA" and caught.value.details == {"applied": "no"}
    return caught.value.message


async def fill(bus: Bus) -> int:
    """Writes new keys until the quota is reached, and returns their number."""
    for i in range(1_000):
        try:
            await bus.nodes[0].propose(put(f"/{i:03}", 1_000), soon())
        except RequestError as error:
            assert error.reason == "SPACE_QUOTA"
            return i
    raise AssertionError("never full")


def alarms(bus: Bus, node: int) -> list[tuple[AlarmKind, int]]:
    return [(alarm.kind, alarm.member) for alarm in bus.nodes[node - 1].alarms()]


@pytest.mark.parametrize("command", [*GROWING, *FREEING])
async def test_which_commands_add_data(bus: Bus, command: Command) -> None:
    node = bus.nodes[0]
    assert node._write_admission.needs_space(encode_command(command)) == (command in GROWING)


async def test_invalid_commands_count_as_adding_no_data(bus: Bus) -> None:
    assert not bus.nodes[0]._write_admission.needs_space(b"\xc1")
    assert not bus.nodes[0]._write_admission.needs_space(b"\x91" * 100_000)


async def test_a_full_state_accepts_deletes_and_then_writes_again(bus: Bus) -> None:
    count = await fill(bus)
    assert 60 < count < 100
    assert QUOTA < bus.nodes[0].state.size_bytes < QUOTA + 5_000
    assert "delete keys" in await refused(bus, 1)
    for node in (1, 2, 3):
        for command in GROWING:
            await refused(bus, node, command)
        for command in FREEING[2:]:
            await bus.nodes[node - 1].propose(command, soon())
        assert alarms(bus, node) == [(AlarmKind.SPACE_QUOTA, 0)]
    before = bus.nodes[0].state.revision
    delete = Write(DeleteRange(Selector(b"/000", b"/010")))
    await bus.nodes[1].propose(delete, soon())
    assert bus.nodes[0].state.revision == before + 1
    await refused(bus, 1)
    bus.nodes[0]._upkeep._compaction.check(soon())  # as the leader does regularly
    await bus.settle()
    assert bus.nodes[0].state.size_bytes < 0.95 * QUOTA
    for node in (1, 2, 3):
        await bus.nodes[node - 1].propose(put(f"/new{node}"), soon())
        assert not alarms(bus, node)


@pytest.mark.parametrize("session", [0, 7])
async def test_one_delete_or_the_end_of_a_session_frees_a_full_state(session: int) -> None:
    async with Bus("abc", Limits(state_size_bytes_max=QUOTA)) as bus:
        node = bus.nodes[1]
        await node.propose(SessionOpen(7, 600_000, None, ()), soon())
        with pytest.raises(RequestError, match="delete keys"):
            for number in range(1_000):
                await node.propose(Write(Put(b"/%d" % number, bytes(9_000), session)), soon())
        await refused(bus, 3)
        everything = Write(DeleteRange(Selector(b"/", b"0")))
        await node.propose(SessionClose(session) if session else everything, soon())
        await until(lambda: not any(each.alarms() for each in bus.nodes))
        for each in bus.nodes:
            await each.propose(put("/after"), soon())


async def test_writes_stay_refused_until_enough_space_is_free(bus: Bus) -> None:
    node, state = bus.nodes[0], bus.nodes[0].state
    await fill(bus)
    for i in range(1_000):
        await node.propose(Compact(state.revision), soon())
        if state.size_bytes > QUOTA:
            break
        await node.propose(put(f"/more/{i}", 1_000), soon())
    await node.propose(Write(DeleteRange(Selector(b"/more/0"))), soon())
    await node.propose(Compact(state.revision), soon())
    assert 0.95 * QUOTA < state.size_bytes <= QUOTA
    await refused(bus, 1)


async def test_the_leader_refuses_writes_that_a_lagging_member_forwarded(bus: Bus) -> None:
    bus.behind = {2}
    await fill(bus)
    assert not alarms(bus, 2)
    assert "delete keys" in await refused(bus, 2)
    for i, command in enumerate(FREEING[:4]):
        proposing = asyncio.create_task(bus.nodes[1].propose(command, soon()))
        await bus.settle()
        if i == 3:
            bus.apply(bus.members[1])
            await bus.settle()
        assert proposing.done() == (i == 3)
    await proposing


async def set_free(bus: Bus, member: int, free_bytes: int) -> None:
    bus.disk_free_bytes[member] = free_bytes
    await bus.nodes[member - 1]._space.look()
    await bus.settle()


def dropped_out(bus: Bus) -> list[int]:
    return [member.peer.id for member in bus.members if member.dropped_out]


async def test_a_member_with_a_full_disk_drops_out_until_it_has_space(bus: Bus) -> None:
    await set_free(bus, 3, MINIMUM - 1)
    assert dropped_out(bus) == [3] and bus.nodes[2].trouble == "disk-low"
    for node in (1, 2):
        await bus.nodes[node - 1].propose(put(f"/{node}"), soon())
        assert not alarms(bus, node)
    with pytest.raises(RequestError, match="use another one"):
        await bus.nodes[2].propose(FREEING[0], soon())
    await set_free(bus, 3, MINIMUM + 1)  # just above the minimum, which is not enough
    assert dropped_out(bus) == [3]
    await set_free(bus, 3, 2 * MINIMUM)
    assert not dropped_out(bus)
    await bus.nodes[2].propose(put("/3"), soon())


async def test_without_a_majority_that_has_space_all_take_part_and_refuse_writes(bus: Bus) -> None:
    await set_free(bus, 1, MINIMUM - 1)
    await set_free(bus, 3, MINIMUM - 1)
    assert not dropped_out(bus) and bus.nodes[0].disk_free_bytes == 999
    for node in (1, 2, 3):
        assert "the disk of a has 999 bytes left" in await refused(bus, node)
        assert alarms(bus, node) == [(AlarmKind.DISK, 1), (AlarmKind.DISK, 3)]
    for command in FREEING:
        await bus.nodes[2].propose(command, soon())
    await set_free(bus, 1, 2 * MINIMUM)
    assert dropped_out(bus) == [3]
    await bus.nodes[1].propose(put("/a"), soon())


async def test_a_member_that_dropped_out_returns_when_another_one_fails(bus: Bus) -> None:
    await set_free(bus, 3, MINIMUM - 1)
    for member in (1, 3):
        bus.cut |= {(member, 2), (2, member)}
        bus.nodes[member - 1].peer_changed(2, False)
    assert not dropped_out(bus)
    assert "the disk of c" in await refused(bus, 1)
    await bus.nodes[2].propose(FREEING[0], soon())


async def test_the_leader_refuses_writes_of_a_member_that_got_no_report(bus: Bus) -> None:
    bus.tap = lambda o, to, sent: not (to == 2 and isinstance(decode_message(sent), DiskReport))
    await set_free(bus, 1, MINIMUM - 1)
    await set_free(bus, 3, MINIMUM - 1)
    assert not alarms(bus, 2)
    assert "the disk of a" in await refused(bus, 2)


async def test_the_disk_alarm_of_a_dead_member_expires(
    bus: Bus, monkeypatch: pytest.MonkeyPatch
) -> None:
    for member in (2, 3, 9):  # The last one is not a member.
        bus.nodes[0].message_received(member, encode_message(DiskReport(True, 5)))
    assert alarms(bus, 1) == [(AlarmKind.DISK, 2), (AlarmKind.DISK, 3)]
    loop = asyncio.get_running_loop()
    now = loop.time() + BELIEVED_S + 0.1
    monkeypatch.setattr(loop, "time", lambda: now)
    assert not alarms(bus, 1)
    await bus.nodes[0].propose(put("/a"), now + 5)


async def test_a_restarted_member_clears_its_earlier_disk_alarm(
    bus: Bus, monkeypatch: pytest.MonkeyPatch
) -> None:
    reports = 0

    def tap(origin: int, member: int, payload: bytes) -> bool:
        nonlocal reports
        reports += origin == 3 and isinstance(decode_message(payload), DiskReport)
        return True

    bus.tap = tap
    bus.nodes[1].message_received(1, encode_message(DiskReport(True, 5)))
    for node in bus.nodes[:2]:
        node.message_received(3, encode_message(DiskReport(True, 5)))
    await refused(bus, 2)
    again = Space(bus.members[2], bus.nodes[2].state, 3, Limits(), lambda: 1 << 40, lambda: None)
    await again.look()
    await bus.settle()
    assert not alarms(bus, 1) and not alarms(bus, 2) and reports == 2
    await bus.nodes[1].propose(put("/a"), soon())
    loop = asyncio.get_running_loop()
    later = loop.time() + BELIEVED_S + 0.1
    monkeypatch.setattr(loop, "time", lambda: later)
    await again.look()
    await bus.settle()
    assert reports == 2  # by now, the alarms would have expired anyway


async def test_free_disk_space_is_checked_every_second(bus: Bus) -> None:
    assert bus.nodes[0].disk_free_bytes == 1 << 40
    bus.disk_free_bytes[2] = 7
    await until(lambda: dropped_out(bus) == [2])
    assert bus.nodes[1].disk_free_bytes == 7


async def test_writes_continue_if_free_disk_space_can_not_be_read() -> None:
    bus = Bus("a")

    def fail() -> int:
        raise OSError("gone")

    space = Space(bus.members[0], bus.nodes[0].state, 1, Limits(), fail, lambda: None)
    await space.look()
    await space.look()
    assert space.disk_free_bytes is None and not space.refuses()


async def test_the_check_of_free_disk_space_can_be_disabled() -> None:
    async with Bus("a", Limits(disk_free_bytes_min=0)) as bus:
        bus.disk_free_bytes[1] = 0
        await bus.nodes[0].propose(put("/a"), soon())
        assert bus.nodes[0].disk_free_bytes is None


async def test_a_refused_write_is_not_in_the_log(bus: Bus) -> None:
    await set_free(bus, 1, 0)
    await set_free(bus, 3, 0)
    length = len(bus.log)
    forwarded = 0

    def tap(origin: int, member: int, payload: bytes) -> bool:
        nonlocal forwarded
        forwarded += isinstance(decode_message(payload), Forward)
        return True

    bus.tap = tap
    await refused(bus, 2)
    await refused(bus, 1)
    assert forwarded == 0 and len(bus.log) == length  # the follower did not even forward it
