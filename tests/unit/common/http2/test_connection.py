"""Tests what an HTTP/2 connection guarantees to the layer above it, with an `h2` client.

Also tests cases that the tables in `test_rules_of_connections.py` and `test_rules_of_frames.py` don't cover.
"""

import h2.events
import hyperframe.frame as hf
import pytest

from coordinator_common.http2 import (
    ConnectionEnded,
    Content,
    Counters,
    ErrorCode,
    Event,
    GoAway,
    Headers,
    Http2Limits,
    PingAck,
    Reset,
    Trailers,
    encode_block,
    frames,
)
from coordinator_common.http2.connection import RECEIVERS, ClosedStreams
from coordinator_common.http2.frames import PREFACE
from coordinator_common.http2.server import ServerConnection
from tests.unit.common.http2.dialogue import REQUEST, Dialogue, Pair, parse, replaced
from tests.unit.common.http2.rules import raw

HEAD = encode_block([(b":status", b"200"), (b"content-type", b"application/grpc")])
TAIL = encode_block([(b"grpc-status", b"0")])


def test_unary_call() -> None:
    pair = Pair()
    pair.client.send_headers(1, REQUEST)
    pair.client.send_data(1, b"question", end_stream=True)
    headers, data = pair.exchange()
    assert isinstance(headers, Headers)
    assert headers.block.fields == tuple(REQUEST)
    assert data == Content(1, b"question", True, 8)
    assert pair.server.streams_open == 1
    assert pair.server.send_response(1, HEAD, b"answer", TAIL)
    assert pair.server.streams_open == 0
    pair.exchange()
    kinds = [type(event) for event in pair.client_events[-4:]]
    assert kinds == [
        h2.events.ResponseReceived,
        h2.events.DataReceived,
        h2.events.TrailersReceived,
        h2.events.StreamEnded,
    ]
    assert not pair.server.send_data(1, b"late")


def test_repeated_block_is_the_same_object() -> None:
    pair = Pair()
    blocks = []
    for stream_id in (1, 3, 5):
        pair.client.send_headers(stream_id, REQUEST, end_stream=True)
        [headers] = pair.exchange()
        assert isinstance(headers, Headers)
        blocks.append(headers.block)
    assert blocks[0] is not blocks[1], "the first one filled the dynamic table"
    assert blocks[1] is blocks[2]
    assert blocks[0].fields == blocks[1].fields


def test_content_waits_for_windows() -> None:
    pair = Pair()
    pair.client.send_headers(1, REQUEST, end_stream=True)
    pair.exchange()
    payload = bytes(range(256)) * 1024
    pair.server.send_headers(1, HEAD)
    pair.server.send_data(1, payload)
    pair.server.send_trailers(1, TAIL)
    received = bytearray()
    assert pair.server.unsent(1) == pair.server.unsent_total > 0
    pair.exchange()
    while pair.client_events:
        event = pair.client_events.pop(0)
        if isinstance(event, h2.events.DataReceived):
            assert event.data is not None and event.flow_controlled_length is not None
            received += event.data
            pair.client.acknowledge_received_data(event.flow_controlled_length, 1)
            pair.exchange()
    assert received == payload
    assert pair.server.unsent_total == pair.server.streams_open == 0


def test_trailers_end_a_request() -> None:
    pair = Pair()
    pair.client.send_headers(1, REQUEST)
    pair.client.send_headers(1, [(b"x", b"y")], end_stream=True)
    _, trailers = pair.exchange()
    assert isinstance(trailers, Trailers)
    assert trailers.block.fields == ((b"x", b"y"),)


def test_client_resets_a_stream() -> None:
    pair = Pair()
    pair.client.send_headers(1, REQUEST)
    pair.client.reset_stream(1, ErrorCode.CANCEL)
    assert pair.exchange()[1:] == [Reset(1, ErrorCode.CANCEL)]
    assert not pair.server.send_response(1, HEAD, b"x", TAIL)


def test_early_reply_asks_the_client_to_stop() -> None:
    dialogue = Dialogue()
    dialogue.open(1)
    dialogue.answers()
    dialogue.connection.send_response(1, HEAD, b"x", TAIL)
    frames = dialogue.answers()
    assert isinstance(frames[-1], hf.RstStreamFrame)
    assert frames[-1].error_code == ErrorCode.NO_ERROR
    assert dialogue.send(hf.DataFrame(1, b"late")) == []
    dialogue.ping()


def test_drain() -> None:
    dialogue = Dialogue()
    dialogue.open(1)
    connection = dialogue.connection
    dialogue.answers()
    connection.shut_down()
    connection.ping(b"12345678")
    notice, ping = dialogue.answers()
    assert isinstance(notice, hf.GoAwayFrame) and isinstance(ping, hf.PingFrame)
    assert (notice.last_stream_id, notice.error_code) == (2**31 - 1, ErrorCode.NO_ERROR)
    dialogue.open(3)
    assert dialogue.send(hf.PingFrame(0, b"12345678", flags=["ACK"])) == [PingAck(b"12345678")]
    connection.finish()
    assert dialogue.answer(hf.GoAwayFrame).last_stream_id == 3
    assert dialogue.send(dialogue.headers(5), hf.DataFrame(5, b"x" * 100)) == []
    assert dialogue.answers() == []
    connection.finish(ErrorCode.INTERNAL_ERROR)
    assert dialogue.answer(hf.GoAwayFrame).last_stream_id == 3
    assert connection.send_response(1, HEAD, b"x", TAIL) and connection.send_response(
        3, HEAD, b"", TAIL
    )
    assert connection.streams_open == 0


def test_client_goes_away() -> None:
    pair = Pair()
    pair.client.close_connection()
    assert pair.exchange() == [GoAway(0, 0)]


@pytest.mark.parametrize(
    ("opening", "seen"),
    [(b"GET / HTTP/1.1", b"G"), (b"PUT", b"PU"), (b"PRI * HTTP/1.1", b"PRI * HTTP/1")],
)
@pytest.mark.parametrize("size", [1, 100])
def test_another_protocol_is_detected(opening: bytes, seen: bytes, size: int) -> None:
    connection = ServerConnection(Http2Limits(), counters := Counters())
    connection.begin()
    events: list[Event] = []
    for start in range(0, len(opening), size):
        events += connection.receive(opening[start : start + size], 0.0)
    assert [type(event) for event in events] == [ConnectionEnded]
    assert not connection.preface_received
    assert connection._buffer == (seen if size == 1 else opening)
    assert connection.output() == []
    assert counters.totals["foreign_preface"] == 1


def test_nothing_is_written_before_the_preface() -> None:
    connection = ServerConnection(Http2Limits(), Counters())
    connection.begin()
    assert connection.receive(PREFACE[:-1], 0.0) == []
    assert connection.output() == [] and not connection.ended
    assert connection.receive(PREFACE[-1:], 0.0) == []
    assert connection.preface_received and connection.output()


def test_a_client_is_ready_after_its_settings() -> None:
    connection = ServerConnection(Http2Limits(), Counters())
    connection.receive(PREFACE, 0.0)
    assert connection.preface_received and not connection.settings_received
    connection.receive(hf.SettingsFrame(0).serialize(), 0.0)
    assert connection.settings_received


def test_the_oldest_are_forgotten_first() -> None:
    ended = ClosedStreams(3)
    for stream_id in (1, 3, 5, 7):
        ended.add(stream_id)
    assert 1 not in ended and all(n in ended for n in (3, 5, 7))
    ended.discard(5)
    ended.discard(1)
    ended.add(9)
    assert len(ended) == 3 and 3 in ended and 5 not in ended


def test_every_kind_of_frame_has_its_method() -> None:
    names = [receive.__name__.removeprefix("_receive_").upper() for receive in RECEIVERS]
    assert len(names) == 256
    known = {number: name for number, name in enumerate(names) if name != "UNKNOWN"}
    assert known == {getattr(frames, name): name for name in known.values()}
    assert len(known) == 11


def test_a_stream_error_is_reported_and_returns_its_window() -> None:
    dialogue = Dialogue()
    dialogue.send(dialogue.headers(1, replaced(more=[(b"content-length", b"5")])))
    assert dialogue.send(raw(0, 0, 1, b"abc")) == [Content(1, b"abc", False, 3)]
    assert dialogue.send(raw(0, 0, 1, b"abc")) == [Reset(1, ErrorCode.PROTOCOL_ERROR)]
    assert dialogue.connection._receive_window.unread == 0


def test_refused_streams_update_the_header_table() -> None:
    dialogue = Dialogue(Http2Limits(streams_max=1))
    new = [*REQUEST, (b"only", b"here")]
    dialogue.open(1)
    assert dialogue.send(dialogue.headers(3, new)) == []
    dialogue.expect_reset(ErrorCode.REFUSED_STREAM, 3)
    dialogue.connection.reset(1, ErrorCode.CANCEL)
    [headers] = dialogue.send(dialogue.headers(5, new))
    assert isinstance(headers, Headers)
    assert headers.block.fields == tuple(new)


def test_trailers_on_a_reset_stream_update_the_header_table() -> None:
    dialogue = Dialogue()
    dialogue.open(1)
    dialogue.connection.reset(1, ErrorCode.CANCEL)
    late = [(b"a-trailer", b"its value")]
    assert dialogue.send(dialogue.headers(1, late, end=True)) == []
    [headers] = dialogue.send(dialogue.headers(3, REQUEST + late))
    assert isinstance(headers, Headers)
    assert headers.block.fields == tuple(REQUEST + late)


def test_content_of_closed_streams_returns_to_the_connection_window() -> None:
    dialogue = Dialogue()
    dialogue.open(1)
    dialogue.connection.reset(1, ErrorCode.CANCEL)
    for _ in range(1_000):
        assert dialogue.send(hf.DataFrame(1, bytes(16_000))) == []
    assert not dialogue.connection.ended
    assert dialogue.counters.totals["frames_on_closed_streams"] == 1_000


def settings_of(limits: Http2Limits) -> list[hf.Frame]:
    connection = ServerConnection(limits, Counters())
    connection.begin()
    connection.receive(PREFACE, 0.0)
    return parse(b"".join(connection.output()))


def test_our_settings() -> None:
    settings, update = settings_of(Http2Limits())
    assert isinstance(settings, hf.SettingsFrame) and isinstance(update, hf.WindowUpdateFrame)
    assert settings.settings == {3: 20_000, 4: 1 << 20, 6: 16_384}
    assert (update.stream_id, update.window_increment) == (0, (4 << 20) - 65_535)
    limits = Http2Limits(
        header_table_size_bytes=100, frame_size_bytes_max=20_000, connection_window_bytes=1
    )
    [settings] = settings_of(limits)
    assert isinstance(settings, hf.SettingsFrame)
    assert settings.settings == {1: 100, 3: 20_000, 4: 1 << 20, 5: 20_000, 6: 16_384}


def test_a_smaller_table_applies_once_it_is_acknowledged() -> None:
    dialogue = Dialogue(Http2Limits(header_table_size_bytes=100), greet=False)
    dialogue.send(PREFACE, hf.SettingsFrame(0))
    dialogue.open(1, 3)
    dialogue.send(hf.SettingsFrame(0, flags=["ACK"]))
    dialogue.encoder.header_table_size = 100
    dialogue.open(5)
    dialogue.send(raw(1, 5, 7, b"\x3f\xff\x1f"))
    assert dialogue.connection.ended
    assert dialogue.counters.totals["compression_errors"] == 1


def test_a_larger_table_may_be_used_at_once() -> None:
    dialogue = Dialogue(Http2Limits(header_table_size_bytes=10_000), greet=False)
    dialogue.send(PREFACE, hf.SettingsFrame(0))
    dialogue.encoder.header_table_size = 10_000
    dialogue.open(1, 3)


def test_unknown_frames_are_counted() -> None:
    dialogue = Dialogue()
    dialogue.send(raw(200, 0, 0), raw(201, 0, 9, b"x"))
    assert dialogue.counters.totals["unknown_frames"] == 2
