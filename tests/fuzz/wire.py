"""Fuzz targets: HTTP/2 connections, and header blocks."""

import hpack

from coordinator_common.http2.errors import ConnectionFailure, HeaderListTooLarge
from coordinator_common.http2.events import Content, Field
from coordinator_common.http2.frames import settings, window_update
from coordinator_common.http2.header_compression import Decoder
from tests.fuzz.target import Choices, Target, pack, unpack
from tests.unit.common.http2.bounds import act, check_bounds, make, make_asking, play
from tests.unit.common.http2.dialogue import REQUEST
from tests.unit.common.http2.together import (
    OPENING,
    ORDERS,
    body,
    check_together,
    frame,
    frames_of,
    head,
)

LIST_SIZE_BYTES_MAX = 4_096
PIECES_MAX = 50


def check_conversation(content: bytes) -> None:
    """Checks that events and output don't depend on how the input is split, and the connection's limits hold.

    Also checks that it makes no difference to read and answer requests together.
    """
    pieces = split(content, OPENING)
    check_together(pieces)
    check_together([OPENING, *reads_of(content)])
    assert play(pieces) == play([b"".join(pieces)])
    connection = make()
    for number, piece in enumerate(pieces):
        for event in connection.receive(piece, float(number)):
            act(connection, event)
        check_bounds(connection)
        if number % 3 == 0:
            connection.output()


def check_responses(content: bytes) -> None:
    """Like `check_conversation`, for a client that has sent requests and reads the server's responses."""
    pieces = split(content, settings([]))
    assert play(pieces, make_asking) == play([b"".join(pieces)], make_asking)
    connection = make_asking()
    for number, piece in enumerate(pieces):
        for event in connection.receive(piece, float(number)):
            if isinstance(event, Content):
                connection.consume(event.stream_id, event.credit)
        check_bounds(connection)
        if number % 3 == 0:
            connection.output()


def split(content: bytes, opening: bytes) -> list[bytes]:
    """Splits `opening + content[4:]` into pieces. The first four bytes of `content` determine their sizes."""
    choices = Choices(content)
    sizes = choices.bytes(4)
    stream = opening + choices.bytes(choices.left)
    pieces: list[bytes] = []
    start = 0
    while start < len(stream):
        size = (
            1 + sizes[len(pieces) % len(sizes)]
            if sizes and len(pieces) < PIECES_MAX
            else len(stream)
        )
        pieces.append(stream[start : start + size])
        start += size
    return pieces


def reads_of(content: bytes) -> list[bytes]:
    """Splits `content[4:]` between its frames. The first four bytes determine how many frames each piece has."""
    counts, stream = content[:4], content[4:]
    frames = [raw for _, _, raw in frames_of(stream)]
    frames.append(stream[sum(map(len, frames)) :])
    pieces: list[bytes] = []
    while frames and counts:
        count = 1 + counts[len(pieces) % len(counts)] if len(pieces) < PIECES_MAX else len(frames)
        pieces.append(b"".join(frames[:count]))
        del frames[:count]
    return pieces


def batches() -> list[bytes]:
    """Returns requests that arrive together, in the orders of known clients, twice on each connection."""
    streams = []
    for order in ORDERS:
        encoder, stream = hpack.Encoder(), b""
        for ids in (1, 3, 5), (7, 9, 11, 13):
            fields = [[*REQUEST, (b"content-length", b"6")][: 6 + (n > 3)] for n in ids]
            heads = list(map(head, ids, map(encoder.encode, fields), strict=True))
            stream += b"".join(order(heads, [body(n, b"\0\0\0\0\1x") for n in ids]))
        first_count = len(order([head(1)] * 3, [body(1)] * 3))
        streams += b"\xff" * 4 + stream, bytes((first_count - 1, 255, 0, 0)) + stream
        streams.append(b"\0\xff\0\0" + settings([(1, 0), (4, 5)]) + stream)
    return streams


def conversations() -> list[bytes]:
    encoder = hpack.Encoder()
    blocks = [encoder.encode([*REQUEST, (b"grpc-timeout", b"%dm" % number)]) for number in range(3)]
    call = frame(1, 4, 1, blocks[0]) + frame(0, 1, 1, b"\0\0\0\0\1x")
    split = frame(1, 0, 3, blocks[1][:5]) + frame(9, 0, 3) + frame(9, 4, 3, blocks[1][5:])
    padded = frame(1, 0x2C, 5, b"\2" + bytes(5) + blocks[2] + bytes(2)) + frame(0, 8, 5, b"\1ab\0")
    trailers = frame(1, 5, 5, b"\x40\1x\1y")
    control = settings([(1, 0), (4, 5), (5, 20_000)]) + frame(6, 0, 0, bytes(8)) + frame(4, 1, 0)
    wide = window_update(0, 1 << 20) + window_update(1, 1 << 20) + frame(2, 0, 1, bytes(5))
    bye = frame(3, 0, 3, bytes(4)) + frame(7, 0, 0, bytes(8))
    streams = [
        call,
        call + split + padded + trailers,
        control + call + wide,
        call + split + bye,
        wide,
        bye,
    ]
    return [sizes + stream for stream in streams for sizes in (b"\xff" * 4, b"\0\5\x10\1")]


def responses() -> list[bytes]:
    encoder = hpack.Encoder()
    first, last = [(b":status", b"200"), (b"x", b"y")], [(b"grpc-status", b"0")]
    blocks = [encoder.encode(fields) for fields in (first, last, first, last)]
    whole = frame(1, 4, 1, blocks[0]) + frame(0, 0, 1, b"answer") + frame(1, 5, 1, blocks[1])
    early = frame(1, 4, 3, blocks[2]) + frame(1, 5, 3, blocks[3]) + frame(3, 0, 3, bytes(4))
    control = settings([(3, 1), (4, 5), (5, 20_000)]) + frame(6, 0, 0, bytes(8)) + frame(4, 1, 0)
    wide = window_update(0, 1 << 20) + window_update(3, 1 << 20)
    bye = frame(7, 0, 0, (3).to_bytes(4, "big") + bytes(4)) + frame(3, 0, 1, bytes(4))
    streams = [whole, whole + early, control + whole + wide, wide + early + bye]
    return [sizes + stream for stream in streams for sizes in (b"\xff" * 4, b"\0\5\x10\1")]


def decode(decoder: Decoder, block: bytes) -> list[Field] | str:
    try:
        return decoder.decode(block)
    except ConnectionFailure:
        return "broken"
    except HeaderListTooLarge:
        return "large"


def check_blocks(content: bytes) -> None:
    """Checks that blocks decode to the same fields as with the package `hpack`, with the same dynamic table."""
    decoder, witness = Decoder(LIST_SIZE_BYTES_MAX), hpack.Decoder(LIST_SIZE_BYTES_MAX)
    for block in unpack(content):
        found = decode(decoder, block)
        try:
            expected: list[Field] | str = [
                (one[0], one[1]) for one in witness.decode(block, raw=True)
            ]
        except hpack.OversizedHeaderListError:
            return  # The package stops here, so there is nothing to compare for the rest of the block.
        except hpack.HPACKError:
            expected = "broken"
        assert found == expected
        if found == "broken":
            return
        assert decoder._entries[::-1] == list(witness.header_table.dynamic_entries)
        assert decoder.table_size_bytes <= 4_096


def blocks() -> list[bytes]:
    encoder = hpack.Encoder()
    plain = [encoder.encode([*REQUEST, (b"n", b"%d" % n)], huffman=bool(n % 2)) for n in range(4)]
    encoder.header_table_size = 100
    plain += [encoder.encode(REQUEST), encoder.encode([(b"secret", b"value", True)])]
    return [pack(plain), pack(plain[:1]), pack([b"\x20\x82", b"\x3f\xe1\x1f\xbe"])]


TARGETS = [
    Target("http2", check_conversation, lambda: conversations() + batches()),
    Target("http2-client", check_responses, responses),
    Target("hpack", check_blocks, blocks),
]
