import asyncio
import socket
import threading

import pytest

from coordinator_client._model import calls
from coordinator_client._transport import io_sync as io
from coordinator_client._transport.failures import CallFailed, Code
from coordinator_client._transport.link import STREAM_OUTGOING_MAX
from coordinator_client.pb import watch_pb2
from tests.support.waiting import wait_until
from tests.unit.client.scripted import scripted
from tests.unit.client.stage import StageThread
from tests.unit.client.transport.servers import Flood, create


def test_a_flag_can_be_waited_for() -> None:
    flag = io.Flag()
    assert not flag.wait(0.01)
    timer = threading.Timer(0.01, flag.set)
    timer.start()
    assert flag.wait(5)
    timer.join()
    assert flag.is_set() and flag.wait(0)
    flag.clear()
    assert not flag.is_set()


def test_threads_are_distinguished() -> None:
    others: list[object] = []
    io.Worker(lambda: others.append(io.current_task()), "other").join(10)
    assert io.current_task() == io.current_task() != others[0]


def test_a_mutex_excludes_other_threads() -> None:
    mutex, inside, overlaps = io.Mutex(), [], []

    def enter() -> None:
        for _ in range(200):
            with mutex:
                inside.append(1)
                overlaps.append(len(inside))
                inside.pop()

    workers = [io.Worker(enter, f"w{number}") for number in range(4)]
    for worker in workers:
        worker.join(10)
    assert overlaps == [1] * 800


def test_a_worker_does_not_wait_for_itself() -> None:
    done = io.Flag()
    ready = io.Flag()
    workers: list[io.Worker] = []

    def run() -> None:
        ready.wait(30)
        workers[0].join(60)
        done.set()

    workers.append(io.Worker(run, "self"))
    ready.set()
    assert done.wait(30)


def test_the_clock_advances() -> None:
    first = io.now_s()
    assert first <= io.now_s() < first + 1


def test_a_stream_works_in_both_directions_and_ends(stage_thread: StageThread) -> None:
    link = io.Link(stage_thread.endpoints[0])
    stream = link.open_stream(calls.WATCH)
    stream.send(create(5))
    assert stream.next(5).created.start_revision == 5
    with pytest.raises(TimeoutError):
        stream.next(0.02)
    stream.send(watch_pb2.WatchRequest())
    for _ in range(2):
        with pytest.raises(CallFailed) as caught:
            stream.next(5)
        assert caught.value.failure.reason == "INVALID_ARGUMENT"
    link.close()


def test_canceling_a_stream_wakes_its_reader_and_ends_its_threads(
    stage_thread: StageThread,
) -> None:
    before = threading.active_count()
    link = io.Link(stage_thread.endpoints[0])
    stream = link.open_stream(calls.WATCH)
    stream.send(create(5))
    stream.next(5)
    timer = threading.Timer(0.05, stream.cancel)
    timer.start()
    with pytest.raises(CallFailed, match="canceled"):
        stream.next()
    timer.join()
    stream.cancel()
    link.close()
    wait_until(lambda: threading.active_count() <= before)


def test_a_closed_channel_makes_no_calls(stage_thread: StageThread) -> None:
    link = io.Link(stage_thread.endpoints[0])
    stream = link.open_stream(calls.WATCH)
    stream.send(create(5))
    stream.next(5)
    link.close()
    with pytest.raises(CallFailed):
        stream.next(5)
    with pytest.raises(CallFailed):
        link.call(calls.STATUS, calls.STATUS.request(), 1)
    late = link.open_stream(calls.WATCH)
    with pytest.raises(CallFailed):
        late.next(1)
    late.cancel()


@pytest.mark.ci
async def test_a_slow_reader_makes_the_node_wait() -> None:
    flood, loop = Flood(), asyncio.get_running_loop()
    async with scripted() as server:
        server.on_stream(calls.WATCH, flood.serve)

        def read() -> None:
            link = io.Link(server.endpoint)
            stream = link.open_stream(calls.WATCH)
            stream.next(5)
            asyncio.run_coroutine_threadsafe(flood.wait_until_it_stands(), loop).result()
            for number in range(1, 200):
                assert stream.next(5).created.start_revision == number
            link.close()

        await asyncio.to_thread(read)


def test_messages_for_a_node_that_does_not_read_are_bounded() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listening:
        link = io.Link(f"127.0.0.1:{listening.getsockname()[1]}")
        stream = link.open_stream(calls.WATCH)
        # grpcio accepts one or two messages before it has sent them.
        revisions = range(STREAM_OUTGOING_MAX + 3)
        # Send all messages in one thread, so that they are queued before the connection attempt ends.
        io.shielded(lambda: [stream.send(create(revision)) for revision in revisions])()
        with pytest.raises(CallFailed) as raised:
            stream.next(5)
        assert raised.value.failure.code is Code.UNAVAILABLE
        assert "takes no" in raised.value.failure.message
        assert len(stream._outgoing) <= STREAM_OUTGOING_MAX
        stream.cancel()
        link.close()
