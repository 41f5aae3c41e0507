"""Adds up the sizes of keys by prefix, for `KV.Sizes`."""

from collections.abc import Iterator

from coordinator.node.interface import Node
from coordinator.state.commands import Selector
from coordinator.state.model import Access
from coordinator.state.results import KeySize
from coordinator.state.view import with_prefix
from coordinator.work.steps import TimeSlicer
from coordinator_client.pb import kv_pb2

PAGE_KEYS_MAX = 10_000
PAGE_SIZE_BYTES = 256 * 1024
"""A response ends after `PAGE_KEYS_MAX` keys, or when the prefixes that it lists total `PAGE_SIZE_BYTES`."""
CHANGES_MAX = 500
"""The maximum number of entries in one key's history that are measured in one step.

Each such step counts as one key towards `PAGE_KEYS_MAX`.
"""


def prefix_of(key: bytes, start: int, depth: int) -> bytes:
    """Returns a key up to its `depth`th slash after the byte at `start`, or the whole key if it has fewer slashes."""
    parts = key[start + 1 :].split(b"/", depth)
    return key if len(parts) <= depth else key[: len(key) - len(parts[-1])]


def _readable(node: Node, selector: Selector) -> tuple[Selector, ...]:
    return node.state.accounts.rights(node.user).within(Access.READ, selector)


def _sizes(node: Node, whole: Selector, position: kv_pb2.SizesPosition) -> Iterator[KeySize]:
    """Yields the size of each key that the user may read, starting at `position`."""
    start, after = position.key, position.after_revision
    # If the user may read no part of the range, request the whole range, which fails with a permission error.
    for part in _readable(node, whole) or (whole,):
        if not part.end or start < part.end:
            rest = Selector(max(part.key, start), part.end)
            yield from node.state.sizes(rest, after if rest.key == start else 0, CHANGES_MAX)


async def measure(node: Node, request: kv_pb2.SizesRequest) -> kv_pb2.SizesResponse:
    """Returns one page of total sizes by prefix, without the response header. Raises RequestError.

    Lets other tasks run while it measures the keys.
    """
    whole, page = with_prefix(request.prefix), kv_pb2.SizesResponse()
    page.next.CopyFrom(request.start)
    keys_left, size_left, slicer = PAGE_KEYS_MAX, PAGE_SIZE_BYTES, TimeSlicer(node.user)
    total = None
    while keys_left and size_left > 0:
        await slicer.step()
        for size in _sizes(node, whole, page.next):
            if size.size_bytes or size.history_size_bytes:
                prefix = prefix_of(size.key, len(request.prefix), request.depth or 1)
                if total is None or total.prefix != prefix:
                    total = page.prefixes.add(prefix=prefix)
                    size_left -= len(prefix)
                total.keys += bool(size.size_bytes)
                total.size_bytes += size.size_bytes
                total.history_size_bytes += size.history_size_bytes
            keys_left -= 1
            if size.until_revision or not keys_left or size_left <= 0 or slicer.due:
                page.next.key = size.key if size.until_revision else size.key + b"\0"
                page.next.after_revision = size.until_revision
                break
        else:
            page.ClearField("next")
            break
    page.partial = _readable(node, whole) != (whole,)
    page.state_size_bytes = node.state.size_bytes
    page.state_size_bytes_max = node.limits.state_size_bytes_max
    return page
