"""A simple server on top of a connection, and checks of the connection's limits."""

import tracemalloc
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

from coordinator_common.http2 import (
    ClientConnection,
    Content,
    Counters,
    Event,
    Headers,
    Http2Limits,
    Trailers,
    encode_block,
)
from coordinator_common.http2.connection import Connection
from coordinator_common.http2.server import ServerConnection
from tests.unit.common.http2.dialogue import REQUEST

HEAD_BLOCK = encode_block([(b":status", b"200")])
TAIL_BLOCK = encode_block([(b"grpc-status", b"0")])
LIMITS = Http2Limits(streams_max=5, closed_streams_max=10, block_cache_entries_max=4)


def make() -> ServerConnection:
    connection = ServerConnection(LIMITS, Counters())
    connection.begin()
    return connection


def make_asking() -> ClientConnection:
    """A client with one request that is complete, and two that are not."""
    connection = ClientConnection(LIMITS, Counters())
    connection.begin()
    block = encode_block(REQUEST)
    connection.send_request(block, b"question")
    connection.send_data(connection.open(block), bytes(70_000))
    connection.open(block)
    return connection


def check_bounds(connection: Connection) -> None:
    """Checks the sizes of everything that a connection stores, and that its counters agree."""
    assert connection.streams_open <= LIMITS.streams_max
    assert len(connection._closed_streams) <= LIMITS.closed_streams_max
    assert len(connection._buffer) < LIMITS.frame_size_bytes_max + 9
    assert (
        connection._block_size <= LIMITS.header_block_size_bytes_max + LIMITS.frame_size_bytes_max
    )
    assert len(connection._block_reader._heads) <= LIMITS.block_cache_entries_max
    assert connection._block_reader._decoder.table_size_bytes <= LIMITS.header_table_size_bytes
    streams = connection._streams.values()
    assert connection.unsent_total == sum(stream.unsent for stream in streams)
    if not connection.ended:
        assert connection._receive_window.unread == sum(stream.unread for stream in streams)
    assert set(connection._ready) <= set(connection._streams)


def act(connection: ServerConnection, event: Event) -> None:
    """Responds to an event."""
    if isinstance(event, Headers) and event.ended:
        connection.send_response(event.stream_id, HEAD_BLOCK, b"answer", TAIL_BLOCK)
    elif isinstance(event, Content):
        connection.consume(event.stream_id, event.credit)
        if event.ended:
            connection.send_headers(event.stream_id, HEAD_BLOCK)
            connection.send_data(event.stream_id, bytes(70_000))
            connection.send_trailers(event.stream_id, TAIL_BLOCK)
    elif isinstance(event, Trailers):
        connection.send_trailers(event.stream_id, TAIL_BLOCK)


def describe(event: Event) -> object:
    """Returns a form of the event that is compared by value, as header blocks are compared by identity."""
    if isinstance(event, Headers | Trailers):
        return type(event), event.stream_id, event.block.fields
    return event


def play(
    pieces: Sequence[bytes], make: Callable[[], Connection] = make
) -> tuple[list[object], bytes]:
    connection = make()
    reported: list[object] = []
    for piece in pieces:
        for event in connection.receive(piece, 1.0):
            reported.append(describe(event))
    return reported, b"".join(connection.output())


def check_books(server: ServerConnection) -> None:
    streams = server._streams.values()
    assert server.unsent_total == sum(stream.unsent for stream in streams)
    assert server._receive_window.unread == sum(stream.unread for stream in streams)
    window, unread = server._limits.connection_window_bytes, server._receive_window.unread
    withheld = max(0, unread - server._limits.unread_bytes_max)
    assert server._receive_window.available + server._receive_window.returnable + withheld == window


@contextmanager
def memory_at_most(size_bytes_max: int) -> Iterator[None]:
    """Checks that the peak of the memory that the block allocates is at most `size_bytes_max`."""
    tracemalloc.start()
    try:
        yield
        assert tracemalloc.get_traced_memory()[1] <= size_bytes_max
    finally:
        tracemalloc.stop()
