"""The logic that both ends of an HTTP/2 connection share, without I/O: frames, windows and settings.

`server` and `client` add how streams begin and end. Section numbers refer to RFC 9113, unless another RFC is named.
"""

from abc import abstractmethod
from collections import OrderedDict, deque
from collections.abc import Callable

import msgspec

from coordinator_common.http2.errors import (
    ConnectionFailure,
    ErrorCode,
    HeaderListTooLarge,
    Malformed,
)
from coordinator_common.http2.events import (
    ConnectionEnded,
    Content,
    Event,
    GoAway,
    PingAck,
    Reset,
    Trailers,
)
from coordinator_common.http2.flow_control import LARGE_BYTES, RECEIPT_S, ReceiveWindow
from coordinator_common.http2.frames import (
    ACK,
    CONTINUATION,
    DATA,
    ENABLE_PUSH,
    END_HEADERS,
    END_STREAM,
    FRAME_HEADER,
    FRAME_HEADER_SIZE_BYTES,
    FRAME_SIZE_BYTES_DEFAULT,
    FRAME_SIZE_BYTES_MAX,
    GOAWAY,
    HAS_PRIORITY,
    HEADER_TABLE_SIZE,
    HEADER_TABLE_SIZE_BYTES_DEFAULT,
    HEADERS,
    INITIAL_WINDOW_SIZE,
    MAX_FRAME_SIZE,
    MAX_HEADER_LIST_SIZE,
    PADDED,
    PING,
    PRIORITY,
    PRIORITY_UPDATE,
    PUSH_PROMISE,
    RST_STREAM,
    SETTING,
    SETTINGS,
    SETTINGS_ACK,
    STREAM_ID_MAX,
    WINDOW_DEFAULT,
    WINDOW_MAX,
    WINDOW_UPDATE,
    goaway,
    header_frames,
    ping,
    rst_stream,
    settings,
    window_update,
)
from coordinator_common.http2.header_compression import TABLE_SIZE_ZERO
from coordinator_common.http2.headers import BlockReader
from coordinator_common.http2.limits import Counters, FloodLimits, Http2Limits
from coordinator_common.slotted import Slotted

JOINED_SIZE_BYTES_MAX = 4_096
"""Payloads up to this size are copied into one buffer with their frame headers. Larger ones are not copied."""
OUTPUT_PIECES_MAX = 4_096
"""While the output holds more than this many buffers, queued content is held back even if its window opens."""
SENT_FRAME_SIZE_BYTES_MAX = 65_536
"""The maximum size of a DATA frame that we send, even if the peer accepts more, so that streams take turns."""

_pack_frame_header = FRAME_HEADER.pack
_unpack_frame_header = FRAME_HEADER.unpack_from
# Types of pieces in `Stream.queue`. The values 0 and 1 are also used as a DATA frame's flags (1 is END_STREAM).
DATA_PIECE = 0
LAST_DATA_PIECE = 1
TRAILERS_PIECE = 2


class Stream(msgspec.Struct, gc=False):
    """A stream that is open in at least one direction (section 5.1); it is deleted when it closes."""

    stream_id: int
    receive_window: int
    """Bytes that the peer may still send."""
    content_left: int = -1
    """Bytes of announced content (`content-length`) that were not received yet; negative if none was announced."""
    received_end: bool = False
    sent_end: bool = False
    """Whether our last frame on the stream (END_STREAM) has been sent or is waiting in `queue`."""
    headers_received: bool = True
    """Whether the peer has sent its headers. It is false while a client waits for the headers of the response."""
    unread: int = 0
    """Bytes that were received and not consumed yet."""
    returnable: int = 0
    """Bytes that were consumed, but not yet credited back to the peer with a WINDOW_UPDATE."""
    send_window_delta: int = 0
    """The stream's send window, as an offset from the initial window size in the peer's SETTINGS.

    Because only the offset is stored, no stream has to be updated when the peer changes that size.
    """
    queue: deque[tuple[bytes, int]] | None = None
    """The content and trailers that wait for the flow-control window to open, in order, each with its piece type."""
    queue_offset: int = 0
    """How many bytes of the first piece in `queue` were sent."""
    unsent: int = 0
    """Bytes of content in `queue`."""


class ClosedStreams:
    """The ids of streams that we closed. A peer that does not know that yet may still send on them (section 5.1)."""

    __slots__ = ("_ids", "_size_max")

    def __init__(self, size_max: int) -> None:
        self._ids: OrderedDict[int, None] = OrderedDict()
        self._size_max = size_max

    def __contains__(self, stream_id: int) -> bool:
        return stream_id in self._ids

    def __len__(self) -> int:
        return len(self._ids)

    def add(self, stream_id: int) -> None:
        """Adds a stream, and forgets the oldest closed stream if there are too many."""
        self._ids[stream_id] = None
        if len(self._ids) > self._size_max:
            self._ids.popitem(last=False)

    def discard(self, stream_id: int) -> None:
        """Forgets a closed stream, once the peer is known to send no more frames on it."""
        self._ids.pop(stream_id, None)


class Connection(metaclass=Slotted):
    """One end of one connection; use `ServerConnection` or `ClientConnection`.

    Call `begin`, pass received bytes to `receive`, handle the events, and write the result of `output` whenever
    something was received or sent. While the transport accepts no more data, don't call `output`, and leave the output
    in this object, which limits its size. A peer that keeps sending control frames without reading the responses is
    then disconnected.
    """

    preface_received: bool
    """Whether the client's preface was received; until then a server writes nothing. Always true for a client."""
    unsent_total: int
    """The number of body bytes, over all streams, that flow control does not allow us to send yet."""
    confirmed_bytes: int
    """How far the peer has enlarged the connection's window for sending, in total."""

    def __init__(self, limits: Http2Limits, counters: Counters) -> None:
        self._limits = limits
        self._counters = counters
        self._floods = FloodLimits(limits, counters)
        self._block_reader = BlockReader(limits)
        self._now = 0.0

        # Input.
        self.preface_received = True
        self._ended = False
        self._buffer = bytearray()  # The beginning of an incomplete frame.
        self._needed_size_bytes = 0  # The size that `_buffer` must reach before it is parsed again.
        # The type that the next frame must have, or None if no particular type is required.
        self._required_type: int | None = SETTINGS
        # An incomplete header block: its stream, flags and fragments.
        self._block_stream_id = 0
        self._block_flags = 0
        self._block_pieces: list[bytes] = []
        self._block_size = 0

        # Streams.
        self._streams: dict[int, Stream] = {}
        self._closed_streams = ClosedStreams(limits.closed_streams_max)

        # Flow control of what the peer sends.
        self._receive_window = ReceiveWindow(
            max(limits.connection_window_bytes, WINDOW_DEFAULT), limits.unread_bytes_max
        )
        self._initial_receive_window = max(limits.stream_window_bytes, WINDOW_DEFAULT)
        self._receipt_at = (
            RECEIPT_S  # The earliest time of the next WINDOW_UPDATE that only shows progress.
        )
        # Until the peer acknowledges our SETTINGS, it may rely on the defaults.
        self._settings_unacknowledged = True
        if limits.header_table_size_bytes > HEADER_TABLE_SIZE_BYTES_DEFAULT:
            self._block_reader.allow(limits.header_table_size_bytes)

        # Output.
        self._out: list[bytes] = []
        self._control_bytes = 0  # Size of the responses to control frames in `_out`.
        # Whether we still have to tell the peer that we use no HPACK dynamic table, and whether we have told it.
        self._table_update_due = False
        self._table_update_sent = False

        # Flow control of what we send.
        self._send_window = WINDOW_DEFAULT
        self.confirmed_bytes = 0
        self._initial_send_window = WINDOW_DEFAULT
        self._sent_frame_size_max = FRAME_SIZE_BYTES_DEFAULT
        self._send_window_delta_max = 0  # An upper bound on the `send_window_delta` of all streams.
        # The streams that have content to send, and wait only for the connection's window. They take turns, one frame
        # each.
        self._ready: OrderedDict[int, Stream] = OrderedDict()
        self.unsent_total = 0

    # --- the connection -------------------------------------------------------------------------------

    @property
    def settings_received(self) -> bool:
        """Whether the peer has sent its preface, if it is a client, and its first SETTINGS (section 3.4)."""
        return self.preface_received and self._required_type != SETTINGS

    @property
    def ended(self) -> bool:
        """Whether the connection has ended because the peer violated the protocol or exceeded a limit."""
        return self._ended

    @property
    def within_frame(self) -> bool:
        """Whether the bytes received so far end in the middle of a frame."""
        return self._needed_size_bytes > 0

    @property
    def streams_open(self) -> int:
        """How many streams are open in at least one direction."""
        return len(self._streams)

    def _begin(self, values: list[tuple[int, int]]) -> None:
        """Queues our SETTINGS, which consist of `values` and the settings that both client and server send."""
        limits = self._limits
        values += (
            (INITIAL_WINDOW_SIZE, limits.stream_window_bytes),
            (MAX_HEADER_LIST_SIZE, limits.header_list_size_bytes_max),
        )
        if limits.header_table_size_bytes != HEADER_TABLE_SIZE_BYTES_DEFAULT:
            values.append((HEADER_TABLE_SIZE, limits.header_table_size_bytes))
        if limits.frame_size_bytes_max != FRAME_SIZE_BYTES_DEFAULT:
            values.append((MAX_FRAME_SIZE, limits.frame_size_bytes_max))
        self._out.append(settings(values))
        if limits.connection_window_bytes > WINDOW_DEFAULT:
            increment = limits.connection_window_bytes - WINDOW_DEFAULT
            self._out.append(window_update(0, increment))

    @abstractmethod
    def begin(self) -> None:
        """Queues the first bytes that this end of the connection sends."""

    def receive(self, data: bytes, now: float) -> list[Event]:
        """Parses received bytes, and returns the resulting events. Never raises.

        `now` is the monotonic time of their arrival, in seconds.
        """
        events: list[Event] = []
        if self._ended:
            return events
        self._now = now
        try:
            if self._needed_size_bytes:
                held = self._buffer
                if len(held) + len(data) < self._needed_size_bytes:
                    held += data
                    return events
                data = b"".join((held, data))
                held.clear()
                self._needed_size_bytes = 0
            position = 0 if self.preface_received else self._read_preface(data)
            if self.preface_received:
                self._read_frames(data, position, events)
        except ConnectionFailure as failure:
            self._fail(failure, events)
        return events

    @property
    def has_output(self) -> bool:
        """Whether anything waits to be written, now or when a window opens."""
        return bool(self._out or self._ready or self.unsent_total)

    def output(self) -> list[bytes]:
        """Returns and removes the bytes to write now, in order."""
        if not self.preface_received:
            return []
        if self._ready:
            self._send_waiting(held_back=False)
        out = self._out
        self._out = []
        self._control_bytes = 0
        return out

    def ping(self, payload: bytes) -> None:
        """Sends a PING with a `payload` of 8 bytes, which the `PingAck` event will carry."""
        if not self._ended:
            self._out.append(ping(payload))

    # --- sending --------------------------------------------------------------------------------------

    def send_headers(self, stream_id: int, block: bytes, end: bool = False) -> bool:
        """Sends a header block from `encode_block`; returns False if the stream is closed."""
        stream = self._streams.get(stream_id)
        if stream is None or stream.sent_end:
            return False
        if end:
            return self.send_trailers(stream_id, block)
        self._write_block(stream_id, block, end=False)
        return True

    def send_data(self, stream_id: int, payload: bytes, end: bool = False) -> bool:
        """Sends content, or queues it until a window opens; returns False if the stream is closed."""
        stream = self._streams.get(stream_id)
        if stream is None or stream.sent_end:
            return False
        size = len(payload)
        if (
            0 < size <= self._sent_frame_size_max
            and size <= self._send_window
            and size <= self._initial_send_window + stream.send_window_delta
            and not stream.queue
        ):
            self._send_window -= size
            stream.send_window_delta -= size
            self._out += (_pack_frame_header(size << 8, end, stream_id), payload)
            if end:
                self._end_sending(stream)
            return True
        if size or end:
            self._enqueue(stream, payload, LAST_DATA_PIECE if end else DATA_PIECE)
        return True

    def send_trailers(self, stream_id: int, block: bytes) -> bool:
        """Ends our side of a stream with a header block, after all content. Returns False if the stream is closed."""
        stream = self._streams.get(stream_id)
        if stream is None or stream.sent_end:
            return False
        if stream.queue:
            stream.sent_end = True
            stream.queue.append((block, TRAILERS_PIECE))
            return True
        self._write_block(stream_id, block, end=True)
        self._end_sending(stream)
        return True

    def reset(self, stream_id: int, code: int) -> bool:
        """Ends a stream in both directions and drops its unsent content; returns False if it is closed."""
        stream = self._streams.get(stream_id)
        if stream is None:
            return False
        self._reset_stream(stream, code)
        return True

    def unsent(self, stream_id: int) -> int:
        """Returns how many bytes are queued on a stream until flow control allows sending them."""
        stream = self._streams.get(stream_id)
        return 0 if stream is None else stream.unsent

    def consume(self, stream_id: int, credit: int) -> None:
        """Reports that received content was processed, so that flow control lets the peer send more.

        `credit` comes from the `Content` event. Closed streams don't need this call.
        """
        stream = self._streams.get(stream_id)
        if stream is None:
            return
        credit = min(credit, stream.unread)
        stream.unread -= credit
        self._return_to_window(credit)
        if not stream.received_end:
            stream.returnable += credit
            if stream.returnable >= stream.receive_window and stream.returnable > 0:
                self._out.append(window_update(stream_id, stream.returnable))
                stream.receive_window += stream.returnable
                stream.returnable = 0

    # --- reading frames -------------------------------------------------------------------------------

    def _read_frames(self, data: bytes, position: int, events: list[Event]) -> None:
        size = len(data)
        receivers = RECEIVERS
        size_max = self._limits.frame_size_bytes_max
        while True:
            start = position + FRAME_HEADER_SIZE_BYTES
            if start > size:
                self._needed_size_bytes = FRAME_HEADER_SIZE_BYTES
                break
            word, flags, stream_id = _unpack_frame_header(data, position)
            end = start + (word >> 8)
            if end > size or end - start > size_max:
                if end - start > size_max:
                    raise ConnectionFailure(ErrorCode.FRAME_SIZE_ERROR, "frame too large")
                self._needed_size_bytes = end - position
                break
            kind = word & 0xFF
            if self._required_type is not None and kind != self._required_type:
                raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, self._describe_wrong_type())
            position = end
            receivers[kind](self, flags, stream_id & STREAM_ID_MAX, data[start:end], events)
        if position < size:
            self._buffer += data[position:]
        elif position == size:
            self._needed_size_bytes = 0

    def _describe_wrong_type(self) -> str:
        return (
            "frame inside a header block" if self._required_type == CONTINUATION else "no SETTINGS"
        )

    def _read_preface(self, data: bytes) -> int:
        """Checks the client's preface. Returns its size, or 0 while it is incomplete. Only servers override this."""
        return 0

    def _fail(self, failure: ConnectionFailure, events: list[Event]) -> None:
        """Ends the connection: queues a GOAWAY, deletes all streams and reports `ConnectionEnded`."""
        self._ended = True
        self._required_type = None
        if self.preface_received:
            self._buffer.clear()
            self._counters.count_failure(failure.code)
        self._out.append(
            goaway(self._stop_accepting_streams(), failure.code, failure.reason.encode())
        )
        self._streams.clear()
        self._ready.clear()
        self.unsent_total = 0
        events.append(ConnectionEnded(failure.code, failure.reason))

    # --- HEADERS and CONTINUATION (sections 6.2 and 6.10) ---------------------------------------------

    @abstractmethod
    def _receive_block(self, flags: int, stream_id: int, raw: bytes, events: list[Event]) -> None:
        """Handles a complete header block. `flags` are the flags of its HEADERS frame."""

    def _receive_headers(
        self, flags: int, stream_id: int, payload: bytes, events: list[Event]
    ) -> None:
        if flags & (PADDED | HAS_PRIORITY):
            if flags & PADDED:
                payload = self._strip_padding(payload)
            if flags & HAS_PRIORITY:
                if len(payload) < 5:
                    raise ConnectionFailure(ErrorCode.FRAME_SIZE_ERROR, "HEADERS too short")
                payload = payload[5:]
        if not stream_id & 1:
            raise ConnectionFailure(
                ErrorCode.PROTOCOL_ERROR, "HEADERS on a stream that clients can't open"
            )
        if flags & END_HEADERS:
            self._receive_block(flags, stream_id, payload, events)
            return
        self._block_stream_id = stream_id
        self._block_flags = flags
        self._block_pieces = [payload]
        self._block_size = len(payload)
        self._required_type = CONTINUATION
        self._check_block_size()

    def _receive_continuation(
        self, flags: int, stream_id: int, payload: bytes, events: list[Event]
    ) -> None:
        if self._required_type != CONTINUATION:
            raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "CONTINUATION without HEADERS")
        if stream_id != self._block_stream_id:
            raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "CONTINUATION on another stream")
        self._block_pieces.append(payload)
        self._block_size += len(payload)
        self._check_block_size()
        if not payload and not flags & END_HEADERS:
            self._floods.empty_frames.spend(self._now)
        if flags & END_HEADERS:
            block = b"".join(self._block_pieces)
            self._block_pieces = []
            self._required_type = None
            self._receive_block(self._block_flags, stream_id, block, events)

    def _check_block_size(self) -> None:
        limits = self._limits
        if (
            self._block_size > limits.header_block_size_bytes_max
            or len(self._block_pieces) > limits.continuation_frames_max + 1
        ):
            self._counters.count("continuation_flood")
            raise ConnectionFailure(ErrorCode.ENHANCE_YOUR_CALM, "header block too large")

    def _receive_trailers(
        self, stream: Stream, flags: int, raw: bytes, events: list[Event]
    ) -> None:
        """Handles a header block after the content of an open stream."""
        try:
            block = self._block_reader.read_trailers(raw)
            if not flags & END_STREAM or stream.content_left > 0:
                raise Malformed
        except HeaderListTooLarge:
            self._fail_too_large(stream, events)
            return
        except Malformed:
            self._fail_malformed(stream, events)
            return
        self._end_receiving(stream)
        events.append(Trailers(stream.stream_id, block))

    # --- DATA (section 6.1) ---------------------------------------------------------------------------

    def _receive_data(
        self, flags: int, stream_id: int, payload: bytes, events: list[Event]
    ) -> None:
        size = len(payload)
        window = self._receive_window
        window.receive(size)
        if window.returnable and (
            window.returnable >= window.available
            or (size >= LARGE_BYTES and self._now >= self._receipt_at)
        ):
            self._receipt_at = self._now + RECEIPT_S
            self._out.append(window_update(0, window.take_increment()))
        stream = self._streams.get(stream_id)
        if stream is None:
            self._return_to_window(size)
            self._receive_data_on_closed(stream_id, size)
            return
        stream.unread += size
        if stream.received_end:
            self._fail_stream(stream, ErrorCode.STREAM_CLOSED, events)
            return
        if not stream.headers_received:
            self._fail_malformed(stream, events)
            return
        stream.receive_window -= size
        if stream.receive_window < 0:
            self._counters.count("flow_control_errors")
            self._fail_stream(stream, ErrorCode.FLOW_CONTROL_ERROR, events)
            return
        if flags & PADDED:
            payload = self._strip_padding(payload)
        ended = bool(flags & END_STREAM)
        if stream.content_left >= 0:
            stream.content_left -= len(payload)
            if stream.content_left < 0 or (ended and stream.content_left):
                self._fail_malformed(stream, events)
                return
        if ended:
            self._end_receiving(stream)
        elif not payload:
            self._floods.empty_frames.spend(self._now)
            self.consume(stream_id, size)
            return
        events.append(Content(stream_id, payload, ended, size))

    def _receive_data_on_closed(self, stream_id: int, size: int) -> None:
        self._require_not_idle(stream_id)
        self._counters.count("frames_on_closed_streams")
        if not size:
            self._floods.empty_frames.spend(self._now)
        if stream_id not in self._closed_streams:
            self._send_reset(stream_id, ErrorCode.STREAM_CLOSED)

    def _strip_padding(self, payload: bytes) -> bytes:
        if not payload:
            raise ConnectionFailure(ErrorCode.FRAME_SIZE_ERROR, "padded frame without a length")
        padding = payload[0]
        if padding >= len(payload):
            raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "more padding than frame")
        return payload[1 : len(payload) - padding]

    # --- RST_STREAM, PRIORITY and PUSH_PROMISE (sections 6.3, 6.4 and 6.6) ----------------------------

    def _receive_rst_stream(
        self, flags: int, stream_id: int, payload: bytes, events: list[Event]
    ) -> None:
        if len(payload) != 4:
            raise ConnectionFailure(ErrorCode.FRAME_SIZE_ERROR, "RST_STREAM of a wrong size")
        self._require_not_idle(stream_id)
        stream = self._streams.get(stream_id)
        if stream is None and stream_id in self._closed_streams:
            # The peer is answering our reset, or both ends reset the stream at once. This can happen only once for each
            # stream, so it doesn't count against the rate limit.
            self._closed_streams.discard(stream_id)
            return
        self._counters.count("streams_reset_by_client")
        self._floods.resets.spend(self._now)
        if stream is not None:
            self._close_stream(stream)
            events.append(Reset(stream_id, int.from_bytes(payload, "big")))

    def _receive_priority(
        self, flags: int, stream_id: int, payload: bytes, events: list[Event]
    ) -> None:
        self._floods.priorities.spend(self._now)
        if not stream_id:
            raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "PRIORITY on stream 0")
        if len(payload) != 5:
            stream = self._streams.get(stream_id)
            if stream is None:
                raise ConnectionFailure(ErrorCode.FRAME_SIZE_ERROR, "PRIORITY of a wrong size")
            self._fail_stream(stream, ErrorCode.FRAME_SIZE_ERROR, events)

    def _receive_priority_update(
        self, flags: int, stream_id: int, payload: bytes, events: list[Event]
    ) -> None:
        """Ignores PRIORITY_UPDATE frames (RFC 9218), which some clients send with each request."""
        self._floods.priorities.spend(self._now)

    def _receive_push_promise(
        self, flags: int, stream_id: int, payload: bytes, events: list[Event]
    ) -> None:
        # Clients can't push, and our clients don't allow their servers to.
        raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "PUSH_PROMISE is not allowed")

    # --- SETTINGS (section 6.5) -----------------------------------------------------------------------

    def _receive_settings(
        self, flags: int, stream_id: int, payload: bytes, events: list[Event]
    ) -> None:
        self._floods.settings.spend(self._now)
        if stream_id:
            raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "SETTINGS on a stream")
        if flags & ACK:
            if payload:
                raise ConnectionFailure(ErrorCode.FRAME_SIZE_ERROR, "SETTINGS with ACK and content")
            if self._required_type == SETTINGS:
                raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "no SETTINGS")
            self._apply_acknowledged_settings()
            return
        if len(payload) % SETTING.size:
            raise ConnectionFailure(ErrorCode.FRAME_SIZE_ERROR, "SETTINGS of a wrong size")
        self._required_type = None
        initial = self._initial_send_window
        for name, value in SETTING.iter_unpack(payload):
            if name == INITIAL_WINDOW_SIZE:
                if value > WINDOW_MAX:
                    raise ConnectionFailure(ErrorCode.FLOW_CONTROL_ERROR, "bad INITIAL_WINDOW_SIZE")
                initial = value  # Apply only the last value, as each change affects all streams.
            else:
                self._apply_setting(name, value)
        if initial != self._initial_send_window:
            self._change_initial_window(initial)
        self._send_control(SETTINGS_ACK)
        self._send_waiting()

    def _apply_setting(self, name: int, value: int) -> None:
        if name == HEADER_TABLE_SIZE:
            if value < HEADER_TABLE_SIZE_BYTES_DEFAULT:
                self._table_update_due = not self._table_update_sent
        elif name == ENABLE_PUSH:
            if value > 1:
                raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "bad ENABLE_PUSH")
        elif name == MAX_FRAME_SIZE:
            if not FRAME_SIZE_BYTES_DEFAULT <= value <= FRAME_SIZE_BYTES_MAX:
                raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "bad MAX_FRAME_SIZE")
            self._sent_frame_size_max = min(value, SENT_FRAME_SIZE_BYTES_MAX)

    def _apply_acknowledged_settings(self) -> None:
        """Starts to enforce the limits in our SETTINGS, now that the peer has acknowledged them (section 6.5.3)."""
        if not self._settings_unacknowledged:
            return
        self._settings_unacknowledged = False
        limits = self._limits
        self._block_reader.allow(limits.header_table_size_bytes)
        less = self._initial_receive_window - limits.stream_window_bytes
        if less > 0:
            self._initial_receive_window = limits.stream_window_bytes
            for stream in self._streams.values():
                stream.receive_window -= less

    # --- PING, GOAWAY, WINDOW_UPDATE and unknown frames (sections 6.7 to 6.9, 5.5) --------------------

    def _receive_ping(
        self, flags: int, stream_id: int, payload: bytes, events: list[Event]
    ) -> None:
        self._floods.pings.spend(self._now)
        if stream_id:
            raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "PING on a stream")
        if len(payload) != 8:
            raise ConnectionFailure(ErrorCode.FRAME_SIZE_ERROR, "PING of a wrong size")
        if flags & ACK:
            events.append(PingAck(payload))
        else:
            self._send_control(ping(payload, ACK))

    def _receive_goaway(
        self, flags: int, stream_id: int, payload: bytes, events: list[Event]
    ) -> None:
        self._floods.settings.spend(self._now)
        if stream_id:
            raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "GOAWAY on a stream")
        if len(payload) < 8:
            raise ConnectionFailure(ErrorCode.FRAME_SIZE_ERROR, "GOAWAY too short")
        last_stream_id = int.from_bytes(payload[:4], "big") & WINDOW_MAX
        events.append(GoAway(last_stream_id, int.from_bytes(payload[4:8], "big")))
        self._drop_ignored_streams(last_stream_id, events)

    @abstractmethod
    def _drop_ignored_streams(self, last_stream_id: int, events: list[Event]) -> None:
        """Ends the streams that we opened after `last_stream_id`, which the peer's GOAWAY says it won't process."""

    def _receive_window_update(
        self, flags: int, stream_id: int, payload: bytes, events: list[Event]
    ) -> None:
        self._floods.window_updates.spend(self._now)
        if len(payload) != 4:
            raise ConnectionFailure(ErrorCode.FRAME_SIZE_ERROR, "WINDOW_UPDATE of a wrong size")
        increment = int.from_bytes(payload, "big") & WINDOW_MAX
        if not stream_id:
            if not increment:
                raise ConnectionFailure(
                    ErrorCode.PROTOCOL_ERROR, "WINDOW_UPDATE with an increment of 0"
                )
            self._open_connection_window(increment)
            return
        stream = self._streams.get(stream_id)
        if stream is None:
            self._require_not_idle(stream_id)
        elif not increment:
            self._fail_stream(stream, ErrorCode.PROTOCOL_ERROR, events)
        elif not self._open_stream_window(stream, increment):
            self._counters.count("flow_control_errors")
            self._fail_stream(stream, ErrorCode.FLOW_CONTROL_ERROR, events)

    def _receive_unknown(
        self, flags: int, stream_id: int, payload: bytes, events: list[Event]
    ) -> None:
        self._counters.count("unknown_frames")
        self._floods.unknown_frames.spend(self._now)

    # --- errors of the peer (section 5.4) -------------------------------------------------------------

    @abstractmethod
    def _require_not_idle(self, stream_id: int) -> None:
        """Ends the connection if the stream was never opened (section 5.1)."""

    @abstractmethod
    def _stop_accepting_streams(self) -> int:
        """Stops accepting the peer's new streams. Returns the last accepted stream's id, which is then final."""

    def _fail_too_large(self, stream: Stream, events: list[Event]) -> None:
        self._counters.count("header_lists_too_large")
        self._floods.malformed.spend(self._now)
        self._fail_stream(stream, ErrorCode.ENHANCE_YOUR_CALM, events)

    def _fail_malformed(self, stream: Stream, events: list[Event]) -> None:
        self._counters.count("malformed_blocks")
        self._floods.malformed.spend(self._now)
        self._fail_stream(stream, ErrorCode.PROTOCOL_ERROR, events)

    def _fail_stream(self, stream: Stream, code: int, events: list[Event]) -> None:
        """Ends a stream on which the peer violated the protocol (section 5.4.2)."""
        self._close_stream(stream)
        events.append(Reset(stream.stream_id, code))
        self._send_reset(stream.stream_id, code)

    def _send_reset(self, stream_id: int, code: int) -> None:
        """Sends RST_STREAM for a peer's protocol error, on a stream that was never opened or is already closed."""
        self._counters.count("streams_reset_by_us")
        self._floods.resets.spend(self._now)
        self._closed_streams.add(stream_id)
        self._send_control(rst_stream(stream_id, code))

    def _send_control(self, frame: bytes) -> None:
        """Queues a response to a control frame; a peer that leaves too many responses unread is disconnected."""
        self._out.append(frame)
        self._control_bytes += len(frame)
        if self._control_bytes > self._limits.control_output_bytes_max:
            self._counters.count("unread_output")
            raise ConnectionFailure(
                ErrorCode.ENHANCE_YOUR_CALM, "responses to control frames are not read"
            )

    # --- the end of streams ---------------------------------------------------------------------------

    @abstractmethod
    def _end_sending(self, stream: Stream) -> None:
        """Called when our side of a stream has been sent completely."""

    @abstractmethod
    def _end_receiving(self, stream: Stream) -> None:
        """Called when the peer's side of a stream has been received completely."""

    def _reset_stream(self, stream: Stream, code: int) -> None:
        """Sends RST_STREAM and deletes the stream."""
        self._out.append(rst_stream(stream.stream_id, code))
        self._closed_streams.add(stream.stream_id)
        self._close_stream(stream)

    def _close_stream(self, stream: Stream) -> None:
        stream_id = stream.stream_id
        del self._streams[stream_id]
        if stream.queue:
            self.unsent_total -= stream.unsent
            stream.queue = None
            self._ready.pop(stream_id, None)
        if stream.unread:
            self._return_to_window(stream.unread)

    def _return_to_window(self, size: int) -> None:
        window = self._receive_window
        window.consume(size)
        if window.update_due:
            self._out.append(window_update(0, window.take_increment()))

    # --- content that waits for a window (sections 5.2 and 6.9) ---------------------------------------

    def _write_block(self, stream_id: int, block: bytes, end: bool) -> None:
        if self._table_update_due:
            self._table_update_due = False
            self._table_update_sent = True
            block = TABLE_SIZE_ZERO + block
        self._out.append(header_frames(stream_id, block, self._sent_frame_size_max, end))

    def _enqueue(self, stream: Stream, payload: bytes, kind: int) -> None:
        if kind == LAST_DATA_PIECE:
            stream.sent_end = True
        if stream.queue is None:
            stream.queue = deque()
        stream.queue.append((payload, kind))
        stream.unsent += len(payload)
        self.unsent_total += len(payload)
        if len(stream.queue) == 1:
            self._schedule(stream)
            self._send_waiting()

    def _schedule(self, stream: Stream) -> None:
        """Marks a stream as ready to send, if it has queued data and its own flow-control window is open."""
        queue = stream.queue
        if not queue:
            return
        if not queue[0][0]:
            self._send_piece(stream, queue, 0)  # An empty frame needs no window.
        elif self._initial_send_window + stream.send_window_delta > 0:
            self._ready[stream.stream_id] = stream

    def _send_waiting(self, held_back: bool = True) -> None:
        """Lets the ready streams send, one frame each in turn.

        With `held_back` this stops while more than `OUTPUT_PIECES_MAX` pieces wait to be written. Otherwise, a peer
        that opens its window a few bytes at a time would get a tiny frame for each update. While sending is paused, the
        updates add up, so the next frame is larger.
        """
        ready = self._ready
        while ready and self._send_window > 0:
            if held_back and len(self._out) > OUTPUT_PIECES_MAX:
                break
            _, stream = ready.popitem(last=False)
            queue = stream.queue
            assert queue
            room = self._initial_send_window + stream.send_window_delta
            if room > 0:  # New SETTINGS may have closed the window since the stream became ready.
                room = min(room, self._send_window, self._sent_frame_size_max)
                self._send_piece(stream, queue, room)
                self._schedule(stream)

    def _send_piece(self, stream: Stream, queue: deque[tuple[bytes, int]], room: int) -> None:
        """Sends one queued DATA frame, and any trailers or empty frame that directly follow it in the queue."""
        payload, kind = queue[0]
        start = stream.queue_offset
        size = len(payload) - start
        if size > room:
            payload = payload[start : start + room]
            kind = DATA_PIECE
            stream.queue_offset = start + room
            size = room
        else:
            queue.popleft()
            stream.queue_offset = 0
            if start:
                payload = payload[start:]
        self._send_window -= size
        stream.send_window_delta -= size
        stream.unsent -= size
        self.unsent_total -= size
        self._out.append(_pack_frame_header(size << 8 | DATA, kind, stream.stream_id))
        if size:
            self._out.append(payload)
        if kind == LAST_DATA_PIECE:
            self._end_sending(stream)
        elif queue and queue[0][1] == TRAILERS_PIECE:
            block, _ = queue.popleft()
            self._write_block(stream.stream_id, block, end=True)
            self._end_sending(stream)
        elif queue and not queue[0][0]:
            self._send_piece(stream, queue, 0)

    def _open_connection_window(self, increment: int) -> None:
        """Enlarges the connection's send window, and sends the content that waited for it."""
        self._send_window += increment
        self.confirmed_bytes += increment
        if self._send_window > WINDOW_MAX:
            raise ConnectionFailure(ErrorCode.FLOW_CONTROL_ERROR, "connection window overflows")
        self._send_waiting()

    def _open_stream_window(self, stream: Stream, increment: int) -> bool:
        """Enlarges a stream's send window, and sends the content that waited for it. Returns False on overflow."""
        stream.send_window_delta += increment
        if self._initial_send_window + stream.send_window_delta > WINDOW_MAX:
            return False
        self._send_window_delta_max = max(self._send_window_delta_max, stream.send_window_delta)
        if stream.queue:
            self._schedule(stream)
            self._send_waiting()
        return True

    def _change_initial_window(self, initial: int) -> None:
        """Applies a new initial window size to all streams (section 6.9.2)."""
        opens = initial > self._initial_send_window
        self._initial_send_window = initial
        if initial + self._send_window_delta_max > WINDOW_MAX:
            # Recompute the bound, because the stream with the largest window may have closed by now.
            deltas = (stream.send_window_delta for stream in self._streams.values())
            self._send_window_delta_max = max(deltas, default=0)
            if initial + self._send_window_delta_max > WINDOW_MAX:
                raise ConnectionFailure(ErrorCode.FLOW_CONTROL_ERROR, "stream window overflows")
        if opens and self.unsent_total:
            for stream in list(self._streams.values()):
                self._schedule(stream)


Receiver = Callable[[Connection, int, int, bytes, list[Event]], None]


def _receivers() -> tuple[Receiver, ...]:
    found: list[Receiver] = [Connection._receive_unknown] * 256
    found[DATA] = Connection._receive_data
    found[HEADERS] = Connection._receive_headers
    found[PRIORITY] = Connection._receive_priority
    found[RST_STREAM] = Connection._receive_rst_stream
    found[SETTINGS] = Connection._receive_settings
    found[PUSH_PROMISE] = Connection._receive_push_promise
    found[PING] = Connection._receive_ping
    found[GOAWAY] = Connection._receive_goaway
    found[WINDOW_UPDATE] = Connection._receive_window_update
    found[CONTINUATION] = Connection._receive_continuation
    found[PRIORITY_UPDATE] = Connection._receive_priority_update
    return tuple(found)


RECEIVERS = _receivers()
"""The method of `Connection` that handles each type of frame, indexed by the type."""
