"""The state that connections share: scheduled writes, cancelled calls, and draining."""

import asyncio

import pytest

from coordinator.net.grpc.front.metrics import Statistics
from coordinator.net.grpc.front.server_state import (
    CANCELLED_PER_TURN,
    EXTRA_STREAMS,
    FlushQueue,
    ServerState,
    http2_limits,
)
from coordinator.settings.core import Limits, Timing

pytestmark = pytest.mark.virtual_clock


class Written:
    def __init__(self, turn: FlushQueue) -> None:
        self.turn, self.flushed, self.again, self.aborted = turn, 0, False, False

    def flush(self) -> None:
        self.flushed += 1
        if self.again:
            self.again = False
            self.turn.add(self)

    def abort(self) -> None:
        self.aborted = True


class Broken(Written):
    def flush(self) -> None:
        raise ZeroDivisionError("a bug")


async def test_an_error_in_one_connection_does_not_affect_others() -> None:
    turn = FlushQueue(asyncio.get_running_loop())
    broken, fine = Broken(turn), Written(turn)
    turn.add(broken)
    turn.add(fine)
    await asyncio.sleep(0)
    assert broken.aborted and fine.flushed == 1 and not fine.aborted


async def test_a_turn_flushes_each_connection_once() -> None:
    turn = FlushQueue(asyncio.get_running_loop())
    first, second = Written(turn), Written(turn)
    second.again = True
    turn.add(first)
    turn.add(second)
    assert first.flushed == second.flushed == 0
    await asyncio.sleep(0)
    assert (first.flushed, second.flushed) == (1, 1)
    await asyncio.sleep(0)
    assert (first.flushed, second.flushed) == (1, 2)


def make() -> ServerState:
    return ServerState(asyncio.get_running_loop(), [], Limits(), Timing(), Statistics())


class Parting:
    """A connection that ends when it is overdue."""

    def __init__(self, state: ServerState) -> None:
        self.state = state
        self.overdue: list[bool] = []

    def close_if_idle(self, now: float, overdue: bool) -> None:
        self.overdue.append(overdue)
        if overdue:
            self.state.remove_connection(self)  # type: ignore[arg-type]  # only part of the interface is used


async def test_connections_get_time_to_finish() -> None:
    state = make()
    now = state.loop.time()
    await state.drain(now, now + 10)
    connection = Parting(state)
    state.add_connection(connection)  # type: ignore[arg-type]  # only part of the interface is used
    await state.drain(now + 10, now)
    assert connection.overdue == [False] and state.connections
    await state.drain(state.loop.time() + 0.03, now + 10)
    assert connection.overdue[-2:] == [False, True] and not state.connections


async def test_many_calls_are_cancelled_a_few_in_each_turn() -> None:
    state = make()
    count = 3 * CANCELLED_PER_TURN
    begun = []

    async def wait() -> None:
        begun.append(asyncio.current_task())
        await asyncio.Event().wait()

    tasks = [asyncio.create_task(wait()) for _ in range(count)]
    await asyncio.sleep(0)
    for task in tasks:
        state.cancel(task)
    unbegun = asyncio.create_task(wait())
    state.cancel(unbegun)
    for turn in range(1, 4):
        await asyncio.sleep(0)
        assert sum(map(asyncio.Task.cancelling, tasks)) == turn * CANCELLED_PER_TURN
    assert await state.end_calls(state.loop.time() + 5)
    assert all(task.cancelled() for task in (*tasks, unbegun)) and len(begun) == count


async def test_calls_that_do_not_end_are_reported() -> None:
    state = make()
    loop = asyncio.get_running_loop()
    assert await state.end_calls(loop.time())
    go_on = asyncio.Event()

    async def stubborn() -> None:
        while not go_on.is_set():
            try:
                await go_on.wait()
            except asyncio.CancelledError:
                continue

    task = loop.create_task(stubborn())
    await asyncio.sleep(0)
    state.cancel(task)
    assert not await state.end_calls(loop.time() + 0.05)
    go_on.set()
    assert await state.end_calls(loop.time() + 5)


def test_http2_limits_follow_from_the_settings() -> None:
    limits = http2_limits(Limits(streams_max=7))
    assert limits.streams_max == 7 + EXTRA_STREAMS
    assert http2_limits(Limits(streams_max=30_000)).resets.burst == 30_000
    assert limits.header_list_size_bytes_max == 16 * 1024
