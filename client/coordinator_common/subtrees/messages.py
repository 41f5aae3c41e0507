"""Converts keys and folders (`Item`) to and from the protobuf messages of the service `coordinator.v1.Subtrees`."""

from coordinator_client.pb import subtree_pb2 as pb
from coordinator_common.subtrees.items import Item, decode_details, encode_details


def message_of(item: Item) -> pb.SubtreeItem:
    """Converts an `Item` to its protobuf message."""
    return pb.SubtreeItem(
        key=item.key,
        value=item.value,
        folder=item.value is None,
        details=encode_details(item.details),
        session=item.session,
        mod_revision=item.revision,
    )


def item_of(message: pb.SubtreeItem) -> Item:
    """Converts a protobuf message to an `Item`. Raises ValueError."""
    value, details = None if message.folder else message.value, decode_details(message.details)
    return Item(message.key, value, details, message.session, message.mod_revision)
