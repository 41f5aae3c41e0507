"""Calls on a connection whose other end is a server in memory."""

from collections.abc import Callable

import pytest

from coordinator.net.grpc.common import KEEP_ALIVE_S, KEEP_ALIVE_TIMEOUT_S
from coordinator_client._transport.failures import Code, Failure
from coordinator_client._transport.grpc_connection import (
    ANSWER_S,
    LIMITS,
    SILENCE_S,
    deliver,
)
from coordinator_client._transport.outcomes import NO_STATUS, REFUSED
from coordinator_common.http2 import (
    Content,
    ErrorCode,
    Headers,
    encode_block,
)
from coordinator_common.http2.server import ServerConnection
from tests.unit.client.transport.in_memory import HEAD, TAIL, Pair, framed


def test_a_unary_call() -> None:
    pair = Pair()
    call, recorder = pair.start(b"question")
    assert not pair.client.idle
    head, content = pair.exchange()
    assert isinstance(head, Headers) and isinstance(content, Content)
    assert (content.payload, content.ended) == (framed(b"question"), True)
    pair.server.send_response(head.stream_id, HEAD, framed(b"answer"), TAIL)
    pair.exchange()
    assert (recorder.messages, recorder.ends, recorder.readies) == ([b"answer"], [None], 0)
    assert pair.client.idle and call.over


def test_a_stream_is_ready_when_there_is_a_connection() -> None:
    pair = Pair()
    call, recorder = pair.start()
    assert not call.writable
    pair.exchange()
    assert call.writable and recorder.readies == 1
    pair.client.send(call, b"a")
    pair.client.send(call, b"b")
    pair.client.finish(call)
    pair.client.finish(call)
    pair.client.send(call, b"c")
    received = [event for event in pair.exchange() if isinstance(event, Content)]
    assert b"".join(event.payload for event in received) == framed(b"a") + framed(b"b")
    assert received[-1].ended
    second, other = pair.start()
    assert second.writable and not other.readies


def test_a_stream_waits_for_its_window() -> None:
    pair = Pair(stream_window_bytes=50_000)
    call, recorder = pair.start()
    pair.exchange()
    pair.client.send(call, bytes(70_000))
    received = [event for event in pair.exchange() if isinstance(event, Content)]
    assert not call.writable and recorder.readies == 1
    for event in received:
        pair.server.consume(event.stream_id, event.credit)
    assert pair.exchange()
    assert call.writable and recorder.readies == 2


def test_a_stream_waits_for_the_transport() -> None:
    pair = Pair()
    call, recorder = pair.start()
    pair.exchange()
    pair.client.congested = True
    pair.client.send(call, b"a")
    pair.exchange()
    assert not call.writable and recorder.readies == 1
    deliver(pair.client.resume_sending())
    assert call.writable and recorder.readies == 2


def test_messages_are_split_anywhere() -> None:
    pair = Pair()
    _, recorder = pair.start()
    pair.exchange()
    pair.server.send_headers(1, HEAD)
    messages = [b"", b"a", bytes(100_000), b"b" * 70, b""]
    stream = b"".join(map(framed, messages))
    for start in range(0, len(stream), 777):
        pair.server.send_data(1, stream[start : start + 777])
    pair.server.send_trailers(1, TAIL)
    pair.exchange()
    assert recorder.messages == messages and recorder.ends == [None]


def test_a_pause_closes_the_window_of_one_stream() -> None:
    pair = Pair()
    slow, recorder = pair.start()
    pair.start()
    pair.exchange()
    pair.client.pause(slow)
    for stream_id in (1, 3):
        pair.server.send_headers(stream_id, HEAD)
        for _ in range(100):
            pair.server.send_data(stream_id, framed(bytes(100_000)))
    pair.exchange()
    assert pair.server.unsent(1) > 10_000_000 - LIMITS.stream_window_bytes and recorder.messages
    assert not pair.server.unsent(3)
    pair.client.resume(slow)
    pair.exchange()
    assert not pair.server.unsent(1) and len(recorder.messages) == 100


@pytest.mark.ci
def test_many_slow_readers_hold_up_no_other_call() -> None:
    pair = Pair()
    slow = [pair.start()[0] for _ in range(50)]
    pair.exchange()
    for call in slow:
        pair.client.pause(call)
        pair.server.send_headers(call.stream_id, HEAD)
        for _ in range(50):
            pair.server.send_data(call.stream_id, framed(bytes(100_000)))
    pair.exchange()
    _, recorder = pair.start(b"question")
    pair.exchange()
    pair.server.send_response(101, HEAD, framed(bytes(5_000_000)), TAIL)
    pair.exchange()
    assert recorder.messages == [bytes(5_000_000)]


def test_a_server_that_allows_few_streams() -> None:
    pair = Pair(streams_max=2)
    calls = [pair.start(b"%d" % number) for number in range(5)]
    served = []
    for _ in range(5):
        for event in pair.exchange():
            if isinstance(event, Content):
                served.append(event.stream_id)
        assert pair.server.streams_open <= 2
        pair.server.send_response(served.pop(0), HEAD, framed(b"x"), TAIL)
    pair.exchange()
    assert [recorder.messages for _, recorder in calls] == [[b"x"]] * 5


def test_a_canceled_call_gets_no_more_events() -> None:
    pair = Pair()
    waiting, first = pair.start(b"a")
    pair.client.cancel(waiting)
    pair.client.cancel(waiting)
    pair.exchange()
    assert pair.server.streams_open == 0 and pair.client.idle
    call, second = pair.start(b"b")
    pair.exchange()
    pair.client.cancel(call)
    pair.server.send_response(1, HEAD, framed(b"x"), TAIL)
    pair.exchange()
    assert not first.ends and not second.ends and not second.messages
    assert pair.server.streams_open == 0 and not pair.client.broken


def test_calls_that_a_leaving_server_has_not_processed() -> None:
    pair = Pair(streams_max=2)
    _, served = pair.start(b"a")
    pair.exchange()
    pair.server.finish()
    _, refused = pair.start(b"b")
    _, waiting = pair.start(b"c")
    pair.exchange()
    assert refused.ends == waiting.ends == [REFUSED] and not served.ends
    assert not pair.client.pings_unwanted
    pair.server.send_response(1, HEAD, framed(b"x"), TAIL)
    pair.exchange()
    assert served.messages == [b"x"] and pair.client.idle


Answer = Callable[[ServerConnection], object]
WRONG: dict[str, tuple[Code, str, Answer]] = {
    "content without a status": (
        Code.UNKNOWN,
        NO_STATUS.message,
        lambda s: s.send_headers(1, HEAD) and s.send_data(1, framed(b"x"), end=True),
    ),
    "half a message": (
        Code.INTERNAL,
        "within a message",
        lambda s: s.send_headers(1, HEAD) and s.send_data(1, b"\0\0") and s.send_trailers(1, TAIL),
    ),
    "too large": (
        Code.RESOURCE_EXHAUSTED,
        "CLIENT: Received message larger than max",
        lambda s: s.send_headers(1, HEAD) and s.send_data(1, b"\0\x7f\0\0\0"),
    ),
    "compressed": (
        Code.INTERNAL,
        "Compression",
        lambda s: s.send_headers(1, HEAD) and s.send_data(1, b"\1\0\0\0\0"),
    ),
    "not gRPC": (
        Code.UNIMPLEMENTED,
        "404",
        lambda s: s.send_headers(1, encode_block([(b":status", b"404")])),
    ),
    "reset": (Code.CANCELLED, "RST_STREAM", lambda s: s.reset(1, ErrorCode.CANCEL)),
}


@pytest.mark.parametrize("name", WRONG)
def test_invalid_responses(name: str) -> None:
    code, words, answer = WRONG[name]
    pair = Pair()
    _, recorder = pair.start(b"question")
    pair.exchange()
    answer(pair.server)
    pair.exchange()
    (failure,) = recorder.ends
    assert failure is not None and failure.code is code and words in failure.message
    assert pair.client.idle and pair.server.streams_open == 0


def test_a_server_that_breaks_the_protocol() -> None:
    pair = Pair()
    pair.start(b"a")
    assert pair.client.receive(b"HTTP/1.1 400 Bad Request\r\n\r\n", 0.0) == []
    assert pair.client.broken and not pair.client.idle
    failure = Failure(Code.UNAVAILABLE)
    ((_, end),) = pair.client.fail(failure)
    assert end is failure and pair.client.idle


def test_a_silent_server_is_pinged_and_then_abandoned() -> None:
    pair = Pair()
    pair.exchange()
    assert pair.client.check(1.0) == SILENCE_S
    assert pair.client.check(SILENCE_S) < SILENCE_S + ANSWER_S
    pair.now = SILENCE_S + 1
    pair.exchange()
    assert pair.client.check(SILENCE_S + ANSWER_S) == 2 * SILENCE_S + 1
    now = 20.0
    while (check_at := pair.client.check(now)) is not None:
        now = check_at
        assert now < 60
    assert now == pytest.approx(20.0 + ANSWER_S)


@pytest.mark.parametrize(("needs", "silences"), [((False, False), 2), ((False, True), 1), ((), 1)])
def test_a_ping_comes_later_if_no_stream_needs_it(needs: tuple[bool, ...], silences: int) -> None:
    pair = Pair()
    for need in needs:
        pair.start()[1].needs_pings = need
    pair.exchange()
    pair.client.check(SILENCE_S)
    pair.server.ping(b"any news")
    now = pair.now = SILENCE_S
    pair.exchange()
    while now < 60 and (check_at := pair.client.check(now)) is not None:
        now = check_at
    assert now - pair.now == pytest.approx(silences * SILENCE_S + ANSWER_S)
    assert now - pair.now + ANSWER_S < KEEP_ALIVE_S + KEEP_ALIVE_TIMEOUT_S, "no time to move"


def test_a_pause_of_the_program_is_not_the_silence_of_the_server() -> None:
    pair = Pair()
    pair.exchange()
    assert pair.client.check(SILENCE_S) is not None
    pair.now = 1000.0
    assert pair.client.check(pair.now) is not None
    assert pair.client.check(pair.now + 1) is not None
    pair.now += 1
    pair.exchange()
    assert pair.client.check(pair.now) == pair.now + SILENCE_S


def test_a_server_that_wants_fewer_pings() -> None:
    pair = Pair()
    pair.exchange()
    pair.server.finish(ErrorCode.ENHANCE_YOUR_CALM, b"too_many_pings")
    pair.exchange()
    assert pair.client.pings_unwanted
