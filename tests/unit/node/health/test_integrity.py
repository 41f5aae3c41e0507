"""A member whose state differs from the other members' is detected, whether or not it is the leader."""

import asyncio

import msgspec
import pytest

from coordinator.consensus.interface import Peer
from coordinator.consensus.member_set import MemberSet, with_learner, without
from coordinator.errors import FatalError, RequestError
from coordinator.node.health.integrity import GRACE_S, REPORTS_MAX, SKIPPED_MAX, Integrity
from coordinator.node.interface import AlarmKind
from coordinator.node.messages import DigestReport, decode_message
from coordinator.settings.core import Timing
from coordinator.state.commands import (
    Command,
    DigestCheck,
    LeaderElected,
    Put,
    Write,
    encode_bundle,
    encode_command,
    encode_proposal,
)
from coordinator.state.digest import DIGEST_VERSION
from coordinator.state.machine import StateMachine
from coordinator.state.results import Outcome
from tests.support.bus import Bus
from tests.support.waiting import soon, until

pytestmark = pytest.mark.virtual_clock

OFTEN = Timing(digest_check_ms=1, session_check_ms=5)
OURS = StateMachine().digest()


def put(key: str) -> Write:
    return Write(Put(key.encode(), b""))


def entry(command: Command) -> bytes:
    return encode_bundle([encode_proposal(9, 1, encode_command(command))])


class Observer:
    """Member 1 with simulated reports of the others, to see what it concludes alone."""

    def __init__(self, names: str = "abc") -> None:
        self.bus = Bus(names)
        self.bus.leader = 1
        self.failures: list[FatalError] = []
        self.offered: list[Command] = []
        self.state = StateMachine()
        self.integrity = Integrity(
            self.bus.members[0], self.state, 1, Timing(), self._offer, self.failures.append
        )

    def _offer(self, command: Command) -> asyncio.Future[Outcome]:
        self.offered.append(command)
        future: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        future.cancel()
        return future

    def own(self, index: int) -> None:
        self.integrity.checked(index, DIGEST_VERSION)

    def report(self, member: int, index: int, digest: str = OURS) -> None:
        self.integrity.received(member, DigestReport(index, digest))

    def wait_long(self) -> None:
        self.integrity.check(soon(GRACE_S + 1))

    @property
    def alarms(self) -> list[tuple[AlarmKind, int]]:
        return [(alarm.kind, alarm.member) for alarm in self.integrity.alarms()]


DISAGREEMENT = (AlarmKind.DISAGREEMENT, 0)


async def test_members_that_agree_raise_no_alarm() -> None:
    observer = Observer()
    observer.own(7)
    observer.report(2, 7)
    observer.report(3, 7)
    observer.wait_long()
    assert not observer.failures and not observer.alarms


@pytest.mark.parametrize("own_first", [True, False])
async def test_a_member_that_differs_from_a_majority_stops(own_first: bool) -> None:
    observer = Observer()
    if own_first:
        observer.own(7)
    observer.report(2, 7, "other")
    assert not observer.failures
    observer.report(3, 7, "other")
    if not own_first:
        assert not observer.failures
        observer.own(7)
    (failure,) = observer.failures
    assert "index 7" in str(failure) and "member replace" in str(failure)


async def test_a_diverged_peer_raises_an_alarm_until_it_agrees_or_leaves() -> None:
    observer = Observer()
    observer.own(7)
    observer.report(3, 7, "other")
    assert not observer.alarms
    observer.report(2, 7)
    assert observer.alarms == [(AlarmKind.DIVERGED, 3)]
    assert "state of c" in observer.integrity.alarms()[0].message
    observer.own(9)
    observer.report(2, 9)
    assert observer.alarms == [(AlarmKind.DIVERGED, 3)]
    observer.report(3, 9)
    assert not observer.alarms
    observer.report(3, 7, "other")  # an outdated report
    assert not observer.alarms and not observer.failures
    observer.own(11)
    observer.report(2, 11, "other")
    observer.report(3, 11)
    assert observer.alarms == [(AlarmKind.DIVERGED, 2)]
    observer.bus.member_set = without(observer.bus.member_set, 2)
    assert not observer.alarms


async def test_without_a_majority_no_member_stops_and_all_raise_an_alarm() -> None:
    observer = Observer()
    observer.own(7)
    observer.report(2, 7, "other")
    assert not observer.alarms
    observer.report(3, 7, "yet another")
    assert observer.alarms == [DISAGREEMENT] and not observer.failures
    observer.own(9)
    observer.report(2, 9)
    assert not observer.alarms


async def test_the_report_of_a_member_that_is_down_is_awaited_for_a_while() -> None:
    observer = Observer()
    observer.own(7)
    observer.report(2, 7, "other")
    observer.integrity.check(soon(GRACE_S - 1))
    assert not observer.alarms
    observer.wait_long()
    assert observer.alarms == [DISAGREEMENT]
    observer.report(3, 7)
    assert observer.alarms == [(AlarmKind.DIVERGED, 2)] and not observer.failures


async def test_two_differing_members_raise_an_alarm_at_once() -> None:
    observer = Observer("ab")
    observer.own(7)
    observer.report(2, 7, "other")
    assert observer.alarms == [DISAGREEMENT] and not observer.failures


async def test_learners_are_compared_but_do_not_count_for_the_majority() -> None:
    observer = Observer("ab")
    observer.bus.member_set = with_learner(observer.bus.member_set, Peer(3, "c", "c:1"))
    observer.bus.member_set = with_learner(observer.bus.member_set, Peer(4, "d", "d:1"))
    observer.report(3, 7, "other")
    observer.report(4, 7, "other")
    observer.own(7)
    assert not observer.failures and not observer.alarms
    observer.report(2, 7)
    assert observer.alarms == [(AlarmKind.DIVERGED, 3), (AlarmKind.DIVERGED, 4)]


async def test_a_learner_that_differs_stops() -> None:
    observer = Observer()
    this, *others = observer.bus.member_set.members
    members = (msgspec.structs.replace(this, voter=False), *others)
    observer.bus.member_set = MemberSet(members)
    observer.own(7)
    observer.report(2, 7, "other")
    assert not observer.failures
    observer.report(3, 7, "other")
    assert len(observer.failures) == 1


async def test_reports_from_strangers_and_floods_are_ignored() -> None:
    observer = Observer()
    observer.own(7)
    for stranger in (8, 9, 10):
        observer.report(stranger, 7, "other")
    for index in range(1_000, 1_000 + 2 * REPORTS_MAX):
        observer.report(2, index, "junk")
    observer.report(3, 7)
    observer.report(2, 7, "other")  # too old, compared with its latest report
    assert not observer.alarms and not observer.failures


async def test_reports_about_a_replaced_state_are_discarded() -> None:
    observer = Observer()
    observer.own(7)
    observer.report(2, 7, "other")
    observer.integrity.state_replaced()
    observer.report(3, 7, "other")
    observer.wait_long()
    assert not observer.failures and not observer.alarms


async def test_digests_of_another_version_are_not_compared() -> None:
    observer = Observer()
    sent: list[int] = []

    def tap(origin: int, member: int, payload: bytes) -> bool:
        sent.append(member)
        return True

    observer.bus.tap = tap
    observer.integrity.checked(7, DIGEST_VERSION + 1)
    observer.integrity.peer_connected(2)
    assert not sent
    observer.own(8)
    assert sent == [2, 3]


async def test_a_new_connection_gets_the_latest_report() -> None:
    observer = Observer()
    sent: list[tuple[int, object]] = []

    def tap(origin: int, member: int, payload: bytes) -> bool:
        sent.append((member, decode_message(payload)))
        return True

    observer.bus.tap = tap
    observer.bus.cut = {(1, 2), (1, 3)}
    observer.own(7)
    observer.own(9)
    observer.bus.cut.clear()
    observer.integrity.peer_connected(3)
    assert sent == [(3, DigestReport(9, OURS))]


async def test_the_leader_proposes_a_check_when_something_changed() -> None:
    observer = Observer()
    observer.integrity.check(soon(29))
    assert not observer.offered
    for _ in range(2):
        observer.integrity.check(soon(31))
        await asyncio.sleep(0)
        assert observer.offered == [DigestCheck(DIGEST_VERSION)]
    observer.own(7)
    observer.integrity.check(soon(100))
    assert len(observer.offered) == 1
    observer.state.apply(entry(put("/a")))
    observer.integrity.check(soon(200))
    assert len(observer.offered) == 2
    await asyncio.sleep(0)
    observer.own(8)
    observer.report(2, 8, "other")
    observer.report(3, 8, observer.state.digest())
    observer.integrity.check(soon(300))  # repeats while a member differs
    assert len(observer.offered) == 3
    await asyncio.sleep(0)
    observer.bus.leader = 2
    observer.integrity.check(soon(400))
    assert len(observer.offered) == 3


async def test_a_check_is_proposed_now_and_then_even_without_changes() -> None:
    observer = Observer()
    observer.integrity.check(soon(31))
    await asyncio.sleep(0)
    observer.own(7)
    for round_ in range(1, SKIPPED_MAX + 1):
        observer.integrity.check(soon(100 * round_))
        assert len(observer.offered) == 1
    observer.integrity.check(soon(100_000))
    assert len(observer.offered) == 2


async def test_a_single_member_proposes_no_checks() -> None:
    observer = Observer("a")
    observer.integrity.check(soon(31))
    assert not observer.offered


# --- whole clusters ---------------------------------------------------------------------------------


@pytest.mark.parametrize("odd", [1, 3])
async def test_a_member_with_an_altered_state_stops_and_the_others_continue(odd: int) -> None:
    async with Bus("abc", timing=OFTEN) as bus:
        node, member = bus.nodes[odd - 1], bus.members[odd - 1]
        await bus.nodes[1].propose(put("/a"), soon())
        await node.read(local=True, min_revision=2, deadline=soon())
        node.state.apply(entry(put("/by nobody")))
        await until(lambda: member.failure is not None)
        assert "differs from that of a majority" in str(member.failure)
        others = [other for other in bus.nodes if other is not node]
        if odd == 1:
            bus.elect(2)
        await others[0].propose(put("/b"), soon())
        await until(lambda: all(len(other.alarms()) == 1 for other in others))
        assert {other.alarms()[0].member for other in others} == {odd}
        assert not any(other.failure for other in bus.members if other is not member)
        with pytest.raises(RequestError) as caught:
            await node.read(local=True, min_revision=0, deadline=soon())
        assert caught.value.reason == "STOPPING"
        with pytest.raises(RequestError):
            await node.propose(put("/c"), soon())


async def test_a_cluster_that_agrees_never_raises_an_alarm() -> None:
    async with Bus("abc", timing=OFTEN) as bus:
        for i in range(20):
            await bus.nodes[i % 3].propose(put(f"/{i}"), soon())
            await asyncio.sleep(0.01)
        await until(lambda: not _changed_since_check(bus))
        length = len(bus.log)
        await asyncio.sleep(0.05)
        assert len(bus.log) - length <= 2  # nothing changes, so checks are rare
        assert not any(node.alarms() for node in bus.nodes)
        assert not any(member.failure for member in bus.members)


def _changed_since_check(bus: Bus) -> bool:
    last = StateMachine()
    checked = ""
    for _, content in bus.log:
        if last.apply(content).check is not None:
            checked = last.digest()
    return checked != bus.nodes[0].state.digest()


async def test_a_check_that_an_installed_state_skipped_is_not_reported() -> None:
    async with Bus("abc", timing=Timing(session_check_ms=5)) as bus:
        bus.behind = {3}
        await bus.nodes[0].propose(put("/a"), soon())
        bus.append(entry(DigestCheck(DIGEST_VERSION)))
        await bus.settle()
        reports: list[DigestReport] = []

        def tap(origin: int, member: int, payload: bytes) -> bool:
            message = decode_message(payload)
            if origin == 3 and isinstance(message, DigestReport):
                reports.append(message)
            return True

        bus.tap = tap
        capture = bus.nodes[0].state.capture()
        bus.members[2].applied = bus.committed
        prepared = bus.nodes[2].prepare(list(capture.encode()))
        bus.nodes[2].restore(bus.committed, bus.term, prepared)
        bus.behind = set()
        bus.append(entry(LeaderElected(99, 1)))
        check = bus.append(entry(DigestCheck(DIGEST_VERSION)))
        await bus.settle()
        assert reports == [DigestReport(check, bus.nodes[0].state.digest())] * 2
        assert not any(member.failure for member in bus.members)
        assert not any(node.alarms() for node in bus.nodes)
