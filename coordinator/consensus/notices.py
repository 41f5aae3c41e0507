"""Notices: the messages by which members detect diverged logs, duplicate processes and forgotten votes.

Members of earlier releases must be able to ignore notices, but they close the connection when they receive an unknown
message. So a notice travels in a `Payload`, disguised as an extra field of a `node.messages.KeepAliveReply` that
answers no request. Releases that know a notice ignore further fields at its end.
"""

from typing import Annotated, Final

import msgspec

from coordinator.consensus.codec import Count, Payload
from coordinator.consensus.log_checksums import Fingerprint


class Greeting(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """Sent on each new connection. `process` is a random number that the sender's process picks when it starts."""

    process: Count
    confirms_votes: bool = False
    """Whether the sender answers a `VoteCheck`, which earlier releases don't."""


class LogCheck(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """A follower describes its log to the leader of `term`."""

    term: Count
    last_index: Count
    committed: Annotated[tuple[Fingerprint, ...], msgspec.Meta(max_length=16)]
    """The fingerprints of some of the follower's committed entries, beginning with its last committed entry."""
    catching_up: bool
    """Whether the follower knows that it has lost the newest part of its log on disk, and has not caught up yet."""
    abstains: bool = False
    """Whether the follower counts toward no quorum after that loss. It sends another check when this changes."""


class LogDiffers(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """The reply to a `LogCheck` if the leader lacks the follower's entry at `index`. Matching logs get no reply."""

    index: Count


class Forked(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """Announces that the sender is shutting down, because its leader lacks entries that the sender has committed."""

    commit_index: Count


class VoteCheck(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """A candidate that has the votes of a majority asks a voter to confirm its vote in `term`."""

    term: Count
    round: Count


class VoteConfirmed(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """The reply to a `VoteCheck` if the voter is still in that term and remembers its vote."""

    term: Count
    round: Count


Notice = Greeting | LogCheck | LogDiffers | Forked | VoteCheck | VoteConfirmed

_PREFIX: Final = b"\x94\xa1a\xff\xc0"
_decoder: msgspec.msgpack.Decoder[Notice] = msgspec.msgpack.Decoder(Notice)


def encode_notice(notice: Notice) -> Payload:
    """Returns the message that carries a notice."""
    return Payload(_PREFIX + msgspec.msgpack.encode(notice))


def read_notice(message: Payload) -> Notice | None:
    """Returns the notice in a message, or None if the message contains no notice that this release knows."""
    if not message.content.startswith(_PREFIX):
        return None
    try:
        return _decoder.decode(message.content[len(_PREFIX) :])
    except ValueError, RecursionError:
        return None
