"""Work has a time budget in each iteration of the event loop, users take turns, and excess work is refused."""

import asyncio
from contextvars import ContextVar

import pytest

from coordinator.errors import RequestError
from coordinator.work.scheduler import (
    READ_WAIT_S_MAX,
    SLICE_S,
    TURN_S,
    WAIT_S_MAX,
    Kind,
    current_scheduler,
)
from coordinator.work.steps import TimeSlicer
from tests.support.clocks import WorkClock

pytestmark = pytest.mark.virtual_clock

PIECE_S = 2**-10
"""About a millisecond."""


def queue(clock: WorkClock, user: str, kind: Kind, count: int, cost_s: float, done: list) -> list:
    def work(turn: asyncio.Future) -> None:
        if not turn.cancelled():
            clock.spend(cost_s)
            done.append((user, kind))

    turns = [current_scheduler().turn(user, kind) for _ in range(count)]
    for turn in turns:
        turn.add_done_callback(work)
    return turns


async def test_slices_do_not_add_up(work_clock: WorkClock) -> None:
    async def work() -> None:
        slicer = TimeSlicer("a")
        for _ in range(10):
            await slicer.step()
            work_clock.spend(PIECE_S)

    with work_clock.turns() as turns_s:
        await asyncio.gather(*(work() for _ in range(100)))
    assert sum(turns_s) == 1000 * PIECE_S
    assert max(turns_s) <= 2 * (TURN_S + SLICE_S + PIECE_S)


async def test_cheap_pieces_share_a_turn_and_keep_their_order(work_clock: WorkClock) -> None:
    order = []

    async def work(number: int) -> None:
        await current_scheduler().turn("a", Kind.EVENTS)
        work_clock.spend(PIECE_S / 64)
        order.append(number)

    with work_clock.turns() as turns_s:
        await asyncio.gather(*map(work, range(1024)))
    assert order == list(range(1024)) and len(list(filter(None, turns_s))) == 4


@pytest.mark.parametrize("other", [("b", Kind.LONG), ("a", Kind.EVENTS)])
async def test_users_and_kinds_of_work_get_equal_time(work_clock: WorkClock, other: tuple) -> None:
    done = []
    queue(work_clock, "a", Kind.LONG, 100, 3 * PIECE_S, done)
    await queue(work_clock, *other, 320, PIECE_S / 32, done)[-1]
    assert done.count(other) == 320 and 4 <= len(done) - 320 <= 12


async def test_a_pause_lets_the_loop_run(work_clock: WorkClock) -> None:
    slicer, ran = TimeSlicer("a"), []
    await slicer.pause()
    for number in range(3):
        asyncio.get_running_loop().call_soon(ran.append, number)
        await slicer.pause()
        assert ran[-1] == number


async def test_work_that_was_cancelled_leaves_the_queue() -> None:
    tasks = [asyncio.create_task(TimeSlicer("a").pause()) for _ in range(3)]
    await asyncio.sleep(0)
    tasks[1].cancel()
    await tasks[2]
    await asyncio.wait(tasks)
    assert [task.cancelled() for task in tasks] == [False, True, False]


async def test_callbacks_run_once_in_their_context_and_may_fail_or_be_removed() -> None:
    name, called, failures = ContextVar[str]("name"), [], []
    asyncio.get_running_loop().set_exception_handler(lambda _, about: failures.append(about))
    failing, removed, twice = (current_scheduler().turn("a", Kind.READS) for _ in range(3))
    failing.add_done_callback(lambda _: 1 / 0)
    removed.add_done_callback(called.append)
    removed.remove_done_callback(called.append)
    for each in ("first", "second"):
        name.set(each)
        twice.add_done_callback(lambda _: called.append(name.get()))
    await twice
    assert called == ["first", "second"]
    assert [type(about["exception"]) for about in failures] == [ZeroDivisionError]


@pytest.mark.parametrize(
    ("work_s", "refused"),
    [(0.7 * READ_WAIT_S_MAX, []), (2 * READ_WAIT_S_MAX, [True]), (2 * WAIT_S_MAX, [True, False])],
)
async def test_a_user_with_too_much_work_is_refused_reads_first_until_it_is_done(
    work_clock: WorkClock, work_s: float, refused: list, reported
) -> None:
    scheduler = current_scheduler()
    turns = queue(work_clock, "a", Kind.READS, 100 + round(work_s / PIECE_S), PIECE_S, [])
    await turns[100]
    assert [
        reads for reads in (True, False) if scheduler.retry_after_ms("a", reads=reads)
    ] == refused
    assert scheduler.delays_requests is (False in refused)
    scheduler.admit("b", reads=True)
    if refused:
        with pytest.raises(RequestError, match="overloaded") as error:
            scheduler.admit("a", reads=True)
        assert error.value.details["applied"] == "no"
        assert int(error.value.details["retry_after_ms"]) == pytest.approx(1000 * work_s, rel=0.3)
    await turns[-1]
    scheduler.admit("a", reads=True)
    assert reported("user") == ["a"] * bool(refused)


async def test_resumed_watches_that_wait_have_only_streams_of_watches_refused(
    work_clock: WorkClock,
) -> None:
    count = 100 + round(2 * WAIT_S_MAX / PIECE_S)
    turns = queue(work_clock, "a", Kind.RESUMED, count, PIECE_S, [])
    await turns[100]
    assert current_scheduler().retry_after_ms("a", Kind.WATCHES)
    assert not current_scheduler().retry_after_ms("a")
    await turns[-1]


async def test_a_pause_of_the_process_has_no_request_refused(work_clock: WorkClock) -> None:
    turns = []
    for count, cost_s in ((1, 30.0), (2000, PIECE_S / 64), (1, 30.0), (2000, PIECE_S / 64)):
        turns += queue(work_clock, "a", Kind.READS, count, cost_s, [])
    while not turns[-1].done():
        await asyncio.sleep(0)
        current_scheduler().admit("a", reads=True)


async def budget_s(clock: WorkClock, kind: Kind, other_s: float) -> float:
    """Returns the time that a long queue gets per loop iteration, if other work takes `other_s` of each iteration."""
    done = []
    turns = queue(clock, "a", kind, 1_500, PIECE_S, done)
    for _ in range(12):
        done.clear()
        clock.spend(other_s)
        await asyncio.sleep(0)
    for turn in turns:
        turn.cancel()
    return len(done) * PIECE_S


@pytest.mark.parametrize("kind", [Kind.INPUT, Kind.REQUESTS, Kind.READS, Kind.LONG])
@pytest.mark.parametrize("other_s", [0.001, 0.005, 0.02])
async def test_input_leaves_most_time_to_admitted_requests(work_clock, kind, other_s) -> None:
    assert 1.5 * other_s < await budget_s(work_clock, kind, other_s) < 3 * other_s + TURN_S


@pytest.mark.parametrize("kind", [Kind.WATCHES, Kind.RESUMED, Kind.EVENTS])
async def test_watches_in_a_reconnect_storm_take_no_time_from_keep_alives(work_clock, kind) -> None:
    assert await budget_s(work_clock, kind, 0.02) < TURN_S + PIECE_S


@pytest.mark.ci
@pytest.mark.parametrize(("election_s", "most_s"), [(0.03, TURN_S), (0.15, 0.01), (60, 0.04)])
async def test_no_budget_comes_near_the_election_timeout(work_clock, election_s, most_s) -> None:
    current_scheduler().fit_to_elections(election_s)
    assert most_s <= await budget_s(work_clock, Kind.READS, 30.0) < most_s + PIECE_S
