"""The messages of `engine.history_check`, which members of earlier releases must be able to ignore.

Those close the connection when they receive an unknown message. So a notice travels in a `Payload`, as a further field
of a `node.messages.KeepAliveReply` that answers no request.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from coordinator.consensus.codec import Count, Payload
from coordinator.consensus.log_checksums import Fingerprint


class Greeting(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """Sent on each new connection. `process` is drawn at random when the sender starts."""

    process: Count


class LogCheck(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """A follower describes its log to the leader of `term`."""

    term: Count
    last_index: Count
    committed: Annotated[tuple[Fingerprint, ...], msgspec.Meta(max_length=16)]
    """Some of its committed entries, the last one first."""
    catching_up: bool
    """Whether it knows that its journal was shortened."""


class LogDiffers(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """The reply to a `LogCheck` if the leader lacks the entry at `index`. Otherwise there is none."""

    index: Count


class Forked(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """The sender stops, because its leader lacks entries that it has committed."""

    commit_index: Count


Notice = Greeting | LogCheck | LogDiffers | Forked

_PREFIX: Final = b"\x94\xa1a\xff\xc0"
_decoder: msgspec.msgpack.Decoder[Notice] = msgspec.msgpack.Decoder(Notice)


def encode_notice(notice: Notice) -> Payload:
    """Returns the message that carries a notice."""
    return Payload(_PREFIX + msgspec.msgpack.encode(notice))


def read_notice(message: Payload) -> Notice | None:
    """Returns the notice in a message; None: it has none that this release knows."""
    if not message.content.startswith(_PREFIX):
        return None
    try:
        return _decoder.decode(message.content[len(_PREFIX) :])
    except (ValueError, RecursionError):
        return None
