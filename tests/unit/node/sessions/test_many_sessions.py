"""Work on many sessions is spread over iterations of the event loop, without making any session end early."""

import asyncio
import itertools
from collections import Counter
from collections.abc import AsyncIterator, Iterator

import pytest

from coordinator.catalog.writing.guard import Guard
from coordinator.errors import OutcomeUnknown, RequestError, Status
from coordinator.node.messages import (
    NOT_ATTACHED,
    ONLY_LOOK,
    ConnectionLost,
    Progress,
    ProgressQuestion,
    decode_message,
    encode_message,
)
from coordinator.node.sessions import deadlines, endings, silences, survey
from coordinator.settings.core import Limits, Timing
from coordinator.state.commands import (
    Put,
    SessionClose,
    SessionOpen,
    Write,
    encode_bundle,
    encode_proposal,
)
from coordinator.state.model import is_system
from coordinator.work import jobs
from coordinator.work.jobs import Job, Jobs
from tests.support.bus import Bus
from tests.support.clocks import freeze, now
from tests.support.waiting import soon, until

pytestmark = [pytest.mark.ci, pytest.mark.virtual_clock]

IDS = list(range(1, 201))
TURN = 4
LOOKS_MAX = 20 * TURN
"""The most session lookups allowed in one event loop iteration.

Handling a session takes several lookups, and an iteration has time for each kind of job.
"""
TTL_S, GRACE_S = 2.0, 0.25


@pytest.fixture(autouse=True)
def short_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(jobs, "TURN_SESSIONS", TURN)
    for module in (jobs, deadlines):
        monkeypatch.setattr(module, "PART_SESSIONS", 2)
    monkeypatch.setattr(endings, "EXPIRE_IDS_MAX", TURN)
    monkeypatch.setattr(survey, "SURVEY_SESSIONS_MAX", TURN)
    monkeypatch.setattr(silences, "DECLARED_IDS_MAX", TURN)


@pytest.fixture
async def bus() -> AsyncIterator[Bus]:
    """Each session has an instance of one of twenty services."""
    async with Bus() as bus:
        for id in IDS:
            opening = SessionOpen(id, int(1000 * TTL_S), int(1000 * GRACE_S))
            put = Write(Put(b"/services/s%d/instances/i%d" % (id % 20, id), b"{}", session=id))
            bus.append(encode_bundle([encode_proposal(0, 0, each) for each in (opening, put)]))
        await bus.settle()
        yield bus


def count_looks(bus: Bus, patch: pytest.MonkeyPatch) -> Counter[tuple[int, int]]:
    """Returns how often each member looks at a session from now on, by member and turn of the loop."""
    looks, loop, turn = Counter[tuple[int, int]](), asyncio.get_running_loop(), [0]

    def next_turn() -> None:
        turn[0] += 1

    def count(member: int) -> None:
        if not any(looks[each, turn[0]] for each in range(3)):
            loop.call_soon(next_turn)
        looks[member, turn[0]] += 1

    for member, node in enumerate(bus.nodes):

        def session(id, member=member, real=node.state.session):
            count(member)
            return real(id)

        def sessions(after=0, member=member, real=node.state.sessions) -> Iterator[object]:
            for each in real(after):
                count(member)
                yield each

        patch.setattr(node.state, "session", session)
        patch.setattr(node.state, "sessions", sessions)
    return looks


async def attach(bus: Bus, node: int) -> dict[int, int]:
    renewals = await bus.nodes[node].keep_alive(IDS, soon(), [0] * len(IDS))
    assert all(each.ttl_ms for each in renewals)
    return {id: each.attachment for id, each in zip(IDS, renewals, strict=True)}


@pytest.mark.parametrize("event", ["election", "outage", "broken stream"])
async def test_no_turn_looks_at_all_sessions(
    bus: Bus, monkeypatch: pytest.MonkeyPatch, event: str
) -> None:
    streams = await attach(bus, 2)
    looks, began = count_looks(bus, monkeypatch), now()
    if event == "election":
        bus.elect(2)
    elif event == "outage":
        freeze(6.0)
        began = now()
    else:
        bus.nodes[2].connection_lost(streams)
    state, lasts_s = bus.nodes[0].state, GRACE_S if event == "broken stream" else TTL_S
    await until(lambda: state.session_count < len(IDS), 20.0)
    assert now() - began >= lasts_s
    await until(lambda: not state.session_count, 1.0)
    assert len(IDS) < looks.total() and max(looks.values()) <= LOOKS_MAX


async def test_a_large_keep_alive_takes_several_turns(
    bus: Bus, monkeypatch: pytest.MonkeyPatch
) -> None:
    looks = count_looks(bus, monkeypatch)
    renewals = await bus.nodes[0]._sessions._expirer.renewer.keep_alive(IDS, [0] * len(IDS), 1.0)
    assert renewals is not None and all(each.ttl_ms for each in renewals)
    assert max(looks.values()) <= LOOKS_MAX


@pytest.mark.parametrize("number", [0, NOT_ATTACHED, ONLY_LOOK])
async def test_a_new_leader_knows_a_session_that_it_has_not_reached_yet(
    bus: Bus, number: int
) -> None:
    bus.elect(2)
    await bus.settle(3)
    expirer = bus.nodes[1]._sessions._expirer
    assert expirer._deadlines.term and IDS[-1] not in expirer._deadlines.ends
    renewals = await expirer.renewer.keep_alive(IDS[-1:], [number], 1.0)
    assert renewals is not None and renewals[0].left_ms == 1000 * TTL_S


async def test_a_member_reports_its_sessions_before_it_answers_an_overload_poll(bus: Bus) -> None:
    await attach(bus, 2)
    sent = []

    def tap(origin: int, member: int, payload: bytes) -> bool:
        if origin == 3:
            sent.append(decode_message(payload))
        return True

    bus.tap = tap
    bus.elect(2)
    await bus.settle(1_000)
    sent.clear()
    bus.nodes[2]._sessions._attachments.term_opened({})
    bus.nodes[2].message_received(2, encode_message(ProgressQuestion(7, overloads=True)))
    await until(lambda: any(isinstance(each, Progress) and each.number == 7 for each in sent))
    reply = next(each for each in sent if isinstance(each, Progress) and each.number == 7)
    reports = [each for each in sent[: sent.index(reply)] if isinstance(each, ConnectionLost)]
    assert [id for each in reports for id in each.renewed] == IDS


async def test_a_keep_alive_that_waits_for_its_turn_comes_before_an_expiry(bus: Bus) -> None:
    expirer = bus.nodes[0]._sessions._expirer
    answers = []

    def tap(origin: int, member: int, payload: bytes) -> bool:
        message = decode_message(payload)
        if isinstance(message, ProgressQuestion) and message.overloads and not answers:
            # Queue other work ahead of the keep-alive, for more loop iterations than ending all sessions takes.
            expirer.renewer._renewals.add(iter([100 * TURN] * 10 * len(IDS)))
            renew = expirer.renewer.keep_alive(IDS, [0] * len(IDS), 1.0)
            answers.append(asyncio.create_task(renew))
        return True

    bus.tap = tap
    await until(lambda: answers, 2 * TTL_S)
    renewals = await answers[0]
    assert renewals is not None and all(each.ttl_ms for each in renewals)


async def test_keep_alives_that_wait_too_long_are_refused_and_their_wait_extends_the_ttl(
    bus: Bus,
) -> None:
    expirer, began, wait_s = bus.nodes[0]._sessions._expirer, now(), TTL_S / 2

    def others() -> Job:
        while now() < began + wait_s:
            freeze(0.005)
            yield 100 * TURN

    expirer.renewer._renewals.add(others())
    assert await expirer.renewer.keep_alive(IDS, [0] * len(IDS), 2 * TTL_S) is None
    await until(lambda: bus.nodes[0].state.session_count < len(IDS), 2 * TTL_S)
    assert now() - began == pytest.approx(TTL_S + wait_s, abs=0.1)


async def test_a_report_that_waits_does_not_undo_a_later_keep_alive(bus: Bus) -> None:
    streams = await attach(bus, 0)
    bus.nodes[0].connection_lost(streams)
    freeze(0.001)
    await bus.nodes[0].keep_alive(IDS[-1:], soon())
    await asyncio.sleep(TTL_S / 2)
    assert [session.id for session in bus.nodes[0].state.sessions()] == IDS[-1:]


async def test_the_guard_judges_all_sessions_that_end_together(bus: Bus) -> None:
    bus.nodes[1]._sessions._expirer._endings._policy = Guard(Limits(), Timing())
    bus.elect(2)
    state = bus.nodes[1].state
    await until(lambda: all(map(is_system, state.sessions())), 2 * TTL_S)
    assert state.key_count == 2 * len(IDS)


async def test_a_leader_that_is_deposed_while_it_judges_leaves_nothing_behind(bus: Bus) -> None:
    guard = bus.nodes[0]._sessions._expirer._endings._policy = Guard(Limits(), Timing())
    record = guard._record

    def depose(*arguments):
        if not guard._services:
            asyncio.get_running_loop().call_soon(bus.elect, None)
        return record(*arguments)

    guard._record = depose
    await until(lambda: guard._services and not guard._expiring, 2 * TTL_S)
    assert len(guard._services) < 20 and bus.nodes[0].state.session_count == len(IDS)
    assert not any(service.ending for service in guard._services.values())


async def test_keep_alives_do_not_wait_for_a_backlog_of_expiries(bus: Bus) -> None:
    expirer, state = bus.nodes[0]._sessions._expirer, bus.nodes[0].state
    bus.held = True
    await until(lambda: len(expirer._endings._under_way) == endings.UNDER_WAY_MAX, 2 * TTL_S)
    renewals = await expirer.renewer.keep_alive(IDS[-1:], [0], 0.1)
    assert renewals is not None and renewals[0].ttl_ms
    bus.held = False
    bus.commit()
    await asyncio.sleep(TTL_S / 2)
    assert [session.id for session in state.sessions()] == IDS[-1:]
    await until(lambda: not state.session_count, TTL_S)


async def test_a_session_is_renewed_while_another_of_its_batch_is_being_ended(bus: Bus) -> None:
    expirer, live = bus.nodes[0]._sessions._expirer, IDS[-1]
    await asyncio.sleep(TTL_S / 4)
    await expirer.renewer.keep_alive([live], [0], 1.0)
    bus.held = True
    await until(lambda: expirer._endings._under_way, TTL_S)
    batch = asyncio.create_task(expirer.renewer.keep_alive([IDS[0], live], [0, 0], TTL_S))
    await asyncio.sleep(TTL_S / 2)
    bus.held = False
    bus.commit()
    renewals = await batch
    assert renewals is not None and [each.ttl_ms for each in renewals] == [0, 1000 * TTL_S]


@pytest.mark.parametrize("at_once", [True, False])
async def test_an_expiry_stays_open_if_its_repetition_is_refused(bus: Bus, at_once: bool) -> None:
    expirer, loop = bus.nodes[0]._sessions._expirer, asyncio.get_running_loop()
    expire, commands = expirer._endings._expire, []

    def refuse(command):
        if commands and command.ids != commands[0].ids:
            return expire(command)
        commands.append(command)
        error: RequestError = RequestError(Status.RESOURCE_EXHAUSTED, "TOO_MANY_PROPOSALS", "full")
        if len(commands) == 1:
            error = OutcomeUnknown("the write may yet be applied")
        elif at_once:
            raise error
        future = loop.create_future()
        loop.call_later(0.01, future.set_exception, error)
        return future

    expirer._endings._expire = refuse
    await until(lambda: commands, 2 * TTL_S)
    assert await expirer.renewer.keep_alive(commands[0].ids[:1], [0], 0.2) is None
    expirer._endings._expire = expire
    await until(lambda: not bus.nodes[0].state.session_count, 1.0)


def fail_once(patch: pytest.MonkeyPatch, owner: object, name: str, call: int = 1) -> list[object]:
    """Makes one call of a method raise. Returns a list that gets the errors which reach the event loop."""
    real, calls, errors = getattr(owner, name), itertools.count(1), list[object]()

    def method(*arguments):
        if next(calls) == call:
            raise ZeroDivisionError
        return real(*arguments)

    patch.setattr(owner, name, method)
    patch.setattr(asyncio.get_running_loop(), "call_exception_handler", errors.append)
    return errors


@pytest.mark.parametrize("name", ["_first_is_due", "_still_due", "_groups"])
async def test_a_check_that_fails_loses_no_session(
    bus: Bus, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    await asyncio.sleep(TTL_S / 2)
    expirer = bus.nodes[0]._sessions._expirer
    owner = {"_first_is_due": expirer._deadlines, "_groups": expirer._endings}.get(name, expirer)
    errors = fail_once(monkeypatch, owner, name, 1 if name == "_groups" else 20)
    await until(lambda: not bus.nodes[0].state.session_count, TTL_S)
    assert len(errors) == 1


@pytest.mark.parametrize("name", ["_record", "_look_ahead", "keep"])
async def test_a_policy_that_fails_keeps_no_session_from_ending(
    bus: Bus, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    guard = bus.nodes[0]._sessions._expirer._endings._policy = Guard(Limits(), Timing())
    monkeypatch.setattr(guard, name, lambda *_: 1 / 0)
    await until(lambda: not bus.nodes[0].state.session_count, 2 * TTL_S)
    assert not guard._expiring


async def test_closed_sessions_leave_the_heap_before_their_ttl(bus: Bus) -> None:
    for _ in range(3 * len(IDS)):
        both = (SessionOpen(1_000, 3_600_000), SessionClose(1_000))
        for each in both:
            bus.append(encode_bundle([encode_proposal(0, 0, each)]))
    await asyncio.sleep(TTL_S / 2)
    assert bus.nodes[0].measures.sessions_ended == 3 * len(IDS)
    assert len(bus.nodes[0]._sessions._expirer._deadlines._heap) == len(IDS)
    await until(lambda: not bus.nodes[0].state.session_count, 2 * TTL_S)


async def test_postponed_sessions_are_estimated_from_a_few(
    bus: Bus, monkeypatch: pytest.MonkeyPatch
) -> None:
    bus.elect(2)
    await asyncio.sleep(0.75 * TTL_S)
    expirer, looks = bus.nodes[1]._sessions._expirer, count_looks(bus, monkeypatch)
    expirer._survey._surveyed_at -= survey.SURVEY_S
    assert [each.sessions for each in expirer.postponements()] == [len(IDS)]
    assert looks.total() <= TURN


async def test_jobs_share_a_turn_and_keep_their_order() -> None:
    queue, done = Jobs(), list[int]()

    def job(number: int) -> Job:
        done.append(number)
        yield 1

    for number in range(3 * TURN):
        queue.add(job(number))
    assert len(done) == TURN
    await queue.finished()
    assert done == list(range(3 * TURN))


async def test_large_containers_are_emptied_in_steps() -> None:
    queue, containers = Jobs(), (dict.fromkeys(IDS), set(IDS), list(IDS))
    queue.free(*containers)
    assert all(containers)
    await queue.finished()
    assert not any(containers)


async def test_renewed_sessions_are_not_looked_at_when_their_old_deadline_passes(
    bus: Bus, monkeypatch: pytest.MonkeyPatch
) -> None:
    await asyncio.sleep(TTL_S / 2)
    await attach(bus, 0)
    looks = count_looks(bus, monkeypatch)
    await asyncio.sleep(0.75 * TTL_S)
    assert looks.total() < len(IDS) == bus.nodes[0].state.session_count
