"""Mutations of the HTTP/2 connection."""

from tests.mutations.mutation import Mutation


def of_http2(name: str, module: str, old: str, new: str, *tests: str) -> Mutation:
    """A mutation of `client/coordinator_common/http2/`, and the unit tests that must detect it."""
    files = " ".join(f"tests/unit/common/http2/test_{test}.py" for test in tests)
    return Mutation(name, f"client/coordinator_common/http2/{module}.py", old, new, files)


MUTATIONS = [
    of_http2(
        "decompressed-data-is-bounded",
        "messages",
        "unpacking.decompress(packed, self._size_max + 1)",
        "unpacking.decompress(packed)[: self._size_max]",
        "messages",
    ),
    of_http2(
        "cached-blocks-are-dropped-when-the-table-changes",
        "headers",
        "        if decoder.changes == changes:\n",
        "        if True:\n",
        "headers",
    ),
    of_http2(
        "an-insertion-is-a-change",
        "header_compression",
        "        size = FIELD_OVERHEAD_BYTES + len(field[0]) + len(field[1])\n        self.changes += 1\n",
        "        size = FIELD_OVERHEAD_BYTES + len(field[0]) + len(field[1])\n",
        "headers",
    ),
    of_http2(
        "a-smaller-table-must-be-confirmed",
        "header_compression",
        "        if self._update_due:\n",
        "        if False:\n",
        "header_compression",
    ),
    of_http2(
        "fields-beyond-the-limit-are-not-kept",
        "header_compression",
        "            if room >= 0:",
        "            if True:",
        "header_compression",
    ),
    of_http2(
        "a-client-that-resets-is-counted",
        "connection",
        '        self._counters.count("streams_reset_by_client")\n        self._floods.resets.spend(self._now)\n',
        "",
        "hostile",
    ),
    of_http2(
        "a-stream-that-we-had-to-reset-is-counted",
        "connection",
        "        self._floods.resets.spend(self._now)\n        self._closed_streams.add(stream_id)",
        "        self._closed_streams.add(stream_id)",
        "hostile",
    ),
    of_http2(
        "unread-replies-are-bounded",
        "connection",
        "if self._control_bytes > self._limits.control_output_bytes_max:",
        "if False:",
        "hostile",
    ),
    of_http2(
        "pieces-of-a-block-are-counted",
        "connection",
        "            or len(self._block_pieces) > limits.continuation_frames_max + 1\n",
        "",
        "hostile",
    ),
    of_http2(
        "unread-data-closes-the-window",
        "flow_control",
        "        if self.unread > self._unread_max:",
        "        if False:",
        "flow_control",
    ),
    of_http2(
        "a-closed-stream-returns-unread-data-to-the-window",
        "connection",
        "        if stream.unread:\n            self._return_to_window(stream.unread)\n",
        "",
        "sending",
        "properties",
    ),
    of_http2(
        "streams-take-turns",
        "connection",
        "ready.popitem(last=False)",
        "ready.popitem()",
        "sending",
    ),
    of_http2(
        "held-back-window-updates-are-bounded",
        "connection",
        "            if held_back and len(self._out) > OUTPUT_PIECES_MAX:",
        "            if False:",
        "sending",
    ),
    of_http2(
        "late-frames-on-a-reset-stream-are-no-error",
        "connection",
        "        if stream_id not in self._closed_streams:",
        "        if True:",
        "rules_of_connections",
        "connection",
    ),
    of_http2(
        "settings-apply-once-they-are-acknowledged",
        "connection",
        "max(limits.stream_window_bytes, WINDOW_DEFAULT)",
        "limits.stream_window_bytes",
        "rules_of_frames",
    ),
    of_http2(
        "the-last-stream-of-a-goaway-never-rises",
        "server",
        "        if self._final_stream_id is None:",
        "        if True:",
        "connection",
    ),
    of_http2(
        "requests-read-together-obey-the-limit-of-streams",
        "server",
        "room := self._limits.streams_max - len(self._streams)",
        "room := self._limits.streams_max",
        "server",
    ),
    of_http2(
        "no-requests-are-read-together-after-the-last-goaway",
        "server",
        "            or self._final_stream_id is not None\n",
        "",
        "server",
    ),
    of_http2(
        "no-requests-are-read-together-inside-a-frame",
        "server",
        "            or self._needed_size_bytes\n",
        "",
        "server",
    ),
    of_http2(
        "requests-read-together-have-their-announced-length",
        "server",
        "if block.content_length in (-1, len(body)):",
        "if True:",
        "server",
    ),
    of_http2(
        "bodies-read-together-return-to-the-window",
        "server",
        "self._receive_window.pass_through(size)",
        "0",
        "server",
    ),
    of_http2(
        "messages-sent-together-obey-the-window",
        "server",
        "size > size_max or size > self._send_window or",
        "size > size_max or",
        "server",
    ),
    of_http2(
        "messages-sent-together-announce-the-table-size",
        "server",
        "-1 if self._table_update_due else min(",
        "min(",
        "server",
    ),
    of_http2(
        "no-request-overtakes-a-window-update-of-zero",
        "whole_requests",
        "            and data[start:end] not in _NO_INCREMENT\n",
        "",
        "whole_requests",
    ),
    of_http2(
        "control-frames-behind-the-last-request-count-once",
        "whole_requests",
        "*controls[:control_count]",
        "*controls",
        "whole_requests",
    ),
]
