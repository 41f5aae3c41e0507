"""Fuzz targets: headers of calls and of other requests, gRPC messages, and the first bytes of a connection."""

import gzip

import hpack

from coordinator.net.grpc.front.http1_bridge import request_head
from coordinator.net.grpc.front.new_connection import HTTP1_METHODS, ClientProtocol, detect_protocol
from coordinator.net.grpc.front.request_headers import RequestHeaders, routes_of
from coordinator_common.http2.errors import Malformed
from coordinator_common.http2.frames import PREFACE
from coordinator_common.http2.headers import FieldChecker
from coordinator_common.http2.messages import InvalidMessages, MessageReader
from tests.fuzz.target import Target, pack, unpack
from tests.unit.net.grpc.echoing import Echoing
from tests.unit.net.grpc.front.raw_client import call_fields, framed

SIZE_MAX = 10_000
GZIP = 31

_ROUTES = routes_of([Echoing().service()])
_PATH = "/test.Service/Echo"


def check_head(content: bytes) -> None:
    """Checks that parsing headers results in a route or in a complete error response."""
    parts = unpack(content)
    fields = list(zip(parts[::2], parts[1::2], strict=False))
    # Drop names that are not ASCII, because the HTTP/2 layer refuses them earlier (see `check_request`).
    fields = [(name, value) for name, value in fields if name.isascii()]
    head = RequestHeaders(fields, _ROUTES)
    if head.refusal is None:
        assert head.route is not None and (head.timeout_s is None or head.timeout_s >= 0)
    else:
        assert 1 <= head.refusal.status <= 16
        decoded = hpack.Decoder().decode(head.refusal.block)
        replied = {str(name): str(value) for name, value in decoded}
        assert replied["grpc-status"] == str(head.refusal.status)
        assert replied["grpc-message"].isascii()
    assert not any(name.endswith("-bin") or name[:1] == ":" for name in head.metadata)


def check_request(content: bytes) -> None:
    """Checks that headers that HTTP/2 allows are translated to exactly one HTTP/1 request."""
    parts = unpack(content)
    try:
        block = FieldChecker().make_request(list(zip(parts[::2], parts[1::2], strict=False)))
    except Malformed:
        return
    head = request_head(block.fields, block.content_length, ended=False)
    if head is None:
        return
    named = dict(block.fields)
    first, *lines = head.split(b"\r\n")
    assert first.split(b" ") == [named[b":method"], named[b":path"], b"HTTP/1.1"]
    assert lines[-2:] == [b"", b""] and all(lines[:-2])
    assert not any(end in line for end in (b"\r", b"\n", b"\0") for line in lines)
    names = [line.partition(b":")[0] for line in lines[:-2]]
    assert names.count(b"content-length") + names.count(b"transfer-encoding") == 1
    assert names.count(b"host") == names.count(b"connection") == 1


def check_messages(content: bytes) -> None:
    """Checks that splitting the input changes neither messages nor errors, and that no message exceeds the limit."""
    pieces = unpack(content)
    whole = _taken([b"".join(pieces)])
    assert _taken(pieces) == whole
    assert all(len(message) <= SIZE_MAX for message in whole[0])


def _taken(pieces: list[bytes]) -> tuple[list[bytes], str]:
    messages: list[bytes] = []
    assembly = MessageReader(SIZE_MAX, GZIP)
    for piece in pieces:
        try:
            assembly.feed(piece, messages.append)
        except InvalidMessages as broken:
            return messages, broken.message
        assert assembly.unfinished <= SIZE_MAX + 5
    return messages, ""


def check_opening(content: bytes) -> None:
    """Checks that the protocol is detected early, and that the result does not change as more bytes arrive."""
    kinds = [detect_protocol(content[:size]) for size in range(min(len(content), 40) + 1)]
    known = [kind for kind in kinds if kind is not ClientProtocol.UNKNOWN]
    assert len(set(known)) <= 1
    assert kinds == [ClientProtocol.UNKNOWN] * (len(kinds) - len(known)) + known
    assert known or len(content) < len(PREFACE)


def _requests() -> list[bytes]:
    heads = [
        [":method", "GET", ":scheme", "https", ":path", "/a?b", ":authority", "a:1", "cookie", "a"],
        [":method", "POST", ":scheme", "http", ":path", "/", "host", "a", "content-length", "7"],
        [":method", "GET", ":scheme", "x", ":path", "/ HTTP/1.1", "te", "trailers", "x", "y: z"],
    ]
    return [pack([part.encode() for part in head]) for head in heads]


def _heads() -> list[bytes]:
    extras = [
        [],
        [("grpc-timeout", "10S"), ("grpc-encoding", "gzip"), ("user-agent", "x")],
        [("blob-bin", "AAEC,AAE="), ("note", "ä")],
    ]
    return [
        pack([part.encode() for field in call_fields(_PATH, extra) for part in field])
        for extra in extras
    ]


TARGETS = [
    Target("grpc-head", check_head, _heads),
    Target("http-head", check_request, _requests),
    Target(
        "grpc-messages",
        check_messages,
        lambda: [
            pack([framed(b"abc") + framed(b"")[:3], framed(b"")[3:] + framed(b"x" * 300)]),
            pack([framed(gzip.compress(b"y" * 9_000, mtime=0), 1)]),
            pack([framed(gzip.compress(b"y" * 20_000, mtime=0), 1)]),
        ],
    ),
    Target("grpc-opening", check_opening, lambda: [PREFACE, *HTTP1_METHODS, b"GET / HTTP/1.1\r\n"]),
]
