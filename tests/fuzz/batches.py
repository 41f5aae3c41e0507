"""Fuzz target: a connection of the gRPC front whose methods accept batches."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from coordinator.errors import invalid
from coordinator.net.batches import Batch, Readable
from coordinator.net.grpc.front.connection import FrontConnection
from coordinator.net.grpc.front.metrics import Statistics
from coordinator.net.grpc.front.server_state import ServerState
from coordinator.net.protobuf import PartlyEncoded
from coordinator.net.rpc import Call, Message, Service, SplitMethod, Unary
from coordinator.settings.core import Limits, Timing
from coordinator_client.pb.kv_pb2 import PutRequest, PutResponse
from coordinator_common.http2 import encode_block
from coordinator_common.http2.frames import INITIAL_WINDOW_SIZE, rst_stream, settings, window_update
from tests.fuzz.frames import Wire
from tests.fuzz.target import LOOP, Choices, Target
from tests.fuzz.wire import reads_of
from tests.unit.common.http2.dialogue import replaced
from tests.unit.common.http2.together import OPENING, ORDERS, body, head, interleaved
from tests.unit.net.grpc.front.raw_client import framed

LIMITS = Limits(streams_max=12)
TURNS_MAX = 10_000
"""Whatever does not wait for the client has ended after this many turns of the event loop."""


class Keys:
    """Methods that accept batches. The first letter of a key decides what happens to its call.

    `r` is refused at once, `w` fails while it waits, `f` fails when its reply is built, `b` gets a big reply, and `l`
    is a local read. All other waits last until `release`.
    """

    def __init__(self) -> None:
        self.batches = 0
        self.waits: list[tuple[asyncio.Future[Any], Any]] = []

    def service(self) -> Service:
        methods = (
            Unary(name, PutRequest, PutResponse, SplitMethod(begin, self._finish, batches=True))
            for name, begin in (("Get", self._begin_get), ("Put", self._begin_put))
        )
        return Service("test.Keys", tuple(methods))

    def release(self) -> None:
        """Ends all waits."""
        waits, self.waits = self.waits, []
        for future, key in waits:
            if future.done():
                continue
            if key and key.startswith(b"w"):
                future.set_exception(invalid("key", "has failed"))
            else:
                future.set_result(key)

    def _wait(self, value: Any, **_: Any) -> asyncio.Future[Any]:
        future = asyncio.get_running_loop().create_future()
        self.waits.append((future, value))
        return future

    def _begin(self, request: PutRequest, wait: Readable) -> Awaitable[Any]:
        if request.key.startswith(b"r"):
            raise invalid("key", "is refused")
        return wait(request.key, local=request.key.startswith(b"l"), deadline=0.0)

    def _begin_get(self, _: Call, request: PutRequest | Batch[Any]) -> Awaitable[Any]:
        if isinstance(request, Batch):
            self.batches += 1
            return request.begin_reads(self._begin, self._wait)
        return self._begin(request, self._wait)

    def _begin_put(self, _: Call, request: PutRequest | Batch[Any]) -> Awaitable[Any]:
        if isinstance(request, Batch):
            self.batches += 1
            return request.begin_each(partial(self._begin, wait=self._wait))
        return self._begin(request, self._wait)

    def _finish(self, key: bytes) -> Message:
        if key.startswith(b"f"):
            raise invalid("key", "has no reply")
        return PartlyEncoded(PutResponse(key=key.ljust(5_000 * key.startswith(b"b"))), ())


class Sink(Wire):
    """A transport that discards the output."""

    def can_write_eof(self) -> bool:
        return False

    def pause_reading(self) -> None:
        pass

    def resume_reading(self) -> None:
        pass


async def _reach(condition: Callable[[], bool], problem: str) -> None:
    for _ in range(TURNS_MAX):
        if condition():
            return
        await asyncio.sleep(0)
    raise AssertionError(problem)


async def serve(content: bytes) -> Keys:
    """Serves the frames of `content`. Its first bytes choose how the connection ends, and what follows each read."""
    choices, keys = Choices(content), Keys()
    ending, happenings = choices.byte(), choices.bytes(3)
    server = ServerState(
        asyncio.get_running_loop(), [keys.service()], LIMITS, Timing(), Statistics()
    )
    connection = FrontConnection(server, Sink())
    server.add_connection(connection)

    def work_has_ended() -> bool:
        keys.release()
        unfinished = len(connection.calls) - connection.calls_without_message
        return not (unfinished or connection.followers or connection._unparsed)

    try:
        connection.begin(OPENING)
        for number, piece in enumerate(reads_of(choices.bytes(choices.left))):
            connection.data_received(piece)
            happening = happenings[number % len(happenings)]
            if happening & 1:
                keys.release()
            if happening & 2:
                for call in [each for slot in server.deadlines._slots.values() for each in slot][
                    -1:
                ]:
                    server.deadlines.remove(call)
                    call.expire()
            for _ in range(happening >> 2 & 3):
                await asyncio.sleep(0)
            assert not connection.calls.keys() & connection.followers.keys()
            open_calls = len(connection.calls) + len(connection.followers)
            assert server.statistics.calls_open == open_calls <= LIMITS.streams_max
        if ending & 1:
            server.begin_stopping()
            connection.shut_down()
        if ending & 2:
            await _reach(work_has_ended, "a call stays open after its work")
            for stream_id, stream in connection.http2._streams.items():
                assert stream.sent_end or stream_id in connection.calls, "a stream gets no response"
        connection.connection_lost(None)
        await _reach(lambda: not server._cancelled, "a cancelled method goes on")
        await asyncio.sleep(0)
        assert all(future.done() for future, _ in keys.waits), "work goes on without its call"
        assert not (connection.calls or connection.followers or connection.calls_without_message)
        assert not (server.statistics.calls_open or any(server.deadlines._slots.values()))
    finally:
        server.deadlines.close()
    return keys


def check_batches(content: bytes) -> None:
    """Checks that no call, stream, deadline or work stays open, whatever a client sends and whenever it leaves."""

    async def check() -> None:
        await serve(content)

    LOOP.run(check())


def calls(method: str, keys: bytes, first_id: int = 1, order=interleaved, timeout=b"9S") -> bytes:
    """Returns the frames of calls with the given keys, which are separated by spaces."""
    more = [(b"grpc-timeout", timeout)] if timeout else []
    block = encode_block(replaced((b":path", b"/test.Keys/" + method.encode()), more=more))
    messages = [framed(PutRequest(key=key).SerializeToString()) for key in keys.split()]
    ids = range(first_id, first_id + 2 * len(messages), 2)
    return b"".join(
        order([head(n, block) for n in ids], list(map(body, ids, messages, strict=True)))
    )


def seeds() -> list[bytes]:
    streams = [
        *(calls("Get", b"a l a", 1, each) + calls("Put", b"a a a", 7, each) for each in ORDERS),
        calls("Get", b"a r f b l", timeout=b"") + rst_stream(1, 8) + rst_stream(9, 8),
        calls("Put", b"a r w f b a") + rst_stream(11, 8),
        calls("Put", b"a a a") + calls("Get", b"a " * 11, 7),
        calls("Get", b"a a b") + settings([(INITIAL_WINDOW_SIZE, 3)]) + window_update(3, 100),
        calls("Get", b"a a a") + window_update(0, 0),
    ]
    plans = b"\0\0\0\0", b"\2\4\5\0", b"\3\6\0\0"
    return [plan + b"\xff" * 4 + stream for stream in streams for plan in plans]


TARGETS = [Target("grpc-batches", check_batches, seeds)]
