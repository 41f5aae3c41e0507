"""The types that describe publish/subscribe channels and their messages."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from coordinator_client.errors import InvalidArgument
from coordinator_client.pb import channel_pb2
from coordinator_common import validation


@dataclass(frozen=True)
class ChannelMessage:
    """A message that was published to a channel."""

    channel: bytes
    """The name of the channel."""
    value: bytes
    pattern: bytes | None = None
    """The subscribed pattern that matched the channel; None if the program subscribed to the channel by name."""

    @property
    def text(self) -> str:
        """The value as text; raises UnicodeDecodeError if the value is not valid UTF-8."""
        return self.value.decode()


@dataclass(frozen=True)
class ChannelInfo:
    """The statistics of a publish/subscribe channel."""

    name: bytes
    subscribers: int
    """The number of subscribers, not counting clients that only get the channel's messages through a pattern."""
    rate: float
    """Messages per second, averaged over about ten seconds."""


def read_messages(response: channel_pb2.SubscribeResponse) -> Iterator[ChannelMessage]:
    """Yields the messages in a response."""
    for messages in response.messages:
        pattern = messages.pattern if messages.HasField("pattern") else None
        for value in messages.messages:
            yield ChannelMessage(messages.channel, value, pattern)


def names(given: Iterable[str | bytes], argument: str) -> tuple[bytes, ...]:
    """Returns channel names or patterns as bytes, without duplicates; raises InvalidArgument if one is invalid."""
    if isinstance(given, str | bytes) or not isinstance(given, Iterable):
        raise InvalidArgument(f"{argument} is {validation.shown(given)}, not a sequence of names")
    return tuple(dict.fromkeys(validation.to_bytes(name, argument) for name in given))
