"""The gRPC service `coordinator.v1.Channel`: publishing to pub/sub channels, and subscribing to them."""

import asyncio
from collections.abc import Awaitable

from coordinator.api import render
from coordinator.net.protobuf import PartlyEncoded, field
from coordinator.net.rpc import Bidi, Call, Message, Service, SplitMethod, Stream, Unary
from coordinator.node.channels.listing import list_channels
from coordinator.node.channels.subscriber import STREAM_COST, Delivery, Subscriber
from coordinator.node.interface import Node
from coordinator.work.steps import TimeSlicer
from coordinator_client.pb import channel_pb2

SubscribeStream = Stream[channel_pb2.SubscribeRequest, Message]

_MESSAGES = channel_pb2.SubscribeResponse.DESCRIPTOR.fields_by_name["messages"].number
_FIELD = {f.name: f.number for f in channel_pb2.ChannelMessages.DESCRIPTOR.fields}


def encoded(delivery: Delivery) -> bytes:
    """Encodes a batch of published messages as one item of `SubscribeResponse.messages`.

    The result is cached, so that other subscribers can reuse it.
    """
    run, pattern = delivery
    variant = ("native", pattern)
    found = run.rendered.get(variant)
    if found is None:
        content = field(_FIELD["channel"], run.channel)
        if pattern is not None:
            content += field(_FIELD["pattern"], pattern)
        content += b"".join(field(_FIELD["messages"], payload) for payload in run.payloads)
        found = run.rendered[variant] = field(_MESSAGES, content)
    return found


class ChannelService:
    """Serves the methods for publishing, subscribing and listing channels."""

    def __init__(self, node: Node) -> None:
        self._node = node

    def service(self) -> Service:
        """Returns the service for a gRPC server."""
        pb = channel_pb2
        publish = SplitMethod(self._begin_publish, self._finish_publish)
        return Service(
            "coordinator.v1.Channel",
            (
                Unary("Publish", pb.PublishRequest, pb.PublishResponse, publish),
                Bidi(
                    "Subscribe",
                    pb.SubscribeRequest,
                    pb.SubscribeResponse,
                    self.subscribe,
                    watches=True,
                    renews_token=True,
                ),
                Unary("List", pb.ChannelListRequest, pb.ChannelListResponse, self.list),
            ),
        )

    def _begin_publish(self, call: Call, request: channel_pb2.PublishRequest) -> Awaitable[int]:
        return self._node.publish(request.channel, request.message)

    def _finish_publish(self, receivers: int) -> channel_pb2.PublishResponse:
        return channel_pb2.PublishResponse(header=render.header(self._node), receivers=receivers)

    async def subscribe(self, stream: SubscribeStream) -> None:
        """Serves one `Subscribe` stream.

        The stream ends when the client cancels it, or when the client has finished sending and has no subscription
        left.
        """
        subscription = _Subscription(self._node, stream)
        reading = asyncio.create_task(subscription.read())
        reading.add_done_callback(lambda _: subscription.wake())
        try:
            await subscription.write(reading)
        finally:
            subscription.subscriber.close()
            reading.cancel()

    async def list(
        self, call: Call, request: channel_pb2.ChannelListRequest
    ) -> channel_pb2.ChannelListResponse:
        """Lists the channels that have subscribers or recent messages on any member of the cluster."""
        pattern = request.pattern if request.HasField("pattern") else None
        found = await list_channels(self._node, pattern)
        return channel_pb2.ChannelListResponse(
            header=render.header(self._node),
            channels=[
                channel_pb2.ChannelInfo(name=name, subscribers=count, rate=rate)
                for name, count, rate in found.channels
            ],
            patterns=[
                channel_pb2.PatternInfo(pattern=text, subscribers=count)
                for text, count in found.patterns
            ],
            members=[
                channel_pb2.ChannelMember(
                    name=name,
                    subscribers=report.subscribers,
                    published=report.published,
                    delivered=report.delivered,
                    dropped=report.dropped,
                    cut_off=report.cut_off,
                )
                for name, report in found.members
            ],
            more=found.more,
        )


class _Subscription:
    """The state of one `Subscribe` stream."""

    def __init__(self, node: Node, stream: SubscribeStream) -> None:
        self._node = node
        self._stream = stream
        self._news = asyncio.Event()
        self._unconfirmed = 0
        """The number of requests that have been carried out, but not yet confirmed to the client."""
        self._earlier_bytes: int | None = None
        """The size of the unsent messages that were queued before the current request, or None between requests.

        While a request changes the subscriptions, only these messages may be sent. Later messages must wait until the
        request has been confirmed to the client.
        """
        self.subscriber: Subscriber = node.open_subscriber(
            self._news.set, cost=STREAM_COST, peer=stream.peer
        )

    def wake(self) -> None:
        """Wakes `write`, so that it checks for messages to send and for the end of the stream."""
        self._news.set()

    async def read(self) -> None:
        """Changes the subscriptions as the client requests it. Raises RequestError."""
        subscriber = self.subscriber
        while (request := await self._stream.receive()) is not None:
            slicer, self._earlier_bytes = TimeSlicer(subscriber.user), subscriber.queued_bytes
            for change, names, pattern in (
                (subscriber.subscribe, request.channels, False),
                (subscriber.subscribe, request.patterns, True),
                (subscriber.unsubscribe, request.end_channels, False),
                (subscriber.unsubscribe, request.end_patterns, True),
            ):
                for name in names:
                    await slicer.step()
                    change(name, pattern=pattern)
            self._earlier_bytes = None
            self._unconfirmed += 1
            self._news.set()

    async def write(self, reading: asyncio.Task[None]) -> None:
        """Sends messages and confirmations. Raises RequestError when the subscriptions have ended with an error."""
        size_max = self._node.limits.watch_message_size_bytes_max
        while True:
            await self._news.wait()
            self._news.clear()
            while self._unconfirmed:
                self._unconfirmed -= 1
                header = render.header(self._node)
                await self._stream.send(channel_pb2.SubscribeResponse(header=header))
            while not self._unconfirmed and (deliveries := self._take(size_max)):
                await self._stream.send(PartlyEncoded(_EMPTY, [*map(encoded, deliveries)]))
            if self.subscriber.failure is not None:
                raise self.subscriber.failure
            if reading.done() and not self._unconfirmed:
                reading.result()
                if not self.subscriber.count:
                    return

    def _take(self, size_max: int) -> list[Delivery]:
        if self._earlier_bytes is None:
            return self.subscriber.take(size_max)
        deliveries = self.subscriber.take(min(size_max, self._earlier_bytes))
        self._earlier_bytes -= sum(run.size_bytes for run, _ in deliveries)
        return deliveries


_EMPTY = channel_pb2.SubscribeResponse()
