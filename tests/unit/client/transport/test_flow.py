"""Which time counts as that of a large message under way."""

import pytest

from coordinator_client._transport.flow import GAP_S_MAX
from coordinator_client._transport.grpc_connection import deliver
from coordinator_common.http2.frames import window_update
from tests.unit.client.transport.in_memory import HEAD, Pair, framed

LARGE = bytes(200_000)
STEP_S = 0.25


@pytest.fixture
def pair():
    pair = Pair()
    pair.call, _ = pair.start()
    pair.exchange()
    pair.server.send_headers(pair.call.stream_id, HEAD)
    pair.exchange()
    return pair


def pieces(connection, size=20_000):
    data = b"".join(connection.output())
    return [data[at : at + size] for at in range(0, len(data), size)]


def answer(pair, message):
    pair.server.send_data(pair.call.stream_id, framed(message))
    return pieces(pair.server)


def arrive(pair, pieces, step_s=STEP_S):
    for piece in pieces:
        pair.now += step_s
        deliver(pair.client.receive(piece, pair.now))


def test_a_message_arrives_from_its_first_byte_to_its_last(pair):
    parts = answer(pair, LARGE)
    arrive(pair, parts)
    arrive(pair, answer(pair, b"later"))
    assert pair.call.flow.seconds == STEP_S * (len(parts) - 1)


def test_other_frames_and_incomplete_tls_records_between_the_pieces_change_nothing(pair):
    """A proxy sends whole frames, so only the message shows that more is on its way."""
    message = framed(LARGE)
    for at in range(0, 5000, 1000):
        pair.server.ping(bytes(8))
        arrive(pair, [b"", *pieces(pair.server)])
        pair.server.send_data(pair.call.stream_id, message[at : at + 1000])
        arrive(pair, pieces(pair.server))
    assert pair.call.flow.seconds == 4 * 3 * STEP_S
    pair.server.ping(bytes(8))
    arrive(pair, pieces(pair.server))
    assert pair.call.flow.seconds == 4 * 3 * STEP_S


def test_a_proxy_may_enlarge_only_the_window_of_the_stream():
    pair = Pair(stream_window_bytes=65_535)
    call, _ = pair.start()
    pair.exchange()
    pair.client.send(call, LARGE)
    arrive(pair, [window_update(call.stream_id, 20_000)] * 4)
    assert call.flow.seconds == 4 * STEP_S


def test_a_long_gap_within_a_message_is_a_silence(pair):
    arrive(pair, answer(pair, LARGE)[:2], step_s=60)
    assert pair.call.flow.seconds == GAP_S_MAX


def test_a_message_that_waits_for_its_reader_is_not_under_way(pair):
    pair.client.pause(pair.call)
    pair.server.send_data(pair.call.stream_id, framed(LARGE)[:1000])
    arrive(pair, pieces(pair.server))
    pair.client.resume(pair.call)
    pair.server.send_data(pair.call.stream_id, framed(LARGE)[1000:2000])
    arrive(pair, pieces(pair.server))
    assert pair.call.flow.seconds == 0


def test_the_server_confirms_a_message_while_it_arrives(pair):
    pair.client.send(pair.call, LARGE)
    for piece in pieces(pair.client.http2):
        pair.now += STEP_S
        pair.server.receive(piece, pair.now)
        arrive(pair, pieces(pair.server), step_s=0)
    assert pair.call.flow.seconds >= pair.now - STEP_S


@pytest.mark.parametrize("message", [b"small", LARGE], ids=["small", "large"])
def test_steady_traffic_on_a_fast_link_hides_no_silent_stream(pair, message):
    for _ in range(20):
        pair.now += 1
        pair.client.send(pair.call, message)
        for piece in pieces(pair.client.http2):
            for event in pair.server.receive(piece, pair.now):
                pair.server.consume(event.stream_id, event.credit)
        arrive(pair, answer(pair, message), step_s=0)
    assert pair.call.flow.seconds == 0
