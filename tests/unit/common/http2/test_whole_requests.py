"""The search for the complete requests with which input begins."""

import pytest

from coordinator_common.http2.frames import (
    DATA,
    HEADERS,
    PING,
    STREAM_ID_MAX,
    WINDOW_UPDATE,
    ping,
    rst_stream,
    settings,
    window_update,
)
from coordinator_common.http2.whole_requests import FRAME_SIZE_BYTES_MAX, find, may_hold
from tests.unit.common.http2.together import BLOCK, ORDERS, body, frame, frames_of, head

FIRST = head(5) + body(5)
OBSTACLES = {
    "headers that end their stream": frame(HEADERS, 0x05, 9, BLOCK),
    "incomplete headers": frame(HEADERS, 0x00, 9, BLOCK),
    "padded headers": frame(HEADERS, 0x0C, 9, b"\0" + BLOCK) + body(7) + body(9),
    "headers with a priority": frame(HEADERS, 0x24, 9, bytes(5) + BLOCK) + body(7) + body(9),
    "a skipped stream": head(11) + body(7) + body(11),
    "a part of a body": frame(DATA, 0x00, 7, b"part"),
    "a padded body": frame(DATA, 0x09, 7, b"\0body"),
    "a large body": body(7, bytes(FRAME_SIZE_BYTES_MAX + 1)),
    "bodies in another order": head(9) + body(9),
    "the body of an older stream": body(1),
    "a reset": rst_stream(7, 8),
    "settings": settings([]),
    "a window update on an idle stream": window_update(9, 1),
    "a window update on an even stream": window_update(2, 1),
    "a window update of 0": window_update(7, 0),
    "a window update of only the reserved bit": window_update(7, 1 << 31),
    "a window update of a wrong size": frame(WINDOW_UPDATE, 0, 0, b"\1"),
    "a ping of a wrong size": frame(PING, 0, 0, b"ping"),
    "a ping on a stream": frame(PING, 0, 7, bytes(8)),
}


@pytest.mark.parametrize("order", ORDERS)
def test_the_orders_of_known_clients_are_found(order) -> None:
    blocks, bodies = [b"a", b"b", b"c"], [b"1", b"", bytes(FRAME_SIZE_BYTES_MAX)]
    ids = (5, 7, 9)
    data = b"".join(
        order(list(map(head, ids, blocks, strict=True)), list(map(body, ids, bodies, strict=True)))
    )
    controls = b"".join(raw for kind, _, raw in frames_of(data) if kind in (PING, WINDOW_UPDATE))
    assert may_hold(data, 3)
    assert find(data + b"rest", 5, 100) == (blocks, bodies, controls + b"rest")


def test_a_single_request_is_not_worth_a_search() -> None:
    assert not may_hold(FIRST, 3)


@pytest.mark.parametrize("name", OBSTACLES)
def test_the_search_ends_before_a_request_that_is_not_plain(name: str) -> None:
    rest = ping(bytes(8)) + head(7) + OBSTACLES[name] + body(7)
    assert find(FIRST + rest, 5, 100) == ([BLOCK], [b"body"], rest)


def test_a_request_that_is_cut_anywhere_is_left() -> None:
    second = head(7) + body(7)
    for size in range(len(second)):
        assert find(FIRST + second[:size], 5, 100) == ([BLOCK], [b"body"], second[:size])


def test_a_body_before_its_headers_is_left() -> None:
    data = body(5) + head(5)
    assert find(data, 5, 100) == ([], [], data)


@pytest.mark.parametrize("count", [-1, 0, 1, 2])
def test_no_more_requests_are_found_than_are_allowed(count: int) -> None:
    blocks, _, _ = find(b"".join(head(n) + body(n) for n in (1, 3, 5)), 1, count)
    assert len(blocks) == max(count, 0)


def test_stream_ids_end_before_the_reserved_bit() -> None:
    last, beyond = (head(n) + body(n) for n in (STREAM_ID_MAX, STREAM_ID_MAX + 2))
    assert find(last + beyond, STREAM_ID_MAX, 100) == ([BLOCK], [b"body"], beyond)
