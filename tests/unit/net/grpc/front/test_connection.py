"""A connection and its calls, as clients and methods see them."""

import asyncio
import gzip
import socket
from collections import Counter
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import h2.settings
import pytest

from coordinator.errors import INTERNAL_MESSAGE
from coordinator.net.encryption import Encryption
from coordinator.net.grpc.front import connection, server
from coordinator.net.grpc.front.connection import peer_of
from coordinator.net.rpc import CLIENT
from coordinator.settings.core import Limits, Timing
from coordinator_client.pb import kv_pb2 as pb
from coordinator_common.http2.server import ServerConnection
from tests.support.certificates import Authority, needs_openssl
from tests.support.waiting import idle, until
from tests.unit.net.grpc.echoing import SHARED, Echoing, put, serving
from tests.unit.net.grpc.front.raw_client import RawClient, Reply, call_fields, connected, framed

ECHO, FEED = "/test.Service/Echo", "/test.Service/Feed"
BIG = "/test.Service/Big"
LARGE = "/test.Service/Large"
TALK, COLLECT = "/test.Service/Talk", "/test.Service/Collect"
LIMITS = Limits(request_size_bytes_max=1_000)
WIDE = {h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: 2**31 - 1}


@pytest.mark.parametrize(
    ("replaced", "http_status", "status"),
    [
        ({"method": "GET"}, "405", "13"),
        ({"content_type": "text/html"}, "415", "3"),
        ({"path": "/test.Service/Nothing"}, "200", "12"),
        ({"grpc_timeout": "soon"}, "200", "13"),
        ({"grpc_timeout": "0m"}, "200", "4"),
        ({"x_bin": "*"}, "200", "13"),
    ],
)
async def test_refusals_are_one_block(
    replaced: dict[str, Any], http_status: str, status: str
) -> None:
    async with serving() as (server, _, port), connected(port) as client:
        fields = call_fields(replaced.pop("path", None) or ECHO, **replaced)
        for _ in range(2):
            reply = await client.call("", framed(put(b"x")), fields=fields)
            assert reply.headers[":status"] == http_status and reply.status == status
            assert (reply.blocks, len(reply.body), reply.reset) == (1, 0, None)
        assert server.statistics.calls_open == 0  # type: ignore[union-attr]  # a front server


async def test_input_that_needs_no_answer_causes_no_flush(monkeypatch) -> None:
    async with serving() as (front, _, port), connected(port) as client:
        await client.call(ECHO, framed(put(b"x")))
        await idle(0.01)
        schedule_flush = Mock()
        with monkeypatch.context() as patched:
            patched.setattr(connection.FrontConnection, "schedule_flush", schedule_flush)
            client.send(client.open(call_fields(COLLECT)), framed(put(b"x")))
            await until(lambda: front.statistics.calls_open)  # type: ignore[union-attr]  # a front server
            await idle(0.01)
        schedule_flush.assert_not_called()


async def test_a_call_that_is_refused_early_ends_for_its_client() -> None:
    async with serving() as (_, _, port), connected(port) as client:
        stream_id = client.open(call_fields("/nobody/Nothing"))
        reply = await client.ended(stream_id)
        assert reply.status == "12"
        await until(lambda: reply.reset == 0)


@pytest.mark.ci
async def test_metadata_that_is_too_large_is_refused() -> None:
    async with serving() as (_, _, port), connected(port) as client:
        fields = call_fields(ECHO, [("x", "y" * 17_000)])
        reply = await client.call(ECHO, framed(put(b"x")), fields=fields)
        assert reply.reset is not None or reply.status not in (None, "0")
        fields = call_fields(ECHO, [("x", "y" * 15_000)])
        reply = await client.call(ECHO, framed(put(b"x")), fields=fields)
        assert reply.status == "0"


async def test_calls_beyond_the_limit_are_refused() -> None:
    async with (
        serving(limits=Limits(streams_max=2)) as (_, echoing, port),
        connected(port) as client,
        connected(port) as other,
    ):
        streams = [client.open(call_fields("/test.Service/Slow")) for _ in range(2)]
        for stream_id in streams:
            client.send(stream_id, framed(put(b"x")), ended=True)
        await until(lambda: echoing.begun == 2)
        for each in (client, other):
            reply = await each.call(ECHO, framed(put(b"x")))
            assert (reply.status, reply.message) == ("8", "Concurrent RPC limit exceeded!")
        echoing.go_on.set()
        for stream_id in streams:
            assert (await client.ended(stream_id)).status == "0"
        assert (await other.call(ECHO, framed(put(b"x")))).status == "0"


async def test_the_bytes_of_unfinished_messages_are_bounded(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(connection, "UNFINISHED_BYTES_MAX", 40_000)
    async with serving() as (_, _, port), connected(port) as client:
        streams = [client.open(call_fields(path)) for path in (ECHO, "/test.Service/Collect") * 2]
        for stream_id in streams:
            client.send(stream_id, framed(put(b"x" * 100_000))[:15_000])
        replies = [await client.ended(stream_id) for stream_id in streams[2:3]]
        assert [reply.status for reply in replies] == ["8"]
        # Earlier calls continue.
        client.reset(streams[1])
        for start in range(15_000, 100_010, 10_000):
            rest = framed(put(b"x" * 100_000))[start : start + 10_000]
            client.send(streams[0], rest, ended=start + 10_000 > 100_009)
        monkeypatch.setattr(connection, "UNFINISHED_BYTES_MAX", 200_000)
        assert (await client.ended(streams[0])).status == "0"


async def test_protocol_errors_close_the_connection_with_a_reason() -> None:
    async with serving() as (server, echoing, port), connected(port) as client:
        stream_id = client.open(call_fields("/test.Service/Slow"))
        client.send(stream_id, framed(put(b"x")), ended=True)
        await until(lambda: echoing.begun == 1)
        client.raw(b"\0\0\4\x08\0\0\0\0\0" + bytes(4))  # WINDOW_UPDATE with an increment of 0
        await asyncio.wait_for(client.closed.wait(), 5)
        assert client.goaways and client.goaways[0][0] == 1
        await until(lambda: echoing.cancelled == 1)
        await client.close()
        statistics = server.statistics  # type: ignore[union-attr]  # a front server
        await until(lambda: statistics.connections_open == 0)


async def test_pings_are_answered() -> None:
    async with serving() as (_, _, port), connected(port) as client:
        for i in range(100):
            client.h2.ping(i.to_bytes(8, "big"))
        client.flush()
        await until(lambda: len(client.pongs) == 100)


@pytest.mark.idle_clock
async def test_an_idle_client_is_pinged(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    from coordinator.net.grpc.front import liveness, server

    monkeypatch.setattr(liveness, "KEEP_ALIVE_S", 0.05)
    monkeypatch.setattr(liveness, "KEEP_ALIVE_TIMEOUT_S", 0.3)
    monkeypatch.setattr(server, "CHECK_INTERVAL_S", 0.02)
    async with serving() as (front, _, port), connected(port) as client:
        silent = await connect_silently(port)
        await until(lambda: len(client.pings) >= 3)
        assert not client.closed.is_set()
        await asyncio.wait_for(silent[0].read(), 5)
        assert front.statistics.connections_silent == 1  # type: ignore[union-attr]  # a front server
        silent[1].close()


@pytest.mark.ci
@pytest.mark.idle_clock
async def test_many_connections_are_checked_in_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    from coordinator.net.grpc.front import server

    class Idle:
        def check(self, now):
            checked.append((now, self))

    checked, many = [], [Idle() for _ in range(10_000)]
    monkeypatch.setattr(server, "CHECK_INTERVAL_S", 0.02)
    async with serving() as (front, _, _):
        connections = front._state.connections
        connections.update(dict.fromkeys(many))
        await until(lambda: checked)
        del connections[many.pop()]
        await until(lambda: len(checked) >= 2 * len(many))
        connections.clear()
    assert [each for _, each in checked[: 2 * len(many)]] == 2 * many
    assert max(Counter(now for now, _ in checked).values()) == 10_000 / server.CHECK_STEPS_MAX


@pytest.mark.idle_clock
async def test_a_call_whose_message_never_arrives_is_ended(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    from coordinator.net.grpc.front import server

    monkeypatch.setattr(server, "CHECK_INTERVAL_S", 0.02)
    timing = Timing(client_stall_ms=200)
    async with serving(timing=timing) as (front, echoing, port), connected(port) as client:
        slow = client.open(call_fields("/test.Service/Slow"))
        client.send(slow, framed(put(b"x")))
        talk = client.open(call_fields("/test.Service/Talk"))
        late = [client.open(call_fields(ECHO)) for _ in range(3)]
        client.send(late[1], framed(put(b"x"))[:3])
        for stream_id in late:
            reply = await client.ended(stream_id)
            assert reply.status == "4" and "did not come" in reply.message
        # Calls with a message, and streams, may take any time.
        assert not client.replies[slow].over.is_set() and not client.replies[talk].over.is_set()
        echoing.go_on.set()
        assert (await client.ended(slow)).status == "0"
        client.reset(talk)
        assert isinstance(front, server.FrontServer) and front._state is not None
        await until(lambda: front.statistics.calls_open == 0)
        (left,) = front._state.connections
        assert isinstance(left, connection.FrontConnection)
        assert (left.calls_without_message, left.unfinished) == (0, 0)


async def connect_silently(port: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Returns a connection that sends nothing after its start."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    client = RawClient(reader, writer)
    client.h2.initiate_connection()
    client.flush()
    return reader, writer


async def test_repeated_headers_are_parsed_once() -> None:
    from coordinator.net.grpc.front.request_headers import RequestHeaders

    made = 0
    real = RequestHeaders.__init__

    def count(self: RequestHeaders, *args: object) -> None:
        nonlocal made
        made += 1
        real(self, *args)  # type: ignore[arg-type]  # passed on

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(RequestHeaders, "__init__", count)
        async with serving() as (_, _, port), connected(port) as client:
            for _ in range(10):
                await client.call(ECHO, framed(put(b"x")))
    # Blocks differ until the client's dynamic table no longer changes.
    assert made <= 3


def keys(reply: Reply) -> list[bytes]:
    return [pb.PutResponse.FromString(message).key for message in reply.messages]


async def answer(path: str, *pieces: bytes, extra: tuple[tuple[str, str], ...] = ()) -> Reply:
    async with serving(limits=LIMITS) as (_, _, port), connected(port) as client:
        return await client.call(path, *pieces, fields=call_fields(path, extra))


async def test_a_unary_call() -> None:
    reply = await answer(ECHO, framed(put(b"abc")))
    assert reply.headers == {":status": "200", "content-type": "application/grpc"}
    assert keys(reply) == [b"abc"]
    assert reply.trailers == {"grpc-status": "0"} and reply.reset is None


@pytest.mark.parametrize("size", [1, 2, 4, 5, 6, 9])
@pytest.mark.parametrize("path", [ECHO, TALK])
async def test_a_message_in_pieces(path: str, size: int) -> None:
    whole = framed(put(b"abc"))
    reply = await answer(path, *(whole[i : i + size] for i in range(0, len(whole), size)))
    assert keys(reply) == [b"abc"] and reply.status == "0"


async def test_the_end_of_a_request_in_a_separate_frame() -> None:
    for path in (ECHO, TALK):
        reply = await answer(path, framed(put(b"abc")), b"")
        assert keys(reply) == [b"abc"] and reply.status == "0"


async def test_many_messages_in_one_frame() -> None:
    reply = await answer(TALK, b"".join(framed(put(b"%d" % i)) for i in range(100)))
    assert keys(reply) == [b"%d" % i for i in range(100)]
    assert reply.trailers == {"grpc-status": "0"}


async def test_trailers_of_a_client_end_its_request() -> None:
    async with serving() as (_, _, port), connected(port) as client:
        for path in (ECHO, TALK):
            stream_id = client.open(call_fields(path))
            client.send(stream_id, framed(put(b"abc")))
            client.h2.send_headers(stream_id, [("x", "y")], end_stream=True)
            client.flush()
            reply = await client.ended(stream_id)
            assert keys(reply) == [b"abc"] and reply.status == "0"


@pytest.mark.parametrize("pieces", [(), (b"",), (b"\0\0",), (framed(put(b"abc"))[:-1],)])
async def test_a_unary_call_without_a_message(pieces: tuple[bytes, ...]) -> None:
    reply = await answer(ECHO, *pieces)
    assert (reply.status, reply.blocks) == ("12", 1)


async def test_data_after_the_message_of_a_unary_call_is_ignored() -> None:
    reply = await answer(ECHO, framed(put(b"a")) + framed(put(b"b")))
    assert keys(reply) == [b"a"] and reply.status == "0"
    reply = await answer(ECHO, framed(put(b"a")), b"garbage")
    assert keys(reply) == [b"a"] and reply.status == "0"


async def test_a_unary_call_is_served_before_its_client_ends_the_request() -> None:
    async with serving() as (_, _, port), connected(port) as client:
        stream_id = client.open(call_fields(ECHO))
        client.send(stream_id, framed(put(b"a")))
        reply = await client.ended(stream_id)
        assert keys(reply) == [b"a"] and reply.status == "0"
        await until(lambda: reply.reset == 0)


async def test_an_unfinished_message_of_a_stream_is_ignored() -> None:
    reply = await answer(COLLECT, framed(put(b"a")) + framed(put(b"b"))[:-1])
    assert keys(reply) == [b"1 1"] and reply.status == "0"


@pytest.mark.parametrize("path", [ECHO, COLLECT])
async def test_compressed_messages(path: str) -> None:
    packed = framed(gzip.compress(put(b"abc" * 200)), 1)
    reply = await answer(path, packed, extra=(("grpc-encoding", "gzip"),))
    assert reply.status == "0" and len(reply.messages) == 1
    assert (await answer(path, packed)).status == "13"
    reply = await answer(path, packed, extra=(("grpc-encoding", "snappy"),))
    assert reply.status == "12" and reply.headers["grpc-accept-encoding"]


@pytest.mark.parametrize("path", [ECHO, COLLECT])
async def test_a_message_that_is_too_large_is_refused_at_its_start(path: str) -> None:
    async with serving(limits=LIMITS) as (server, _echoing, port), connected(port) as client:
        stream_id = client.open(call_fields(path))
        client.send(stream_id, framed(b"x" * 2_097_153)[:100])
        reply = await client.ended(stream_id)
        assert reply.status == "8" and "larger than max" in reply.message
        await until(lambda: reply.reset == 0)
        assert server.statistics.calls_open == 0  # type: ignore[union-attr]  # a front server


@pytest.mark.parametrize("path", [ECHO, TALK])
async def test_the_largest_message(path: str) -> None:
    async with serving() as (_, _, port), connected(port) as client:
        message = put(b"x" * (3 * 1024 * 1024 - 10))
        stream_id = client.open(call_fields(path))
        whole = memoryview(framed(message))
        while whole:
            room = min(client.h2.local_flow_control_window(stream_id), 16_384, len(whole))
            client.send(stream_id, bytes(whole[:room]), ended=room == len(whole))
            whole = whole[room:]
            await asyncio.sleep(0)
        reply = await client.ended(stream_id)
        assert reply.status == "0" and len(keys(reply)[0]) == 3 * 1024 * 1024 - 10


@pytest.mark.idle_clock
async def test_a_call_ends_at_its_deadline() -> None:
    async with serving() as (_, echoing, port), connected(port) as client:
        for path, blocks in (("/test.Service/Slow", 1), ("/test.Service/Linger", 2)):
            fields = call_fields(path, [("grpc-timeout", "50m")])
            reply = await client.call(path, framed(put(b"")), fields=fields)
            assert (reply.status, reply.message) == ("4", "Deadline Exceeded")
            assert reply.blocks == blocks
        await until(lambda: echoing.cancelled == 2)
        fields = call_fields(ECHO, [("grpc-timeout", "0n")])
        assert (await client.call(ECHO, framed(put(b"")), fields=fields)).status == "4"
        # The deadline also applies before any part of the message was received.
        stream_id = client.open(call_fields(ECHO, [("grpc-timeout", "50m")]))
        assert (await client.ended(stream_id)).status == "4"


async def test_a_reset_cancels_the_call() -> None:
    async with serving() as (server, echoing, port), connected(port) as client:
        for path in ("/test.Service/Slow", "/test.Service/Linger"):
            before = echoing.cancelled
            stream_id = client.open(call_fields(path))
            client.send(stream_id, framed(put(b"")))
            await until(lambda: echoing.begun > echoing.ended)
            client.reset(stream_id)
            await until(lambda b=before: echoing.cancelled == b + 1)
        # Reset one call before any message was received, and another after a message was answered.
        stream_id = client.open(call_fields(ECHO))
        client.reset(stream_id)
        assert (await client.call(ECHO, framed(put(b"x")))).status == "0"
        statistics = server.statistics  # type: ignore[union-attr]  # a front server
        assert statistics.calls_open == 0 and statistics.ended[1] == 3


async def test_misbehaving_methods_end_with_an_error() -> None:
    async with serving() as (_, _, port), connected(port) as client:
        cancelled = await client.call("/test.Service/Odd", framed(put(b"cancel")))
        assert cancelled.status == "1"
        nothing = await client.call("/test.Service/Odd", framed(put(b"")))
        assert (nothing.status, nothing.message) == ("13", INTERNAL_MESSAGE)


async def test_a_client_that_leaves_ends_all_its_calls() -> None:
    async with serving() as (server, echoing, port):
        async with connected(port) as client:
            for path in ("/test.Service/Slow", "/test.Service/Linger", TALK):
                client.send(client.open(call_fields(path)), framed(put(b"")))
            await until(lambda: echoing.begun == 2)
        await until(lambda: echoing.cancelled == 2)
        statistics = server.statistics  # type: ignore[union-attr]  # a front server
        await until(lambda: statistics.calls_open == statistics.connections_open == 0)


async def test_unread_messages_of_one_stream_do_not_block_others() -> None:
    async with serving() as (_, _, port), connected(port) as client:
        stuck = client.open(call_fields("/test.Service/Linger"))
        sent = await fill(client, stuck)
        assert sent <= 1024 * 1024
        assert (await client.call(ECHO, framed(put(b"x")))).status == "0"


async def fill(client: RawClient, stream_id: int) -> int:
    """Sends until the window stays closed for a while; returns the number of bytes."""
    sent = quiet = 0
    piece = framed(put(b"x" * 10_000))
    while quiet < 20:
        if client.h2.local_flow_control_window(stream_id) >= len(piece):
            client.send(stream_id, piece)
            sent, quiet = sent + len(piece), 0
        else:
            quiet += 1
            await idle(0.005)
    return sent


async def settled(echoing: Echoing) -> int:
    """Waits until no more messages are sent; returns their number."""
    before = -1
    while before != echoing.sent:
        before = echoing.sent
        await idle(0.1)
    return before


async def test_a_stream_continues_at_once_when_one_update_lets_all_its_data_out(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    # The periodic check would resume the stream too, up to a second later.
    monkeypatch.setattr(connection.FrontConnection, "check", lambda *_: None)
    size = 200_000
    async with serving() as (_, echoing, port), connected(port, reads=False) as client:
        client.h2.increment_flow_control_window(10 * size)
        stream_id = client.open(call_fields(FEED))
        client.send(stream_id, framed(put(b"5 %d" % size)))
        for count in range(1, 5):
            await until(lambda count=count: echoing.sent == count)
            client.h2.increment_flow_control_window(size, stream_id)
            client.flush()
        await until(lambda: echoing.ended == 1)


async def test_a_stream_with_a_closed_window_waits_while_others_continue() -> None:
    async with serving() as (_, echoing, port), connected(port, reads=False) as client:
        stream_id = client.open(call_fields(FEED))
        client.send(stream_id, framed(put(b"300 10000")))
        sent = await settled(echoing)
        # The bound is the sum of the client's window, the limit of unsent bytes, and one more message.
        assert sent * 10_000 <= 65_535 + connection.UNSENT_BYTES_MAX + 20_000
        client.h2.increment_flow_control_window(1_000_000)
        client.flush()
        reply = await client.call(ECHO, framed(put(b"x")))
        assert reply.status == "0"
        client.h2.increment_flow_control_window(100_000, stream_id)
        client.flush()
        assert sent < await settled(echoing) < sent + 20
        client.reads = True
        client.h2.increment_flow_control_window(20_000_000)
        client.h2.increment_flow_control_window(20_000_000, stream_id)
        client.flush()
        reply = await client.ended(stream_id)
        assert reply.status == "0" and len(reply.messages) == 300


@pytest.mark.ci
async def test_the_windows_of_many_streams_open_together() -> None:
    count = 3 * connection.RESUMED_PER_TURN
    async with serving() as (_, echoing, port), connected(port, reads=False) as client:
        streams = [client.open(call_fields(FEED)) for _ in range(count)]
        for stream_id in streams:
            client.send(stream_id, framed(put(b"40 5000")))
        await settled(echoing)
        assert echoing.ended == 0
        client.reads = True
        client.h2.increment_flow_control_window(100_000_000)
        client.flush()
        for stream_id in streams:
            client.h2.increment_flow_control_window(1_000_000, stream_id)
        client.flush()
        for stream_id in streams:
            reply = await client.ended(stream_id)
            assert reply.status == "0" and len(reply.messages) == 40


@pytest.mark.ci
async def test_small_windows_and_large_messages() -> None:
    tiny = {h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: 10}
    async with serving() as (_, _, port), connected(port, settings=tiny) as client:
        reply = await client.call(FEED, framed(put(b"3 5000")))
        assert reply.status == "0"
        assert [len(pb.PutResponse.FromString(m).key) for m in reply.messages] == [5000] * 3
        reply = await client.call(BIG, framed(put(b"20000")))
        assert len(pb.PutResponse.FromString(reply.messages[0]).key) == 20_000


async def connect_without_reading(port: int, *requests: tuple[str, bytes]) -> RawClient:
    """Returns a client with large windows that sends requests and reads nothing from its socket."""
    sock = socket.socket()
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    sock.setblocking(False)
    await asyncio.get_running_loop().sock_connect(sock, ("127.0.0.1", port))
    reader, writer = await asyncio.open_connection(sock=sock, limit=1024)
    writer.transport.pause_reading()  # type: ignore[attr-defined]  # socket transports have it
    client = RawClient(reader, writer, reads=False)
    client.h2.local_settings = h2.settings.Settings(
        client=True,
        initial_values={h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: 2**31 - 1},
    )
    client.h2.initiate_connection()
    client.h2.increment_flow_control_window(2**31 - 65_536)
    client.flush()
    for path, message in requests:
        client.send(client.open(call_fields(path)), framed(message), ended=True)
    return client


async def test_a_client_that_reads_nothing_stops_its_own_streams_only() -> None:
    async with serving() as (_, echoing, port), connected(port) as other:
        client = await connect_without_reading(
            port, (FEED, put(b"100000 10000")), (FEED, put(b"100000 10000"))
        )
        sent = await settled(echoing)
        assert sent * 10_000 < 12_000_000
        assert (await other.call(ECHO, framed(put(b"x")))).status == "0"
        client.writer.transport.abort()
        await until(lambda: echoing.ended == 2)


@pytest.mark.ci
async def test_a_client_that_reads_late_gets_all_messages() -> None:
    async with serving() as (_, echoing, port):
        client = await connect_without_reading(port, *((FEED, put(b"300 10000")) for _ in range(3)))
        await settled(echoing)
        assert echoing.sent < 900
        client.reads = True
        client.writer.transport.resume_reading()  # type: ignore[attr-defined]  # socket transports have it
        client._reading = asyncio.create_task(client._read())
        for stream_id in list(client.replies):
            reply = await client.ended(stream_id)
            assert reply.status == "0" and len(reply.messages) == 300
        await client.close()


async def test_reading_continues_without_the_address_of_another_client(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """asyncio runs a connection's callbacks in the context from which its reading was last resumed."""
    async with serving() as (host, _, port), connected(port) as client:
        assert (await client.call(ECHO, framed(put(b"x")))).status == "0"
        (served,) = host._state.connections  # type: ignore[union-attr]  # a front server
        seen = []
        transport = Mock(is_closing=lambda: False)
        transport.resume_reading = lambda: seen.append(CLIENT.get())
        with monkeypatch.context() as patched:
            patched.setattr(served, "_transport", transport)
            served._reading = False
            before = CLIENT.set("ipv4:10.0.0.7:5000")
            served._resume_reading()
            CLIENT.reset(before)
        assert seen == [""]


@pytest.mark.ci
@pytest.mark.parametrize(("unread_max", "stall_ms"), [(1_000_000, 60_000), (20_000_000, 300)])
async def test_a_client_that_never_reads_its_replies_is_disconnected(
    monkeypatch: pytest.MonkeyPatch, unread_max: int, stall_ms: int
) -> None:
    """The client is disconnected at once if four times the limit is unread, otherwise after a while."""
    monkeypatch.setattr(server, "CHECK_INTERVAL_S", 0.05)
    limits = Limits(connection_unread_bytes_max=unread_max)
    timing = Timing(client_stall_ms=stall_ms)
    async with serving(limits=limits, timing=timing) as (front, _, port):
        big = put(b"10000000")
        client = await connect_without_reading(port, *((BIG, big) for _ in range(4)))
        statistics = front.statistics  # type: ignore[union-attr]  # a front server
        await until(lambda: statistics.connections_stalled == 1)
        await until(lambda: statistics.connections_open == statistics.calls_open == 0)
        client.writer.transport.abort()


@pytest.mark.ci
@pytest.mark.parametrize("path", [LARGE, BIG])
async def test_replies_wait_until_the_client_has_read_earlier_ones(path: str) -> None:
    """Sending all replies at once would exceed the limit of unread bytes, and end the connection."""
    size = 5_000_000
    limits = Limits(connection_unread_bytes_max=4_000_000)
    async with serving(limits=limits) as (front, echoing, port), connected(port) as client:
        streams = [client.open(call_fields(path)) for _ in range(8)]
        for stream_id in streams:
            client.send(stream_id, framed(put(b"%d" % size)), ended=True)
        await until(lambda: front.statistics.ended[0])  # type: ignore[union-attr]  # a front server
        assert echoing.made < len(streams)
        for stream_id in streams:
            reply = await client.ended(stream_id)
            assert reply.status == "0" and len(reply.body) > size


async def test_calls_that_wait_to_reply_can_be_cancelled() -> None:
    limits = Limits(connection_unread_bytes_max=4_000_000)
    async with serving(limits=limits) as (front, _, port), connected(port, reads=False) as client:
        statistics = front.statistics  # type: ignore[union-attr]  # a front server
        streams = [client.open(call_fields(BIG)) for _ in range(3)]
        for stream_id in streams:
            client.send(stream_id, framed(put(b"5000000")), ended=True)
        await until(lambda: statistics.ended[0] == 1)
        client.send(client.open(call_fields(ECHO)), framed(put(b"refuse")), ended=True)
        await until(lambda: statistics.ended[5] == 1)  # Errors don't wait.
        assert statistics.calls_open == 2
        client.h2.reset_stream(streams[1])
        client.flush()
        await until(lambda: statistics.ended[1] == 1)


async def test_a_large_reply_is_not_made_for_a_call_that_has_ended() -> None:
    async with serving() as (front, echoing, port):
        large = put(b"20000000")
        client = await connect_without_reading(port, *((LARGE, large) for _ in range(5)))
        await until(lambda: echoing.made == 1)
        client.writer.transport.abort()
        statistics = front.statistics  # type: ignore[union-attr]  # a front server
        await until(lambda: statistics.connections_open == statistics.calls_open == 0)
        assert echoing.made == 1


async def test_a_call_that_ends_before_its_large_reply_is_queued() -> None:
    async with serving() as (front, echoing, port), connected(port) as client:
        stream_id = client.open(call_fields("/test.Service/Slow"))
        client.send(stream_id, framed(put(b"x")), ended=True)
        await until(lambda: echoing.begun == 1)
        (served,) = front._state.connections  # type: ignore[union-attr]  # a front server
        (call,) = served.calls.values()
        client.reset(stream_id)
        await until(lambda: call.over and call.task.done())
        task = call.task
        served.make_later(call, await echoing.enlarge(pb.PutResponse(key=b"1")))
        assert call.task is task


@pytest.mark.ci
async def test_a_method_that_sends_endlessly_does_not_block_others() -> None:
    async with (
        serving() as (_, echoing, port),
        connected(port, settings=WIDE) as client,
        connected(port) as other,
    ):
        client.h2.increment_flow_control_window(2**31 - 65_536)
        client.send(client.open(call_fields(FEED)), framed(put(b"1000000 1000")))
        await until(lambda: echoing.sent > 1000)
        for _ in range(5):
            assert (await other.call(ECHO, framed(put(b"x")))).status == "0"
        assert echoing.sent < 1_000_000


async def test_replies_of_one_turn_are_sent_in_one_write() -> None:
    async with serving() as (_front, _, port), connected(port) as client:
        await client.call(ECHO, framed(put(b"x")))
        writes = 0
        real = connection.FrontConnection._write

        def count(self: connection.FrontConnection) -> None:
            nonlocal writes
            writes += 1
            real(self)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(connection.FrontConnection, "_write", count)
            streams = []
            for _ in range(50):
                streams.append(client.h2.get_next_available_stream_id())
                client.h2.send_headers(streams[-1], call_fields(ECHO))
                client.h2.send_data(streams[-1], framed(put(b"x")), end_stream=True)
                client.replies[streams[-1]] = type(client.replies[1])()
            client.flush()
            for stream_id in streams:
                assert (await client.ended(stream_id)).status == "0"
        assert writes <= 4


async def test_content_that_many_streams_share_is_not_copied() -> None:
    written: list[bytes] = []
    real = ServerConnection.output

    def note(self: ServerConnection) -> list[bytes]:
        pieces = real(self)
        written.extend(pieces)
        return pieces

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ServerConnection, "output", note)
        async with serving() as (_, echoing, port), connected(port) as client:
            streams = [client.open(call_fields("/test.Service/Share")) for _ in range(5)]
            await until(lambda: echoing.begun == 5)
            echoing.go_on.set()
            for stream_id in streams:
                reply = await client.ended(stream_id)
                message = pb.PutResponse.FromString(reply.messages[0])
                assert reply.status == "0" and message.key == b"b" * 10
    assert sum(piece is SHARED[0] for piece in written) == 5


@pytest.mark.ci
@needs_openssl
async def test_methods_know_the_client_s_certificate(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    server = Encryption(*authority.issue("localhost"), authority.file)
    shown = authority.issue("somebody")
    async with serving(encryption=server) as (_, _, port):
        context = authority.client_context("h2", shown=shown)
        async with connected(port, context=context) as client:
            reply = await client.call("/test.Service/Tell", framed(b""))
            reported = pb.PutResponse.FromString(reply.messages[0]).key.decode()
            assert "('commonName', 'somebody')" in reported
        async with connected(port, context=authority.client_context("h2")) as stranger:
            await asyncio.wait_for(stranger.closed.wait(), 5)


class Named(asyncio.Transport):
    def __init__(self, name: object) -> None:
        super().__init__({"peername": name})


@pytest.mark.parametrize(
    ("name", "peer"),
    [
        (("10.0.0.1", 80), "ipv4:10.0.0.1:80"),
        (("::1", 80, 0, 0), "ipv6:[::1]:80"),
        ("", "unknown"),
        (None, "unknown"),
    ],
)
def test_peers_are_named_as_grpc_names_them(name: object, peer: str) -> None:
    assert peer_of(Named(name)) == peer
