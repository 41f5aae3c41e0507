"""The messages between members, and their encoding.

On the wire, each message is one frame: `u32 length | u32 crc32 | payload`. The numbers are little-endian, and the
payload is a tagged array in MessagePack. Decoding is typed and strict: unknown tags, missing or extra fields and
numbers out of range are errors.
"""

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
    """The first message that each side of a connection sends. The side that connected sends its `Hello` first."""

    protocol: Count
    cluster_key: int
    member: Id
    name: Text
    client_address: Text


class Ping(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=2):
    """A sign of life, which is sent when a connection has been idle for a while."""


class RequestVote(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=3):
    """A candidate asks for a vote (Ongaro 2014, figure 3.1).

    `transfer` is true if the leader asked for this election. Members then vote even though they still hear from the
    leader (section 4.2.3).
    """

    term: Count
    last_index: Count
    last_term: Count
    transfer: bool = False


class Vote(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=4):
    """A granted vote. A refused request has no reply."""

    term: Count


class Append(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=5):
    """Raft's AppendEntries, with the leader's entries from `prev_index + 1` on.

    A message without entries is a heartbeat, or only announces a new commit index (see `notice`).
    """

    term: Count
    prev_index: Count
    prev_term: Count
    commit_index: Count
    entries: tuple[tuple[Count, bytes], ...]
    """The term and the content of each entry."""
    notice: bool = False
    """Whether the message only announces a new commit index. The follower then replies only to reject the message."""


class AppendAck(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=6):
    """The reply to an Append.

    If `rejected` is false, the follower's log matches the leader's up to `index`, and is on disk up to there. If
    `rejected` is true, the logs differ at `prev_index`, and the leader should send its entries from `index` on.
    """

    term: Count
    rejected: bool
    prev_index: Count
    index: Count


class TermNotice(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=7):
    """The reply to a message with an old term. It tells that message's sender the current term."""

    term: Count


class Probe(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=8):
    """The leader asks for confirmation that it still leads (Ongaro 2014, section 6.4)."""

    term: Count
    round: Count


class ProbeAck(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=9):
    """Confirms that the sender knows no term that is newer than the probe's term."""

    term: Count
    round: Count


class ReadRequest(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=10):
    """A follower asks the leader for a read index: an index that covers all entries committed before this request."""

    round: Count


class ReadReply(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=11):
    """The reply to a ReadRequest."""

    round: Count
    index: Count


class SnapshotChunk(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=12
):
    """Raft's InstallSnapshot, with one part of the leader's snapshot file.

    `index` and `snapshot_term` are the index and the term of the snapshot's last entry. `size` is the size of the whole
    file.
    """

    term: Count
    index: Count
    snapshot_term: Count
    size: Count
    offset: Count
    content: bytes


class SnapshotAck(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=13):
    """The follower has the first `offset` bytes of the snapshot.

    If `resend` is true, the leader must send the bytes from `offset` on again.
    """

    term: Count
    index: Count
    offset: Count
    resend: bool


class Payload(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=14):
    """Bytes that the application (the state machine on top of Raft) sends to the application of another member."""

    content: bytes


class PreVote(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=15):
    """Asks whether the receiver would vote for the sender in `term`, without starting that term (Ongaro 2014, 9.6)."""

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
    """Tells the receiver that it is refused, because the id of its data folder differs from the id that it had before.

    This message is only sent in reply to a `folder_notice`.
    """


class ConfirmingReadRequest(ReadRequest, frozen=True, tag=20):
    """A read request that also confirms, like a ProbeAck, that the sender knows no term newer than `term`.

    See `Consensus.confirming_term`.
    """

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
"""Sends a message to a member, and returns False if it was certainly not sent. See `transport.Transport.send`."""

_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[Message] = msgspec.msgpack.Decoder(Message)

_FOLDER_NOTICE: Final = b"\x93\xa1l\x90"
"""The prefix of a folder notice, which is a `Payload` that carries the id of the sender's data folder.

The id travels in a `Payload` because earlier releases refuse both unknown messages and unknown fields in a `Hello`.
Those releases read this payload as a `node.messages.ConnectionLost` without sessions, which has no effect.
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
    ) as error:  # msgspec raises these for bytes that it can't read
        raise CodecError(f"a frame holds no message: {error}") from None


def folder_notice(folder: int) -> Payload:
    """Returns the message that contains the id of the sender's data folder."""
    return Payload(_FOLDER_NOTICE + _encoder.encode(folder))


def read_folder_notice(message: Payload) -> int | None:
    """Returns the folder id in a folder notice, or None if the message is not a folder notice."""
    if not message.content.startswith(_FOLDER_NOTICE):
        return None
    try:
        return msgspec.msgpack.decode(message.content[len(_FOLDER_NOTICE) :], type=Id)
    except ValueError:
        return None
