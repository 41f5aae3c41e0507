"""Packs the events of all watches on one stream into few messages, and encodes each event only once."""

from collections.abc import Iterator, Sequence

from coordinator.api import render
from coordinator.net.protobuf import (
    PartlyEncoded,
    field,
    field_head,
    packed_field,
    portions,
    varint_field,
)
from coordinator.node.interface import Node
from coordinator.node.reads.watches import MatchedBatch, Snapshot
from coordinator_client.pb import watch_pb2

_RESPONSE = {f.name: f.number for f in watch_pb2.WatchResponse.DESCRIPTOR.fields}
_BATCHES = watch_pb2.WatchEvents.DESCRIPTOR.fields_by_name["batches"].number
_EMPTY = watch_pb2.WatchResponse()


def encoded_batches(matched: MatchedBatch, prev_kv: bool, size_max: int) -> list[bytes]:
    """Returns the events of a revision, encoded as one or several items of `WatchEvents.batches`."""
    rendered = matched.rendered.get(prev_kv)
    if rendered is None:
        batches = render.event_batches(matched, prev_kv, size_max)
        rendered = [field(_BATCHES, batch.SerializeToString()) for batch in batches]
        matched.rendered[prev_kv] = rendered
    return rendered  # type: ignore[return-value]  # only this function writes this entry


def shared_message(
    node: Node, matched: MatchedBatch, watch_id: int, prev_kv: bool, in_group: bool
) -> PartlyEncoded | None:
    """Returns the message with the events of one revision for one watch, or None if they don't fit in one message.

    The message is cached, and shared by all streams that use the same id for their watch. `in_group` says whether the
    client accepts grouped responses.
    """
    identity = (watch_id, prev_kv, in_group, node.term)
    message = matched.rendered.get(identity)
    if message is None:
        parts = encoded_batches(matched, prev_kv, node.limits.watch_message_size_bytes_max)
        if len(parts) > 1:
            return None
        head = _head(watch_id, "events", parts)
        if in_group:
            head = field_head(_RESPONSE["grouped"], len(head) + len(parts[0])) + head
        header = render.encoded_header(node, matched.revision)
        message = matched.rendered[identity] = PartlyEncoded(_EMPTY, (header + head, *parts))
    assert isinstance(message, PartlyEncoded)
    return message


def snapshot_message(node: Node, snapshot: Snapshot, watch_id: int) -> PartlyEncoded:
    """Returns the message with one page of a watch's snapshot, which lists the keys that exist when it starts.

    The page is encoded once, and shared by all watches that receive it.
    """
    page = snapshot.page
    if page.encoded is None:
        keys = watch_pb2.WatchSnapshot(kvs=[render.key_value(kv) for kv in page.kvs])
        page.encoded = keys.SerializeToString()
    rest = watch_pb2.WatchSnapshot(revision=snapshot.revision, last=snapshot.last)
    parts = (page.encoded, rest.SerializeToString())
    header = render.encoded_header(node, snapshot.revision)
    return PartlyEncoded(_EMPTY, (header, _head(watch_id, "snapshot", parts), *parts))


def _head(watch_id: int, kind: str, parts: Sequence[bytes]) -> bytes:
    """Returns the bytes that precede `parts` in a response for one watch, so that the parts need not be copied."""
    size = sum(map(len, parts))
    return varint_field(_RESPONSE["watch_id"], watch_id) + field_head(_RESPONSE[kind], size)


class EventGroup:
    """Events of several watches that are sent together, in one or a few messages.

    Each watch may be added to a group only once.
    """

    def __init__(self, size_max: int) -> None:
        """`size_max` is the approximate maximum size of a message, in bytes."""
        self._size_max = size_max
        self._watch_ids: set[int] = set()
        # Each dict key consists of `prev_kv` and the Python `id()` of some event batches. Its value has the ids of the
        # watches that get those batches, and the encoded batches. `_kept` holds references to the batches, so that
        # Python does not reuse their `id()`.
        self._entries: dict[tuple[object, ...], tuple[list[int], list[bytes]]] = {}
        self._kept: list[Sequence[MatchedBatch]] = []
        self._size = 0
        self.revision = 0
        """The highest revision of the group's events."""

    def __contains__(self, watch_id: int) -> bool:
        return watch_id in self._watch_ids

    @property
    def full(self) -> bool:
        """Whether the group has reached the maximum size of a message."""
        return self._size >= self._size_max

    def add(
        self, watch_ids: Sequence[int], prev_kv: bool, delivery: Sequence[MatchedBatch]
    ) -> None:
        """Adds the batches of events that all of these watches are to receive. `delivery` may be empty."""
        if not delivery:
            return
        self._watch_ids.update(watch_ids)
        self.revision = max(self.revision, delivery[-1].revision)
        identity = (prev_kv, *map(id, delivery))
        entry = self._entries.get(identity)
        if entry is None:
            parts = [
                part
                for matched in delivery
                for part in encoded_batches(matched, prev_kv, self._size_max)
            ]
            entry = self._entries[identity] = ([], parts)
            self._kept.append(delivery)
            self._size += sum(map(len, parts))
        entry[0].extend(watch_ids)
        self._size += 2 * len(watch_ids)

    def messages(self) -> Iterator[bytes]:
        """Yields the encoded messages, without headers."""
        items = (
            grouped(watch_ids, "events", events)
            for watch_ids, parts in self._entries.values()
            for events in portions(parts, self._size_max)
        )
        yield from portions(items, self._size_max)

    def messages_for(self, watch_id: int) -> Iterator[bytes]:
        """Yields the encoded messages, without headers, for a client that does not accept groups.

        `watch_id` must be the only watch in this group.
        """
        ((_, parts),) = self._entries.values()
        for events in portions(parts, self._size_max):
            yield varint_field(_RESPONSE["watch_id"], watch_id) + field(_RESPONSE["events"], events)


def grouped(watch_ids: Sequence[int], kind: str, content: bytes) -> bytes:
    """Returns a response for several watches, encoded as an item of `WatchResponse.grouped`."""
    response = varint_field(_RESPONSE["watch_id"], watch_ids[0])
    if len(watch_ids) > 1:
        response += packed_field(_RESPONSE["watch_ids"], watch_ids[1:])
    return field(_RESPONSE["grouped"], response + field(_RESPONSE[kind], content))
