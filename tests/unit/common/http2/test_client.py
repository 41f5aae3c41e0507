"""The client side of the connection, with servers of the package `h2` and our own, and with handmade frames."""

from collections.abc import Callable, Sequence

import h2.config
import h2.connection
import h2.events
import h2.settings
import hyperframe.frame as hf
import pytest
from hypothesis import given
from hypothesis import strategies as st

from coordinator_common.http2 import (
    ClientConnection,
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
)
from coordinator_common.http2.frames import PREFACE, STREAM_ID_MAX
from coordinator_common.http2.server import ServerConnection
from tests.unit.common.http2.dialogue import REQUEST, parse
from tests.unit.common.http2.rules import raw

ASK = encode_block(REQUEST)
HEAD = encode_block([(b":status", b"200"), (b"content-type", b"application/grpc")])
TAIL = encode_block([(b"grpc-status", b"0")])


class Served:
    """A client that gets handmade frames of a server."""

    def __init__(self, limits: Http2Limits | None = None, greet: bool = True) -> None:
        self.client = ClientConnection(limits or Http2Limits(), Counters())
        self.client.begin()
        assert self.client.output()[0] == PREFACE
        assert not self.client.settings_received
        if greet:
            self.get(hf.SettingsFrame(0))
            assert self.client.settings_received
            assert [type(frame) for frame in self.written()] == [hf.SettingsFrame]

    def get(self, *parts: hf.Frame | bytes) -> list[Event]:
        pieces = [part if isinstance(part, bytes) else part.serialize() for part in parts]
        return self.client.receive(b"".join(pieces), 1.0)

    def written(self) -> list[hf.Frame]:
        return parse(b"".join(self.client.output()))

    def ask(self) -> int:
        stream_id = self.client.send_request(ASK, b"question")
        self.written()
        return stream_id


def test_a_request_that_is_complete_is_one_piece() -> None:
    served = Served()
    assert served.client.send_request(ASK, b"question") == 1
    (piece,) = served.client.output()
    head, content = parse(piece)
    assert (head.flags, content.flags) == ({"END_HEADERS"}, {"END_STREAM"})
    assert (head.stream_id, head.data, content.data) == (1, ASK, b"question")
    assert served.client.send_request(ASK, b"") == 3
    head, content = served.written()
    assert (content.stream_id, content.data, content.flags) == (3, b"", {"END_STREAM"})
    served.get(raw(1, 4, 1, HEAD), raw(0, 0, 1, b"answer"), raw(1, 5, 1, TAIL))
    assert served.client.streams_open == 1


def test_a_large_request_waits_for_windows() -> None:
    served = Served()
    content = bytes(range(256)) * 1_000
    stream_id = served.client.send_request(ASK, content)
    sent = b"".join(f.data for f in served.written() if isinstance(f, hf.DataFrame))
    assert len(sent) == 65_535 and served.client.unsent(stream_id) == len(content) - 65_535
    served.get(hf.WindowUpdateFrame(0, 1 << 20), hf.WindowUpdateFrame(stream_id, 1 << 20))
    frames = served.written()
    assert sent + b"".join(f.data for f in frames) == content
    assert "END_STREAM" in frames[-1].flags and not served.client.unsent(stream_id)
    assert served.client.streams_open == 1


def test_a_response_ends_its_stream() -> None:
    served = Served()
    stream_id = served.ask()
    events = served.get(
        raw(1, 4, stream_id, encode_block([(b":status", b"103"), (b"link", b"</a>")])),
        raw(1, 4, stream_id, HEAD),
        raw(0, 0, stream_id, b"ans"),
        raw(0, 0, stream_id, b"wer"),
        raw(1, 5, stream_id, TAIL),
    )
    headers, first, second, trailers = events
    assert isinstance(headers, Headers) and headers.block.status == 200 and not headers.ended
    assert isinstance(first, Content) and isinstance(second, Content)
    assert first.payload + second.payload == b"answer"
    assert isinstance(trailers, Trailers) and trailers.block.fields == ((b"grpc-status", b"0"),)
    assert served.client.streams_open == 0 and served.written() == []


def test_an_early_response_also_ends_the_request() -> None:
    served = Served()
    stream_id = served.client.open(ASK)
    served.client.send_data(stream_id, bytes(100_000))
    served.written()
    assert len(served.get(raw(1, 4, stream_id, HEAD), raw(1, 5, stream_id, TAIL))) == 2
    (reset,) = served.written()
    assert isinstance(reset, hf.RstStreamFrame) and reset.error_code == ErrorCode.CANCEL
    assert served.client.streams_open == 0 and served.client.unsent_total == 0
    assert not served.client.send_data(stream_id, b"more")
    # The server asks us to stop, as RFC 9113, section 8.1, describes.
    assert served.get(hf.RstStreamFrame(stream_id, 0)) == []


@pytest.mark.ci
def test_frames_after_a_cancelled_request_are_ignored() -> None:
    served = Served()
    stream_id = served.ask()
    assert served.client.reset(stream_id, ErrorCode.CANCEL)
    served.written()
    late = (raw(1, 4, stream_id, HEAD), raw(0, 0, stream_id, b"answer"), raw(1, 5, stream_id, TAIL))
    assert served.get(*late) == [] and served.written() == []
    for _ in range(1_000):
        stream_id = served.ask()
        served.client.reset(stream_id, ErrorCode.CANCEL)
        served.get(raw(1, 4, stream_id, HEAD), raw(1, 5, stream_id, TAIL))
    assert not served.client.ended


def test_a_goaway_names_the_requests_that_are_not_processed() -> None:
    served = Served()
    first, second, third = (served.ask() for _ in range(3))
    assert served.client.usable
    assert served.get(hf.GoAwayFrame(0, STREAM_ID_MAX)) == [GoAway(STREAM_ID_MAX, 0)]
    assert not served.client.usable
    assert served.get(hf.GoAwayFrame(0, first)) == [
        GoAway(first, 0),
        Reset(second, ErrorCode.REFUSED_STREAM),
        Reset(third, ErrorCode.REFUSED_STREAM),
    ]
    assert len(served.get(raw(1, 4, first, HEAD), raw(1, 5, first, TAIL))) == 2
    assert served.client.streams_open == 0


def test_a_server_limits_streams() -> None:
    served = Served()
    served.get(hf.SettingsFrame(0, {3: 2}))
    assert not served.client.full
    served.ask()
    stream_id = served.ask()
    assert served.client.full and served.client.usable
    served.get(hf.RstStreamFrame(stream_id, ErrorCode.REFUSED_STREAM))
    assert not served.client.full


def test_stream_ids_run_out() -> None:
    served = Served()
    served.client._next_stream_id = STREAM_ID_MAX
    assert served.client.usable
    assert served.ask() == STREAM_ID_MAX
    assert not served.client.usable


def test_a_ping_is_answered() -> None:
    served = Served()
    served.client.ping(b"12345678")
    assert served.get(hf.PingFrame(0, b"12345678", flags=["ACK"])) == [PingAck(b"12345678")]


Build = Callable[[int], Sequence[hf.Frame | bytes]]
DEADLY: dict[str, tuple[ErrorCode, Build]] = {
    "3.4: no SETTINGS first": (ErrorCode.PROTOCOL_ERROR, lambda at: [hf.PingFrame(0, bytes(8))]),
    "5.1: idle stream": (ErrorCode.PROTOCOL_ERROR, lambda at: [raw(0, 0, at + 2, b"x")]),
    "5.1: HEADERS on an idle stream": (ErrorCode.PROTOCOL_ERROR, lambda at: [raw(1, 4, at + 2)]),
    "5.1.1: even id": (ErrorCode.PROTOCOL_ERROR, lambda at: [raw(1, 4, 2, HEAD)]),
    "5.1.1: RST_STREAM of an even id": (
        ErrorCode.PROTOCOL_ERROR,
        lambda at: [hf.RstStreamFrame(2)],
    ),
    "6.5.2: ENABLE_PUSH": (ErrorCode.PROTOCOL_ERROR, lambda at: [hf.SettingsFrame(0, {2: 1})]),
    "6.6: PUSH_PROMISE": (ErrorCode.PROTOCOL_ERROR, lambda at: [raw(5, 4, at, bytes(4) + HEAD)]),
    "4.3: bad block": (ErrorCode.COMPRESSION_ERROR, lambda at: [raw(1, 4, at, b"\xff")]),
    "4.2: too large": (ErrorCode.FRAME_SIZE_ERROR, lambda at: [raw(0, 0, at, bytes(16_385))]),
    "6.10: endless block": (
        ErrorCode.ENHANCE_YOUR_CALM,
        lambda at: [raw(1, 0, at, b"x"), *[raw(9, 0, at, b"x")] * 20],
    ),
}


@pytest.mark.parametrize("rule", DEADLY)
def test_a_server_that_breaks_the_connection(rule: str) -> None:
    code, build = DEADLY[rule]
    served = Served(greet=not rule.startswith("3.4"))
    stream_id = served.ask()
    ended = served.get(*build(stream_id))[-1]
    assert isinstance(ended, ConnectionEnded) and ended.code == code
    goaway = served.written()[-1]
    assert isinstance(goaway, hf.GoAwayFrame)
    assert (goaway.last_stream_id, goaway.error_code) == (0, code)
    assert not served.client.usable and served.client.streams_open == 0


def block(*fields: tuple[bytes, bytes], flags: int = 4) -> Build:
    return lambda at: [raw(1, flags, at, encode_block(fields))]


OK = (b":status", b"200")
MALFORMED: dict[str, Build] = {
    "8.3.2: no status": block((b"a", b"b")),
    "8.3.2: no fields": block(),
    "8.3.2: bad status": block((b":status", b"20")),
    "8.3.2: status twice": block(OK, OK),
    "8.3: pseudo-header field of requests": block(OK, (b":path", b"/")),
    "8.3: status after others": block((b"a", b"b"), OK),
    "8.6: switching protocols": block((b":status", b"101")),
    "8.2.2: connection": block(OK, (b"connection", b"close")),
    "8.1: an informational response that ends": block((b":status", b"100"), flags=5),
    "8.1.1: no content": block(OK, (b"content-length", b"3"), flags=5),
    "8.1.1: less content": lambda at: [
        raw(1, 4, at, encode_block([OK, (b"content-length", b"3")])),
        raw(0, 1, at, b"ab"),
    ],
    "8.1: DATA before HEADERS": lambda at: [raw(0, 0, at, b"ab")],
    "8.1: trailers that end nothing": lambda at: [raw(1, 4, at, HEAD), raw(1, 4, at, TAIL)],
    "8.1: status in trailers": lambda at: [raw(1, 4, at, HEAD), raw(1, 5, at, HEAD)],
}


@pytest.mark.parametrize("rule", MALFORMED)
def test_a_server_that_breaks_a_stream(rule: str) -> None:
    served = Served()
    stream_id = served.ask()
    events = served.get(*MALFORMED[rule](stream_id))
    assert events[-1] == Reset(stream_id, ErrorCode.PROTOCOL_ERROR)
    (reset,) = served.written()
    assert isinstance(reset, hf.RstStreamFrame) and reset.stream_id == stream_id
    assert served.client.usable and served.client.streams_open == 0


def test_headers_that_are_too_large() -> None:
    served = Served(Http2Limits(header_list_size_bytes_max=100))
    stream_id = served.ask()
    large = encode_block([OK, (b"a", b"b" * 100)])
    assert served.get(raw(1, 4, stream_id, large)) == [
        Reset(stream_id, ErrorCode.ENHANCE_YOUR_CALM)
    ]


SIZES = st.sampled_from([0, 1, 100, 5_000, 20_000, 70_000, 150_000])
CALLS = st.lists(st.tuples(SIZES, SIZES, st.booleans()), min_size=1, max_size=8)


@pytest.mark.ci
@given(CALLS, st.sampled_from([0, 100, 70_000]), st.sampled_from([1, 3, 100]))
def test_everything_arrives_at_a_server_of_h2(
    calls: list[tuple[int, int, bool]], window: int, streams_max: int
) -> None:
    """`calls` has the sizes of requests and responses, and whether there are trailers."""
    server = h2.connection.H2Connection(
        h2.config.H2Configuration(client_side=False, header_encoding=False)
    )
    codes = h2.settings.SettingCodes
    server.initiate_connection()
    server.update_settings(
        {codes.INITIAL_WINDOW_SIZE: window, codes.MAX_CONCURRENT_STREAMS: streams_max}
    )
    client = ClientConnection(Http2Limits(stream_window_bytes=30_000), Counters())
    client.begin()
    waiting = list(enumerate(calls))
    opened: dict[int, int] = {}
    asking: set[int] = set()
    asked = [b""] * len(calls)
    answered = [b""] * len(calls)
    replies: dict[int, bytes] = {}
    done = 0
    for _ in range(2_000):
        for event in client.receive(server.data_to_send(), 1.0):
            assert not isinstance(event, Reset | ConnectionEnded), event
            if isinstance(event, Content):
                answered[opened[event.stream_id]] += event.payload
                client.consume(event.stream_id, event.credit)
            if isinstance(event, Headers):
                assert event.block.status == 200
            done += isinstance(event, Trailers) or (isinstance(event, Content) and event.ended)
        while waiting and client.settings_received and not client.full:
            number, (size, _, _) = waiting.pop(0)
            opened[client.send_request(ASK, bytes([number]) * size)] = number
        written = b"".join(client.output())
        for reported in server.receive_data(written) if written else ():
            if isinstance(reported, h2.events.RequestReceived):
                assert reported.headers == REQUEST
                asking.add(reported.stream_id)
            elif isinstance(reported, h2.events.DataReceived):
                asked[opened[reported.stream_id]] += reported.data
                server.acknowledge_received_data(
                    reported.flow_controlled_length, reported.stream_id
                )
            elif isinstance(reported, h2.events.StreamEnded):
                asking.discard(reported.stream_id)
                number = opened[reported.stream_id]
                server.send_headers(reported.stream_id, [OK])
                replies[reported.stream_id] = bytes([number]) * calls[number][1]
        for stream_id in asking:
            server.increment_flow_control_window(10_000, stream_id)
        for stream_id, reply in list(replies.items()):
            room = min(server.local_flow_control_window(stream_id), 16_384, len(reply))
            if room:
                server.send_data(stream_id, reply[:room])
                replies[stream_id] = reply = reply[room:]
            if not reply:
                if calls[opened[stream_id]][2]:
                    server.send_headers(stream_id, [(b"grpc-status", b"0")], end_stream=True)
                else:
                    server.end_stream(stream_id)
                del replies[stream_id]
        if done == len(calls):
            break
    assert done == len(calls)
    assert asked == [bytes([number]) * size for number, (size, _, _) in enumerate(calls)]
    assert answered == [bytes([number]) * size for number, (_, size, _) in enumerate(calls)]
    assert client.streams_open == 0 and client._receive_window.unread == 0


STEPS = st.lists(
    st.tuples(
        st.sampled_from(
            ["open", "open", "say", "end", "reply", "reply", "finish", "cancel", "drop", "leave"]
        ),
        st.integers(0, 5),
        SIZES,
    ),
    max_size=50,
)


@given(STEPS)
def test_our_client_and_server_work_together(steps: list[tuple[str, int, int]]) -> None:
    limits = Http2Limits(stream_window_bytes=70_000, connection_window_bytes=100_000, streams_max=4)
    client, server = (kind(limits, Counters()) for kind in (ClientConnection, ServerConnection))
    assert isinstance(client, ClientConnection) and isinstance(server, ServerConnection)
    client.begin()
    server.begin()
    sent: dict[int, list[int]] = {}
    """For each stream, the bytes sent by the client, received by the server, sent by it, and received by the client."""
    ended: set[int] = set()

    def exchange() -> None:
        for _ in range(1_000):
            written = b"".join(client.output())
            for event in server.receive(written, 1.0):
                assert not isinstance(event, ConnectionEnded), event
                if isinstance(event, Content):
                    sent[event.stream_id][1] += len(event.payload)
                    server.consume(event.stream_id, event.credit)
            answered = b"".join(server.output())
            for event in client.receive(answered, 1.0):
                assert not isinstance(event, ConnectionEnded), event
                if isinstance(event, Content):
                    sent[event.stream_id][3] += len(event.payload)
                    client.consume(event.stream_id, event.credit)
                elif isinstance(event, Trailers):
                    ended.add(event.stream_id)
            if not written and not answered:
                return
        raise AssertionError("they never stop")

    exchange()
    for kind, which, size in steps:
        stream_id = list(sent)[which % len(sent)] if sent else 0
        if kind == "open":
            if client.usable and not client.full:
                sent[client.open(ASK)] = [0, 0, 0, 0]
        elif not sent:
            continue
        elif kind == "say":
            if client.send_data(stream_id, bytes(size)):
                sent[stream_id][0] += size
        elif kind == "end":
            client.send_data(stream_id, b"", end=True)
        elif kind == "reply":
            if not sent[stream_id][2] and server.send_headers(stream_id, HEAD):
                sent[stream_id][2] += size
                server.send_data(stream_id, bytes(size))
        elif kind == "finish":
            if sent[stream_id][2]:
                server.send_trailers(stream_id, TAIL)
        elif kind == "cancel":
            client.reset(stream_id, ErrorCode.CANCEL)
        elif kind == "drop":
            server.reset(stream_id, ErrorCode.CANCEL)
        elif kind == "leave" and size == 150_000:
            server.finish()
        exchange()
        assert set(client._streams) == set(server._streams)
        for connection in (client, server):
            assert connection._receive_window.unread == 0
            assert connection.unsent_total == 0
        for stream_id in ended | set(client._streams):
            _, _, replied, heard = sent[stream_id]
            assert replied == heard
        for stream_id in client._streams:
            asked, got, _, _ = sent[stream_id]
            assert asked == got
