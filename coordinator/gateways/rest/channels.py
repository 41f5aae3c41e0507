"""The HTTP endpoints for pub/sub channels: publish, subscribe with Server-Sent Events, and list channels in use."""

import asyncio
from collections.abc import AsyncGenerator
from typing import Annotated

from aiohttp import web
from msgspec import UNSET, Meta, Struct, UnsetType

from coordinator.access.channels import need_of
from coordinator.access.user_node import UserNode
from coordinator.errors import invalid
from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.endpoints import Endpoint
from coordinator.http_framework.server_sent_events import (
    EVENT_STREAM,
    PING_S,
    Progress,
    event,
    ping,
    progress,
    send_events,
)
from coordinator.http_framework.values import Base64Value, NodeName, TextValue, text_of
from coordinator.node.channels import listing
from coordinator.node.channels.subscriber import STREAM_COST, Delivery
from coordinator.state.model import Access

PIECE_SIZE_BYTES = 64 * 1024
"""The approximate maximum size of one write to a subscriber."""

TextName = Annotated[str, Meta(description="The channel name or pattern, if it is UTF-8 text.")]
Base64Name = Annotated[
    str, Meta(description="The channel name or pattern in base64, if it is not UTF-8 text.")
]
Pattern = Annotated[
    bytes,
    Meta(
        description="Selects the channels whose names match this pattern. `*` matches any characters, `?` one "
        "character, and `[a-z]` one character of a set."
    ),
]


class Channel(Struct, kw_only=True):
    """The path parameter that names a channel."""

    channel: Annotated[bytes, Meta(description="The name of the channel.")]


class Receivers(Struct, kw_only=True):
    """The result of publishing a message."""

    receivers: Annotated[
        int,
        Meta(
            description="How many times the message was delivered. A subscriber counts once for each of its "
            "subscriptions that match the channel."
        ),
    ]


class Subscription(Struct, kw_only=True):
    """Parameters for subscribing to one channel, or to all channels that match a pattern."""

    channel: (
        Annotated[bytes, Meta(description="The name of the channel to subscribe to.")] | None
    ) = None
    pattern: Pattern | None = None
    progress: Progress = False


class Message(Struct, kw_only=True):
    """A message that was published on a channel."""

    channel: TextName | UnsetType = UNSET
    channel_base64: Base64Name | UnsetType = UNSET
    value: TextValue | UnsetType = UNSET
    value_base64: Base64Value | UnsetType = UNSET


class Selection(Struct, kw_only=True):
    """Parameters for listing channels. By default, all channels in use are listed."""

    pattern: Pattern | None = None


class ChannelEntry(Struct, kw_only=True):
    """A pub/sub channel that has subscribers, or to which a message was published recently."""

    name: TextName | UnsetType = UNSET
    name_base64: Base64Name | UnsetType = UNSET
    subscribers: Annotated[
        int,
        Meta(
            description="The number of the channel's subscribers, excluding subscribers of patterns."
        ),
    ]
    rate: Annotated[float, Meta(description="Messages per second, averaged over ten seconds.")]


class PatternEntry(Struct, kw_only=True):
    """A pattern of channel names to which at least one client has subscribed."""

    pattern: TextName | UnsetType = UNSET
    pattern_base64: Base64Name | UnsetType = UNSET
    subscribers: Annotated[int, Meta(description="The number of the pattern's subscribers.")]


class MemberEntry(Struct, kw_only=True):
    """The pub/sub statistics of one node since it started."""

    name: NodeName
    subscribers: Annotated[
        int, Meta(description="The number of the node's clients that currently have subscriptions.")
    ]
    published: Annotated[
        int, Meta(description="The number of messages that the node's clients have published.")
    ]
    delivered: Annotated[
        int, Meta(description="The number of messages that the node has delivered to its clients.")
    ]
    dropped: Annotated[
        int,
        Meta(
            description="The number of messages that the node did not forward to another node, because that node was "
            "too slow."
        ),
    ]
    cut_off: Annotated[
        int,
        Meta(
            description="The number of subscribers that were disconnected because they read too slowly."
        ),
    ]


class ChannelList(Struct, kw_only=True):
    """The pub/sub channels and patterns that are in use anywhere in the cluster."""

    channels: Annotated[
        list[ChannelEntry], Meta(description="The channels with subscribers or recent messages.")
    ]
    patterns: Annotated[list[PatternEntry], Meta(description="The patterns with subscribers.")]
    members: Annotated[
        list[MemberEntry],
        Meta(
            description="The pub/sub statistics of each node. Nodes that did not report their statistics in time "
            "are left out."
        ),
    ]
    more: Annotated[
        bool, Meta(description="Whether there are more channels or patterns than this reply lists.")
    ]


def _may_publish(node: UserNode, query: Channel) -> None:
    if not node.rights.allow(need := need_of(Access.WRITE, query.channel)):
        raise node.refusal(need)


async def publish(call: HttpCall, query: Channel, body: bytes) -> Receivers:
    """Publishes the request body to the channel's current subscribers. The message is not stored."""
    return Receivers(receivers=await call.node.publish(query.channel, body))


async def subscribe(call: HttpCall, query: Subscription) -> web.StreamResponse:
    """Streams the messages that are published to channels, as Server-Sent Events.

    The stream begins with the event `start`, followed by exactly one `message` event for each message. Messages that
    are published while a client reconnects are lost.
    """
    if (query.channel is None) == (query.pattern is None):
        raise invalid("channel", "is missing: give a channel, or else a pattern")
    return await send_events(call, _messages(call, query))


async def _messages(call: HttpCall, query: Subscription) -> AsyncGenerator[bytes]:
    loop, news = asyncio.get_running_loop(), asyncio.Event()
    # This timer wakes the loop to send a ping. To save CPU time, it is restarted only after it has fired, instead of
    # after each message.
    timer = loop.call_later(PING_S, news.set)
    subscriber = call.node.open_subscriber(news.set, cost=STREAM_COST, peer=call.peer)
    try:
        if query.channel is not None:
            subscriber.subscribe(query.channel)
        if query.pattern is not None:
            subscriber.subscribe(query.pattern, pattern=True)
        yield event("start", {})
        while True:
            await news.wait()
            news.clear()
            if timer.when() <= loop.time():
                timer = loop.call_later(PING_S, news.set)
            deliveries = subscriber.take(PIECE_SIZE_BYTES)
            if subscriber.failure is not None:
                raise subscriber.failure
            yield b"".join(map(_encode, deliveries)) or (progress() if query.progress else ping())
            if subscriber.queued_bytes:
                news.set()
    finally:
        timer.cancel()
        subscriber.close()


def _encode(delivery: Delivery) -> bytes:
    """Encodes published messages as Server-Sent Events. The result is cached for the other subscribers."""
    run, _ = delivery
    found = run.rendered.get("rest")
    if found is None:
        message = Message()
        message.channel, message.channel_base64 = text_of(run.channel)
        events = []
        for payload in run.payloads:
            message.value, message.value_base64 = text_of(payload)
            events.append(event("message", message))
        found = run.rendered["rest"] = b"".join(events)
    return found


async def list_channels(call: HttpCall, query: Selection) -> ChannelList:
    """Returns the channels that have subscribers or recent messages, and the pub/sub statistics of each node."""
    reply = await listing.list_channels(call.node, query.pattern)
    found = ChannelList(
        channels=[],
        patterns=[],
        members=[
            MemberEntry(
                name=name,
                subscribers=member.subscribers,
                published=member.published,
                delivered=member.delivered,
                dropped=member.dropped,
                cut_off=member.cut_off,
            )
            for name, member in reply.members
        ],
        more=reply.more,
    )
    for text, subscribers, rate in reply.channels:
        channel = ChannelEntry(subscribers=subscribers, rate=round(rate, 1))
        channel.name, channel.name_base64 = text_of(text)
        found.channels.append(channel)
    for text, subscribers in reply.patterns:
        pattern = PatternEntry(subscribers=subscribers)
        pattern.pattern, pattern.pattern_base64 = text_of(text)
        found.patterns.append(pattern)
    return found


ENDPOINTS = (
    Endpoint("GET", "/channels", list_channels),
    Endpoint("POST", "/channels/{channel}", publish, authorise=_may_publish),
    Endpoint("GET", "/subscribe", subscribe, media_types=(EVENT_STREAM,)),
)
