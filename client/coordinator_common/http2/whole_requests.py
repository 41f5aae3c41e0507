"""Finds the small, complete requests with which a client's input begins, so that a server can read them together."""

from coordinator_common.http2.frames import (
    DATA,
    END_HEADERS,
    END_STREAM,
    FRAME_HEADER,
    FRAME_HEADER_SIZE_BYTES,
    HEADERS,
    PING,
    STREAM_ID_MAX,
    WINDOW_UPDATE,
)

FRAME_SIZE_BYTES_MAX = 4_096
"""The search ends at a larger frame."""
_TYPE_AND_FLAGS = bytes((HEADERS, END_HEADERS))
_PING_WORD, _WINDOW_UPDATE_WORD = 8 << 8 | PING, 4 << 8 | WINDOW_UPDATE
"""The length and the type with which these frames begin, if they are well-formed."""
_NO_INCREMENT = (b"\0\0\0\0", b"\x80\0\0\0")
_pack_frame_header, _unpack_frame_header = FRAME_HEADER.pack, FRAME_HEADER.unpack_from

type Found = tuple[list[bytes], list[bytes], bytes]
"""The header blocks and the bodies of requests, and all other bytes."""


def find_sole(data: bytes, stream_id: int) -> Found | None:
    """Returns what `find` would, but quicker, if `data` is one request and nothing else; otherwise None."""
    if not FRAME_HEADER_SIZE_BYTES < len(data) <= FRAME_SIZE_BYTES_MAX or data[3] != HEADERS:
        return None
    word, flags, own_id = _unpack_frame_header(data)
    end = FRAME_HEADER_SIZE_BYTES + (word >> 8)
    start = end + FRAME_HEADER_SIZE_BYTES
    body = data[start:]
    if (
        flags == END_HEADERS
        and own_id == stream_id <= STREAM_ID_MAX
        and data[end:start] == _pack_frame_header(len(body) << 8 | DATA, END_STREAM, stream_id)
    ):
        return [data[FRAME_HEADER_SIZE_BYTES:end]], [body], b""
    return None


def may_hold(data: bytes, count: int) -> bool:
    """Returns False if `data` is not worth a search for `count` requests. This test costs a single request little."""
    return data.count(_TYPE_AND_FLAGS, 0, count * FRAME_SIZE_BYTES_MAX) >= count


def find(data: bytes, first_id: int, count_max: int) -> Found:
    """Returns the header blocks and the bodies of the requests with which `data` begins, and all other bytes.

    Each request is a HEADERS frame and a DATA frame, without padding or priority. The streams are consecutive from
    `first_id` on, and their bodies come in that order, before or after the headers of later streams. PING and
    WINDOW_UPDATE frames may stand between them, and are moved to the start of the other bytes. The search ends at a
    malformed one, because no request may be served that follows the error.
    """
    blocks: list[bytes] = []
    bodies: list[bytes] = []
    controls: list[bytes] = []
    block_id = body_id = first_id
    id_max = min(first_id + 2 * (count_max - 1), STREAM_ID_MAX)
    position, size = 0, len(data)
    found = 0, 0, first_id
    while (start := position + FRAME_HEADER_SIZE_BYTES) <= size:
        word, flags, stream_id = _unpack_frame_header(data, position)
        length, kind = word >> 8, word & 0xFF
        if (end := start + length) > size or length > FRAME_SIZE_BYTES_MAX:
            break
        if kind == HEADERS and flags == END_HEADERS and stream_id == block_id <= id_max:
            blocks.append(data[start:end])
            block_id += 2
        elif kind == DATA and flags == END_STREAM and stream_id == body_id < block_id:
            bodies.append(data[start:end])
            body_id += 2
            if body_id == block_id:
                found = end, len(controls), body_id
        elif (word == _PING_WORD and not stream_id) or (
            word == _WINDOW_UPDATE_WORD
            and (not stream_id or (stream_id & 1 and stream_id < block_id))
            and data[start:end] not in _NO_INCREMENT
        ):
            controls.append(data[position:end])
        else:
            break
        position = end
    position, control_count, next_id = found
    count = (next_id - first_id) // 2
    return blocks[:count], bodies[:count], b"".join((*controls[:control_count], data[position:]))
