"""Fuzz target: requests of Redis clients."""

from coordinator.gateways.redis.requests import ProtocolError, RequestReader
from tests.fuzz.target import Choices, Target
from tests.fuzz.wire import split

STRING_SIZE_BYTES_MAX = 200


def check_requests(content: bytes) -> None:
    """Checks that parsing doesn't depend on how the input is split, and that little invalid input is buffered."""
    choices = Choices(content)
    trusted = bool(choices.byte() % 2)
    pieces = split(choices.bytes(choices.left), b"")
    assert read(pieces, trusted) == read([b"".join(pieces)], trusted)


def read(pieces: list[bytes], trusted: bool) -> tuple[list[object], str]:
    reader = RequestReader(STRING_SIZE_BYTES_MAX)
    reader.trusted = trusted
    found: list[object] = []
    for piece in pieces:
        reader.feed(piece)
        try:
            while (request := reader.next()) is not None:
                found.append((list(request), request.oversized))
        except ProtocolError as error:
            return found, str(error)
    return found, ""


def seeds() -> list[bytes]:
    array = b"*3\r\n$7\r\nPUBLISH\r\n$1\r\na\r\n$2\r\nhi\r\n"
    lines = b"PING\r\nsubscribe \"a\\x41\\n\" 'b\\'c'\r\n\r\n"
    large = b"*2\r\n$4\r\nECHO\r\n$300\r\n" + b"x" * 300 + b"\r\nPING\n"
    streams = [array, lines, array + lines + array, large + array, b"*0\r\n*-1\r\n" + array]
    return [
        head + stream for stream in streams for head in (b"\1\xff\xff\xff\xff", b"\0\0\3\x10\1")
    ]


TARGETS = [Target("redis", check_requests, seeds)]
