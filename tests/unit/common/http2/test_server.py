"""A server reads requests together, and answers them together, with the same results as one by one."""

import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coordinator_common.http2 import ConnectionEnded, ErrorCode, Http2Limits, Rate, encode_block
from coordinator_common.http2.connection import JOINED_SIZE_BYTES_MAX
from coordinator_common.http2.events import Requests
from coordinator_common.http2.frames import (
    ACK,
    DATA,
    HEADER_TABLE_SIZE,
    HEADERS,
    INITIAL_WINDOW_SIZE,
    PING,
    PREFACE,
    SETTINGS_ACK,
    WINDOW_DEFAULT,
    WINDOW_MAX,
    WINDOW_UPDATE,
    ping,
    rst_stream,
    settings,
    window_update,
)
from coordinator_common.http2.messages import PREFIX_BYTES, message_prefix
from tests.unit.common.http2.bounds import HEAD_BLOCK, TAIL_BLOCK
from tests.unit.common.http2.dialogue import REQUEST
from tests.unit.common.http2.together import (
    BLOCK,
    COUNT_MIN,
    LIMITS,
    OPENING,
    ORDERS,
    Observed,
    body,
    check_together,
    frame,
    frames_of,
    head,
    interleaved,
)

MALFORMED = b"\x83\x86"
UNDECODABLE = b"\xff\x7f"
INDEXING, INDEXED = b"\x83\x86\x84\x40\x01x\x01y", b"\x83\x86\x84\xbe"
TOO_LARGE = b"\x83\x86\x84\x40\x01x\x64" + b"y" * 100 + b"\xbe" * 200


def announcing(size: int) -> bytes:
    return encode_block([*REQUEST, (b"content-length", b"%d" % size)])


def requests(*blocks: bytes, first_id: int = 1, order=interleaved, content=b"body") -> bytes:
    ids = range(first_id, first_id + 2 * len(blocks), 2)
    return b"".join(
        order(list(map(head, ids, blocks, strict=True)), [body(n, content) for n in ids])
    )


THREE = requests(BLOCK, BLOCK, BLOCK)


def opened(*pieces: bytes) -> Observed:
    connection = Observed()
    connection.receive(b"".join((OPENING, *pieces)), 0)
    return connection


@pytest.mark.parametrize("order", ORDERS)
def test_requests_come_as_one_event(order) -> None:
    data = requests(INDEXING, INDEXED, announcing(4), order=order)
    (event,) = opened().receive_together(data, 0, COUNT_MIN)
    assert (event.first_id, event.bodies) == (1, [b"body"] * 3)
    assert event.blocks[1].fields[-1] == (b"x", b"y")
    assert check_together([OPENING, data, requests(*[INDEXED] * 4, first_id=7, order=order)]) == 7


def test_a_request_that_fills_a_read_comes_as_one_event() -> None:
    pieces = [head(1, INDEXING) + body(1), head(3, INDEXED) + body(3, b""), head(5) + body(5)]
    assert check_together([OPENING, *pieces]) == 3


def test_a_sole_request_is_read_like_single_frames_whichever_bit_is_wrong() -> None:
    data = head(1) + body(1)
    for bit in range(8 * len(data)):
        check_together([OPENING, (int.from_bytes(data) ^ 1 << bit).to_bytes(len(data))])
    for other in *(data[:size] for size in range(len(data))), data + b"\0":
        assert check_together([OPENING, other]) == 0


def test_a_sole_request_beyond_the_limit_of_streams_is_refused() -> None:
    ids = range(1, 2 * LIMITS.streams_max, 2)
    pieces = [OPENING, *map(head, ids), head(ids[-1] + 2) + body(ids[-1] + 2)]
    assert check_together(pieces) == 0


def test_too_few_requests_come_one_by_one() -> None:
    assert check_together([OPENING, requests(BLOCK, BLOCK) + head(5)]) == 0


@pytest.mark.parametrize("order", ORDERS)
@pytest.mark.parametrize("place", range(3))
@pytest.mark.parametrize(
    "block",
    [MALFORMED, TOO_LARGE, announcing(3), announcing(5)],
    ids=["malformed", "too large", "longer", "shorter"],
)
def test_a_faulty_request_does_not_harm_its_neighbours(block: bytes, place: int, order) -> None:
    blocks = [block if n == place else BLOCK for n in range(3)]
    assert check_together([OPENING, requests(*blocks, order=order)]) == 2


@pytest.mark.parametrize("order", ORDERS)
def test_nothing_is_read_after_a_block_that_ends_the_connection(order) -> None:
    data = requests(BLOCK, UNDECODABLE, BLOCK, order=order)
    first, last = opened().receive_together(data, 0, COUNT_MIN)
    assert isinstance(first, Requests) and isinstance(last, ConnectionEnded)
    assert last.code == ErrorCode.COMPRESSION_ERROR
    assert check_together([OPENING, data, requests(BLOCK, BLOCK, BLOCK, first_id=7)]) == 1


@pytest.mark.parametrize(
    "mistake",
    [frame(PING, 0, 0, b"ping"), window_update(0, 0), window_update(2, 1)],
    ids=["ping", "increment", "stream"],
)
def test_no_request_overtakes_a_malformed_control_frame(mistake: bytes) -> None:
    assert check_together([OPENING, head(1) + mistake + THREE[len(head(1)) :]]) == 0


def test_a_window_that_overflows_resets_its_stream_after_the_body() -> None:
    data = head(1) + window_update(1, WINDOW_MAX) + THREE[len(head(1)) :]
    _, reset = opened().receive_together(data, 0, COUNT_MIN)
    assert (reset.stream_id, reset.code) == (1, ErrorCode.FLOW_CONTROL_ERROR)
    check_together([OPENING, data])


def test_streams_beyond_the_limit_are_refused() -> None:
    data = requests(*[BLOCK] * LIMITS.streams_max, first_id=3)
    assert check_together([OPENING, head(1), data]) == LIMITS.streams_max - 1


@pytest.mark.parametrize(
    "before",
    [b"", PREFACE, OPENING + frame(PING, 0, 0, bytes(8))[:10], OPENING + frame(HEADERS, 0, 1)],
    ids=["no preface", "no settings", "within a frame", "within a header block"],
)
def test_requests_begin_only_where_a_request_may_begin(before: bytes) -> None:
    assert check_together([before, THREE]) == 0


def test_requests_after_the_last_goaway_are_ignored() -> None:
    connection = opened()
    connection.finish()
    assert connection.receive_together(THREE, 0, COUNT_MIN) == []


def test_a_small_window_of_streams_is_enforced() -> None:
    limits = Http2Limits(stream_window_bytes=3)
    assert check_together([OPENING + SETTINGS_ACK, THREE], limits) == 0


def test_the_window_of_the_connection_is_enforced() -> None:
    connection = Observed(Http2Limits(connection_window_bytes=WINDOW_DEFAULT, unread_bytes_max=0))
    connection.receive(OPENING + head(1) + frame(DATA, 0, 1, bytes(13_106)) * 5, 0)
    events = connection.receive_together(requests(BLOCK, BLOCK, BLOCK, first_id=3), 0, COUNT_MIN)
    assert [type(each).__name__ for each in events[:3]] == ["Headers", "Content", "Headers"]
    assert events[3].code == ErrorCode.FLOW_CONTROL_ERROR


def test_bodies_return_to_the_window_by_themselves() -> None:
    pieces = [requests(*[BLOCK] * 3, first_id=n, content=bytes(4_000)) for n in range(1, 120, 6)]
    assert check_together([OPENING + window_update(0, 1 << 20), *pieces]) == 60


def test_a_client_of_sole_requests_never_runs_out_of_window() -> None:
    connection, window = (
        Observed(Http2Limits(connection_window_bytes=WINDOW_DEFAULT)),
        WINDOW_DEFAULT,
    )
    connection.receive(OPENING, 0)
    for stream_id in range(1, 100, 2):
        window -= 4_000
        assert window >= 0
        (event,) = connection.receive_together(
            head(stream_id) + body(stream_id, bytes(4_000)), 0, COUNT_MIN
        )
        assert isinstance(event, Requests)
        for kind, _, raw in frames_of(b"".join(connection.output())):
            window += int.from_bytes(raw[-4:]) if kind == WINDOW_UPDATE else 0
    assert window <= WINDOW_DEFAULT


def test_malformed_requests_are_paid_for_at_their_time() -> None:
    limits = Http2Limits(malformed=Rate(per_s=1, burst=1))
    pieces = [requests(BLOCK, MALFORMED, BLOCK, first_id=n) for n in (1, 7, 13)]
    flood = requests(MALFORMED, MALFORMED, BLOCK, first_id=19)
    assert check_together([OPENING, *pieces, flood], limits) == 6


BLOCKS = st.sampled_from(
    [BLOCK] * 20 + [INDEXING] * 5 + [INDEXED, MALFORMED, TOO_LARGE, announcing(4), announcing(0)]
)
BODIES = st.sampled_from([b"body"] * 8 + [b"", b"x", bytes(4_091), bytes(4_096), bytes(4_097)])


def strays(first_id: int) -> st.SearchStrategy[bytes]:
    """Returns a strategy for what may stand between the frames of requests, rightly or not."""
    ids = st.sampled_from([0, 0, 1, 2, *range(first_id, first_id + 8, 2)])
    return st.one_of(
        st.builds(window_update, ids, st.sampled_from([0, 1, 1, 5_000, 100_000, WINDOW_MAX])),
        st.sampled_from([ping(bytes(8)), ping(bytes(8), ACK), SETTINGS_ACK]),
        st.builds(rst_stream, ids, st.just(8)),
        st.sampled_from([0, 9, 100_000]).map(lambda n: settings([(INITIAL_WINDOW_SIZE, n)])),
        st.just(settings([(HEADER_TABLE_SIZE, 0)])),
        st.builds(
            frame,
            st.sampled_from([DATA, HEADERS, PING, WINDOW_UPDATE, 77]),
            st.sampled_from([0, 1, 4, 5, 9]),
            ids,
            BLOCKS | st.binary(max_size=8),
        ),
        st.binary(max_size=10),
    )


@st.composite
def conversations(draw: st.DrawFn) -> list[bytes]:
    """Returns the reads of a connection. Most begin with requests."""
    pieces, first_id = [OPENING], 1
    for count in draw(st.lists(st.integers(2, 9), min_size=1, max_size=4)):
        ids = range(first_id, first_id + 2 * count, 2)
        heads, bodies = [head(n, draw(BLOCKS)) for n in ids], [body(n, draw(BODIES)) for n in ids]
        frames = draw(st.sampled_from(ORDERS))(heads, bodies)
        for stray in draw(st.lists(strays(first_id), max_size=2)):
            frames.insert(len(frames) - draw(st.integers(0, len(frames))), stray)
        data = b"".join(frames)
        cuts = sorted(draw(st.lists(st.integers(0, len(data)), max_size=1)))
        pieces += [data[start:end] for start, end in itertools.pairwise([0, *cuts, len(data)])]
        first_id = ids.stop
    return pieces


@given(conversations())
def test_reading_together_makes_no_difference(pieces: list[bytes]) -> None:
    check_together(pieces)


def check_messages(sizes: list[int], left: int, frames: list[bytes]) -> None:
    """Compares `send_messages` with `send_response`, after the client's `frames`.

    `left` is the rest of the connection's window. The client opens all windows afterwards.
    """
    messages = {3 + 2 * place: bytes([place]) * size for place, size in enumerate(sizes)}
    together, single = opened(head(1)), opened(head(1))
    for connection in together, single:
        connection.send_data(1, bytes(WINDOW_DEFAULT - left))
        data = requests(*[BLOCK] * len(sizes), first_id=3)
        assert isinstance(connection.receive_together(data, 0, 1)[0], Requests)
        connection.receive(b"".join(frames), 0)
    assert together.send_messages(messages, HEAD_BLOCK, TAIL_BLOCK) == sum(sizes)
    for stream_id, message in messages.items():
        payload = message_prefix(len(message)) + message
        single.send_response(stream_id, HEAD_BLOCK, payload, TAIL_BLOCK)
    assert together.outcome() == single.outcome()
    for connection in together, single:
        connection.receive(
            settings([(INITIAL_WINDOW_SIZE, 1 << 20)]) + window_update(0, 1 << 20), 0
        )
    assert together.outcome() == single.outcome()
    assert not together._streams.keys() & messages.keys()


LARGEST = JOINED_SIZE_BYTES_MAX - PREFIX_BYTES
BEFORE_REPLIES = {
    "nothing": b"",
    "no window": settings([(INITIAL_WINDOW_SIZE, 0)]),
    "a tiny window": settings([(INITIAL_WINDOW_SIZE, 9)]),
    "a window of one stream": settings([(INITIAL_WINDOW_SIZE, 1)]) + window_update(5, 100),
    "a closed stream": rst_stream(5, 8),
    "a smaller table": settings([(HEADER_TABLE_SIZE, 0)]),
    "the end of the connection": window_update(0, 0),
}


@pytest.mark.parametrize("left", [0, 8, 9, 17, 18, WINDOW_DEFAULT])
@pytest.mark.parametrize("name", BEFORE_REPLIES)
def test_messages_are_sent_like_responses(name: str, left: int) -> None:
    check_messages([4, 4, 5, 0, LARGEST, LARGEST + 1, 20_000], left, [BEFORE_REPLIES[name]])


@given(
    st.lists(st.integers(0, 12) | st.integers(LARGEST - 1, LARGEST + 1), min_size=1, max_size=7),
    st.integers(0, 60) | st.integers(0, WINDOW_DEFAULT),
    st.lists(st.sampled_from(list(BEFORE_REPLIES.values())), max_size=3),
)
def test_any_messages_are_sent_like_responses(sizes, left: int, frames) -> None:
    check_messages(sizes, left, frames)
