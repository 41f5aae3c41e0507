"""The messages between members, and their encoding.

On the wire a message is `u32 length | u32 crc32 | payload`, numbers little-endian, the payload MessagePack of a tagged
array. Decoding is typed and strict: unknown tags, missing or extra fields and numbers out of range are errors.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Callable
from typing import Annotated, Final

import msgspec

PROTOCOL_VERSION: Final = 3
HELLO_SIZE_BYTES_MAX: Final = 4_096
HEADER: Final = struct.Struct("<II")

Count = Annotated[int, msgspec.Meta(ge=0, le=(1 << 62))]
"""A term, index, offset or size."""
Id = Annotated[int, msgspec.Meta(gt=0, le=(1 << 63) - 1)]
Text = Annotated[str, msgspec.Meta(max_length=255)]


class CodecError(ValueError):
    """The bytes are not a valid message."""


class Hello(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=1):
    """First message of each side of a connection. The side that accepted the connection sends it second."""

    protocol: Count
    cluster_key: int
    member: Id
    name: Text
    client_address: Text


class Ping(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=2):
    """Sign of life, sent over a connection without other messages."""


class RequestVote(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=3):
    """A candidate asks for a vote (Ongaro 2014, figure 3.1).

    `transfer`: the leader asked for this election, so that members vote although they hear from it (section 4.2.3).
    """

    term: Count
    last_index: Count
    last_term: Count
    transfer: bool = False


class Vote(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=4):
    """A granted vote. A refused request has no reply."""

    term: Count


class Append(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=5):
    """AppendEntries: the leader's entries from `prev_index + 1` on. Without entries, a heartbeat or a commit notice."""

    term: Count
    prev_index: Count
    prev_term: Count
    commit_index: Count
    entries: tuple[tuple[Count, bytes], ...]
    """(term, content) of each."""
    notice: bool = False
    """A commit notice: only the commit index is new, and only a rejection is answered."""


class AppendAck(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=6):
    """The reply to an Append.

    Not rejected: the follower's log matches the leader's up to `index`, and is on disk up to there.
    Rejected: the logs differ at `prev_index`, and the leader should try `index` as the next entry.
    """

    term: Count
    rejected: bool
    prev_index: Count
    index: Count


class TermNotice(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=7):
    """The reply to a message with an old term."""

    term: Count


class Probe(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=8):
    """The leader asks for confirmation that it still leads (Ongaro 2014, section 6.4)."""

    term: Count
    round: Count


class ProbeAck(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=9):
    """Confirms that the sender knows no newer term than that of the probe."""

    term: Count
    round: Count


class ReadRequest(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=10):
    """A follower asks the leader for an index that includes everything committed before this request."""

    round: Count


class ReadReply(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=11):
    """The reply to a ReadRequest."""

    round: Count
    index: Count


class SnapshotChunk(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=12
):
    """InstallSnapshot: part of the leader's snapshot file, whose last entry is `index` of `snapshot_term`.

    `size` is the size of the whole file.
    """

    term: Count
    index: Count
    snapshot_term: Count
    size: Count
    offset: Count
    content: bytes


class SnapshotAck(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=13):
    """The follower has the first `offset` bytes of the snapshot. `resend`: the leader must continue from there."""

    term: Count
    index: Count
    offset: Count
    resend: bool


class Payload(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=14):
    """Bytes that one member's application sends to another's."""

    content: bytes


class PreVote(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=15):
    """Asks for a vote in `term` without starting that term (Ongaro 2014, section 9.6)."""

    term: Count
    last_index: Count
    last_term: Count


class PreVoteGrant(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=16
):
    """The sender would vote for the receiver in `term`. A refused request has no reply."""

    term: Count


class TimeoutNow(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=17):
    """The leader of `term` asks a follower to start an election at once (Ongaro 2014, section 3.10)."""

    term: Count


class RemovalNotice(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=18
):
    """The receiver was removed from the cluster, and the removal is committed. May be sent instead of a Hello."""


class FolderRefusal(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=19
):
    """The receiver runs with another data folder than before. Only sent in reply to a folder notice."""


class ConfirmingReadRequest(ReadRequest, frozen=True, tag=20):
    """Also confirms, like a ProbeAck, that the sender knows no newer term. See `Consensus.confirming_term`."""

    term: Count


Message = (
    Hello
    | Ping
    | RequestVote
    | Vote
    | Append
    | AppendAck
    | TermNotice
    | Probe
    | ProbeAck
    | ReadRequest
    | ReadReply
    | SnapshotChunk
    | SnapshotAck
    | Payload
    | PreVote
    | PreVoteGrant
    | TimeoutNow
    | RemovalNotice
    | FolderRefusal
    | ConfirmingReadRequest
)

Send = Callable[[int, Message], bool]
"""Sends a message to a member; False: certainly not sent. See `transport.Transport.send`."""

_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[Message] = msgspec.msgpack.Decoder(Message)

_FOLDER_NOTICE: Final = b"\x93\xa1l\x90"
"""Begins a `Payload` with the id of the sender's data folder.

Earlier releases refuse unknown messages, and fields that they don't know in a `Hello`. They read this payload as a
`node.messages.ConnectionLost` without sessions, which has no effect.
"""


def encode_frame(message: Message) -> bytes:
    """Returns the message as a frame, header included."""
    payload = _encoder.encode(message)
    return HEADER.pack(len(payload), zlib.crc32(payload)) + payload


def decode_payload(payload: bytes | memoryview, checksum: int) -> Message:
    """Returns the message of one frame. Raises CodecError."""
    if zlib.crc32(payload) != checksum:
        raise CodecError("the checksum of a frame is wrong")
    try:
        return _decoder.decode(payload)
    except (
        ValueError,
        RecursionError,
    ) as error:  # what msgspec raises for bytes that it can't read
        raise CodecError(f"a frame holds no message: {error}") from None


def folder_notice(folder: int) -> Payload:
    """Returns the message that contains the id of the sender's data folder."""
    return Payload(_FOLDER_NOTICE + _encoder.encode(folder))


def read_folder_notice(message: Payload) -> int | None:
    """Returns the id in a folder notice; None: the message is not one."""
    if not message.content.startswith(_FOLDER_NOTICE):
        return None
    try:
        return msgspec.msgpack.decode(message.content[len(_FOLDER_NOTICE) :], type=Id)
    except ValueError:
        return None
