"""The client's end of a connection. Section numbers refer to RFC 9113, unless another RFC is named."""

from coordinator_common.http2.connection import JOINED_SIZE_BYTES_MAX, Connection, Stream
from coordinator_common.http2.errors import (
    ConnectionFailure,
    ErrorCode,
    HeaderListTooLarge,
    Malformed,
)
from coordinator_common.http2.events import Event, Headers, Reset
from coordinator_common.http2.frames import (
    ENABLE_PUSH,
    END_HEADERS,
    END_STREAM,
    FRAME_HEADER,
    FRAME_SIZE_BYTES_DEFAULT,
    HEADERS,
    MAX_CONCURRENT_STREAMS,
    PREFACE,
    STREAM_ID_MAX,
)
from coordinator_common.http2.limits import Counters, Http2Limits

_pack_frame_header = FRAME_HEADER.pack


class ClientConnection(Connection):
    """The client's end of one connection; see `Connection`.

    A request may be sent before the server's SETTINGS were received (section 3.4). Its stream closes when the response
    is complete, even if the request is not.
    """

    goaway_received: bool
    """Whether the server accepts no more streams on this connection."""

    def __init__(self, limits: Http2Limits, counters: Counters) -> None:
        super().__init__(limits, counters)
        self.goaway_received = False
        self._next_stream_id = 1
        self._streams_max = STREAM_ID_MAX

    @property
    def usable(self) -> bool:
        """Whether streams can be opened, now or after other streams have ended."""
        return (
            not self.goaway_received and not self._ended and self._next_stream_id <= STREAM_ID_MAX
        )

    @property
    def full(self) -> bool:
        """Whether the server's limit on concurrent streams is reached."""
        return len(self._streams) >= self._streams_max

    def begin(self) -> None:
        """Queues the preface and our SETTINGS (section 3.4)."""
        self._out.append(PREFACE)
        self._begin([(ENABLE_PUSH, 0)])

    # --- requests -------------------------------------------------------------------------------------

    def open(self, block: bytes) -> int:
        """Begins a request with a header block from `encode_block`; returns the id of its stream.

        The connection must be `usable` and not `full`.
        """
        stream = self._add_stream()
        self._write_block(stream.stream_id, block, end=False)
        return stream.stream_id

    def send_request(self, block: bytes, payload: bytes) -> int:
        """Sends a whole request with the body `payload`, and returns the id of its stream.

        This is faster than `open` and `send_data`. The connection must be `usable` and not `full`.
        """
        size = len(payload)
        if (
            0 < size <= JOINED_SIZE_BYTES_MAX
            and size <= self._send_window
            and size <= self._initial_send_window
            and len(block) <= FRAME_SIZE_BYTES_DEFAULT
            and not self._table_update_due
        ):
            stream = self._add_stream()
            stream_id = stream.stream_id
            stream.sent_end = True
            stream.send_window_delta = -size
            self._send_window -= size
            self._out.append(
                b"".join(
                    (
                        _pack_frame_header(len(block) << 8 | HEADERS, END_HEADERS, stream_id),
                        block,
                        _pack_frame_header(size << 8, END_STREAM, stream_id),
                        payload,
                    )
                )
            )
            return stream_id
        stream_id = self.open(block)
        self.send_data(stream_id, payload, end=True)
        return stream_id

    def _add_stream(self) -> Stream:
        stream_id = self._next_stream_id
        self._next_stream_id = stream_id + 2
        stream = self._streams[stream_id] = Stream(
            stream_id, self._initial_receive_window, headers_received=False
        )
        return stream

    # --- what the server sends ------------------------------------------------------------------------

    def _receive_block(self, flags: int, stream_id: int, raw: bytes, events: list[Event]) -> None:
        stream = self._streams.get(stream_id)
        if stream is None:
            self._block_reader.skip(raw)
            self._require_not_idle(stream_id)
            # This block responds to a request that we have cancelled, or it follows the end of a response.
            self._counters.count("frames_on_closed_streams")
            canceled = stream_id in self._closed_streams
            (self._floods.resets if canceled else self._floods.malformed).spend(self._now)
            return
        if stream.headers_received:
            self._receive_trailers(stream, flags, raw, events)
            return
        ended = bool(flags & END_STREAM)
        try:
            block = self._block_reader.read_response(raw)
            if block.status < 200:
                if ended:
                    raise Malformed
                self._floods.empty_frames.spend(self._now)
                return  # An interim response; the final one follows (RFC 9110, section 15.2).
            if ended and block.content_length > 0:
                raise Malformed
        except HeaderListTooLarge:
            self._fail_too_large(stream, events)
            return
        except Malformed:
            self._fail_malformed(stream, events)
            return
        stream.headers_received = True
        stream.content_left = block.content_length
        if ended:
            self._end_receiving(stream)
        events.append(Headers(stream_id, block, ended))

    def _apply_setting(self, name: int, value: int) -> None:
        if name == MAX_CONCURRENT_STREAMS:
            self._streams_max = value
        elif name == ENABLE_PUSH and value:
            raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "ENABLE_PUSH from a server")
        else:
            super()._apply_setting(name, value)

    def _drop_ignored_streams(self, last_stream_id: int, events: list[Event]) -> None:
        """Ends the streams that the server did not and will not process, so they can be retried (section 6.8)."""
        self.goaway_received = True
        ignored = [stream for stream in self._streams.values() if stream.stream_id > last_stream_id]
        for stream in ignored:
            self._close_stream(stream)
            events.append(Reset(stream.stream_id, ErrorCode.REFUSED_STREAM))

    def _require_not_idle(self, stream_id: int) -> None:
        if not stream_id & 1 or stream_id >= self._next_stream_id:
            raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "frame on an idle stream")

    def _stop_accepting_streams(self) -> int:
        return 0  # The server has opened no streams, because push is disabled.

    # --- the end of streams ---------------------------------------------------------------------------

    def _end_sending(self, stream: Stream) -> None:
        stream.sent_end = True

    def _end_receiving(self, stream: Stream) -> None:
        if stream.sent_end and not stream.queue:
            self._close_stream(stream)
        else:
            # The response is complete while the request is still being sent, so cancel the rest (section 8.1).
            self._reset_stream(stream, ErrorCode.CANCEL)
