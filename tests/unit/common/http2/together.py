"""Requests that arrive together, and a comparison of `receive_together` and `send_messages` with the plain way."""

from collections.abc import Iterable, Iterator, Sequence
from operator import itemgetter
from typing import Any

from coordinator_common.http2 import Content, Counters, Event, Headers, Http2Limits, encode_block
from coordinator_common.http2.events import Requests
from coordinator_common.http2.frames import (
    DATA,
    END_HEADERS,
    END_STREAM,
    FRAME_HEADER,
    HEADERS,
    PING,
    PREFACE,
    WINDOW_UPDATE,
    ping,
    settings,
    window_update,
)
from coordinator_common.http2.messages import message_prefix
from coordinator_common.http2.server import ServerConnection
from tests.unit.common.http2.bounds import HEAD_BLOCK, TAIL_BLOCK, act, check_books, describe
from tests.unit.common.http2.dialogue import REQUEST

COUNT_MIN = 3
BLOCK = encode_block(REQUEST)
OPENING = PREFACE + settings([])
LIMITS = Http2Limits(streams_max=8, closed_streams_max=10, connection_window_bytes=65_535)


def frame(kind: int, flags: int, stream_id: int, content: bytes = b"") -> bytes:
    return FRAME_HEADER.pack(len(content) << 8 | kind, flags, stream_id) + content


def head(stream_id: int, block: bytes = BLOCK) -> bytes:
    return frame(HEADERS, END_HEADERS, stream_id, block)


def body(stream_id: int, content: bytes = b"body") -> bytes:
    return frame(DATA, END_STREAM, stream_id, content)


def interleaved(heads: Sequence[bytes], bodies: Sequence[bytes]) -> list[bytes]:
    """Orders the frames of requests as grpc-go does."""
    return [each for pair in zip(heads, bodies, strict=True) for each in pair]


def headers_first(heads: Sequence[bytes], bodies: Sequence[bytes]) -> list[bytes]:
    """Orders the frames of requests as h2load does."""
    return [*heads, *bodies]


def with_window_updates(heads: Sequence[bytes], bodies: Sequence[bytes]) -> list[bytes]:
    """Orders the frames of requests as grpcio does, which enlarges the window of each stream."""
    frames = [ping(bytes(8))]
    for first, last in zip(heads, bodies, strict=True):
        frames += first, window_update(FRAME_HEADER.unpack_from(first)[2], 5), last
    return [*frames, window_update(0, 5)]


ORDERS = (interleaved, headers_first, with_window_updates)


def frames_of(data: bytes) -> Iterator[tuple[int, int, bytes]]:
    """Yields the type, the stream and the bytes of each frame. The last one may lack a part of its content."""
    position = 0
    while position + FRAME_HEADER.size <= len(data):
        word, _, stream_id = FRAME_HEADER.unpack_from(data, position)
        end = position + FRAME_HEADER.size + (word >> 8)
        yield word & 0xFF, stream_id, data[position:end]
        position = end


def expanded(events: Iterable[Event | Requests]) -> Iterator[Event]:
    """Replaces each `Requests` with the events for which it stands."""
    for event in events:
        if isinstance(event, Requests):
            for place, (block, content) in enumerate(zip(event.blocks, event.bodies, strict=True)):
                yield Headers(event.first_id + 2 * place, block, False)
                yield Content(event.first_id + 2 * place, content, True, len(content))
        else:
            yield event


class Observed(ServerConnection):
    """A connection that notes which streams it reads together."""

    def __init__(self, limits: Http2Limits = LIMITS) -> None:
        self.counters = Counters()
        super().__init__(limits, self.counters)
        self.taken = range(0)
        self.begin()

    def _receive_whole(self, first_id: int, raws: list[bytes], *rest: Any) -> None:
        self.taken = range(first_id, first_id + 2 * len(raws), 2)
        super()._receive_whole(first_id, raws, *rest)

    def answer(self, events: Iterable[Event | Requests], whole: set[int]) -> None:
        """Echoes the bodies of the streams `whole`, and responds to other events as `act` does."""
        for event in events:
            if isinstance(event, Requests):
                messages = {event.first_id + 2 * n: each for n, each in enumerate(event.bodies)}
                self.send_messages(messages, HEAD_BLOCK, TAIL_BLOCK)
            elif isinstance(event, Content) and event.stream_id in whole:
                payload = message_prefix(len(event.payload)) + event.payload
                self.consume(event.stream_id, event.credit)
                self.send_response(event.stream_id, HEAD_BLOCK, payload, TAIL_BLOCK)
            else:
                act(self, event)

    def outcome(self) -> dict[str, object]:
        """Takes the output, and returns it with the state. When the connection's window is enlarged is left out."""
        frames = frames_of(b"".join(self.output()))
        found = {
            "output": [
                raw for kind, stream_id, raw in frames if stream_id or kind != WINDOW_UPDATE
            ],
            "ended": self.ended,
            "counters": dict(self.counters.totals),
        }
        if self.ended:
            return found
        check_books(self)
        return found | {
            "streams": {
                stream_id: (each.received_end or each.receive_window, each.send_window_delta)
                for stream_id, each in self._streams.items()
            },
            "windows": (self._send_window, self.unsent_total, self._receive_window.unread),
            "last stream": self._last_stream_id,
            "incomplete frame": bytes(self._buffer),
            "table": list(self._block_reader._decoder._entries),
        }


def reordered(data: bytes, taken: range) -> bytes:
    """Returns the frames of the requests `taken`, with which `data` begins, in the order in which they count.

    A body moves forward to its headers, and PING and WINDOW_UPDATE move behind the last body. Nothing else moves.
    """
    keyed: list[tuple[int, bytes]] = []
    opened: list[int] = []
    for kind, stream_id, raw in frames_of(data) if taken else ():
        if kind in (PING, WINDOW_UPDATE):
            assert stream_id < taken.start + 2 * len(opened), "the frame's stream was idle"
            keyed.append((taken.stop, raw))
            continue
        opened += [stream_id] * (kind == HEADERS)
        assert kind in (HEADERS, DATA) and stream_id in opened
        keyed.append((stream_id, raw))
        if kind == DATA and stream_id == taken[-1]:
            break
    assert opened == list(taken)
    return b"".join(raw for _, raw in sorted(keyed, key=itemgetter(0)))


def by_stream(events: Iterable[Event]) -> dict[int, list[object]]:
    found: dict[int, list[object]] = {}
    for event in events:
        found.setdefault(getattr(event, "stream_id", 0), []).append(describe(event))
    return found


def check_together(pieces: Iterable[bytes], limits: Http2Limits = LIMITS) -> int:
    """Checks invariant 8 of the design for some reads; returns how many requests came as `Requests`.

    One plain connection gets the frames as `reordered` returns them, and must always agree. Another one gets the
    original bytes. It must agree for each stream, until the client makes a mistake among frames that are moved.
    """
    together, moved, original = Observed(limits), Observed(limits), Observed(limits)
    comparable, count = True, 0
    for now, piece in enumerate(pieces):
        together.taken = range(0)
        reported = together.receive_together(piece, now, COUNT_MIN)
        events = list(expanded(reported))
        batches = [event for event in reported if isinstance(event, Requests)]
        whole = {event.stream_id for event in expanded(batches)}
        count += len(whole)
        together.answer(reported, whole)
        outcome = together.outcome()

        start = reordered(piece, together.taken)
        rest = piece[len(start) :]
        expected = moved.receive(start + rest, now)
        assert list(map(describe, events)) == list(map(describe, expected))
        moved.answer(expected, whole)
        assert outcome == moved.outcome()

        if comparable:
            mistakes = dict(original.counters.totals)
            expected = original.receive(piece[: len(start)], now)
            if original.counters.totals != mistakes and start + rest != piece:
                assert together.counters.totals != mistakes, "a mistake went unnoticed"
                comparable = False
                continue
            expected += original.receive(rest, now)
            assert by_stream(events) == by_stream(expected)
            original.answer(expected, whole)
            assert outcome == original.outcome()
    return count
