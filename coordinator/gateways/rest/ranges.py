"""The HTTP endpoints that read many keys at once: ranges, and the children of a path."""

from collections.abc import Iterator
from heapq import merge
from typing import Annotated

from msgspec import UNSET, Meta, Struct, UnsetType

from coordinator.errors import invalid
from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.endpoints import Endpoint
from coordinator.http_framework.paging import HasNext, Limit, Next, position_of, token_of
from coordinator.http_framework.selection import AtRevision, Local, Prefix, ValueLimit
from coordinator.http_framework.values import Entry, ReadRevision, entry, text_of
from coordinator.node.interface import Node
from coordinator.node.serving.failures import unwrap
from coordinator.state.commands import Range, Selector
from coordinator.state.results import RangeResult
from coordinator.state.view import with_prefix

SEPARATOR = b"/"


class RangeQuery(Struct, kw_only=True):
    """Parameters for reading keys. Without `prefix`, `start` and `end`, all keys are read."""

    prefix: Prefix | None = None
    start: Annotated[bytes, Meta(description="The first key of the range.")] | None = None
    end: Annotated[bytes, Meta(description="The exclusive end of the range.")] | None = None
    limit: Limit = 500
    next: Next | None = None
    keys_only: Annotated[bool, Meta(description="Leave out the values.")] = False
    value_limit: ValueLimit | None = None
    revision: AtRevision = 0
    local: Local = False


class Entries(Struct, kw_only=True):
    """A page of keys in ascending order."""

    revision: Annotated[int, Meta(description="The revision at which the keys were read.")]
    entries: Annotated[list[Entry], Meta(description="The keys of this page.")]
    count: Annotated[
        int, Meta(description="The number of keys on this page and all following pages.")
    ]
    next: HasNext | UnsetType = UNSET


class ChildrenQuery(Struct, kw_only=True):
    """Parameters for listing the children of a path."""

    path: Annotated[
        bytes,
        Meta(
            description="The path whose children are listed, such as `/config`. A `/` is appended unless the "
            "path is empty or already ends with one."
        ),
    ] = SEPARATOR
    limit: Limit = 500
    next: Next | None = None
    local: Local = False


class Child(Struct, kw_only=True):
    """A child of a path. Its name is the segment that follows the path, up to the next slash."""

    name: Annotated[str, Meta(description="The child's name, if it is UTF-8 text.")] | UnsetType = (
        UNSET
    )
    name_base64: (
        Annotated[
            str, Meta(description="The child's name in base64, for a name that is not UTF-8 text.")
        ]
        | UnsetType
    ) = UNSET
    key: Annotated[bool, Meta(description="Whether a key exists at exactly the child's path.")]
    children: Annotated[
        bool,
        Meta(
            description="Whether any keys exist below the child's path, as the key `/a/b/c` is below `/a/b`."
        ),
    ]


class Children(Struct, kw_only=True):
    """The children of a path."""

    revision: ReadRevision
    children: Annotated[list[Child], Meta(description="The children of this page.")]
    next: HasNext | UnsetType = UNSET


async def read_range(call: HttpCall, query: RangeQuery) -> Entries:
    """Returns keys in ascending order, a page at a time."""
    node = call.node
    if query.start is None and query.end is None:
        selector = with_prefix(query.prefix or b"")
    elif query.prefix is not None:
        raise invalid("prefix", "excludes start and end")
    else:
        selector = Selector(query.start or b"", query.end or b"")
    after = position_of(query.next)
    await call.read(local=query.local)
    # Read the values even for `keys_only`, because each entry reports the size of its value.
    wanted = Range(selector, query.revision, query.limit, start_after=after)
    result = _read(node, wanted, None if query.keys_only else _size_max(node), counted=True)
    return Entries(
        revision=query.revision or node.state.revision,
        entries=[
            entry(kv, keys_only=query.keys_only, value_size_max=query.value_limit)
            for kv in result.kvs
        ],
        count=result.count,
        next=token_of(result.kvs[-1].key) if result.more else UNSET,
    )


def _size_max(node: Node) -> int:
    return node.limits.range_reply_size_bytes_max


def _read(
    node: Node, query: Range, size_max: int | None = None, *, counted: bool = False
) -> RangeResult:
    return unwrap(node.state.range(query, size_max, counted=counted, archived=True))


async def read_children(call: HttpCall, query: ChildrenQuery) -> Children:
    """Returns the children of a path, a page at a time.

    The time to read a page does not depend on the total number of children.
    """
    node, path = call.node, query.path
    prefix = path if not path or path.endswith(SEPARATOR) else path + SEPARATOR
    after = position_of(query.next)
    selector = with_prefix(prefix)
    await call.read(local=query.local)
    wanted = Range(
        selector, limit=query.limit, keys_only=True, delimiter=SEPARATOR, start_after=after
    )
    result = _read(node, wanted, _size_max(node))
    found = list(merge((kv.key for kv in result.kvs), result.children))
    return Children(
        revision=node.state.revision,
        children=list(_children(node, found, len(prefix), more=result.more)),
        next=token_of(found[-1]) if result.more else UNSET,
    )


def _children(node: Node, found: list[bytes], prefix_size: int, *, more: bool) -> Iterator[Child]:
    """Yields the children for `found`, which contains keys and key prefixes that end with a slash.

    `more` says whether another page follows.
    """
    listed = set(found)
    for item in found:
        if item.endswith(SEPARATOR) and len(item) > prefix_size:
            if node.state.get(item[:-1]) is not None:
                # This child is also a key. The key sorts before the prefix, so the child is already listed.
                continue
            child = Child(key=False, children=True)
            name = item[prefix_size:-1]
        else:
            below = item + SEPARATOR
            if more and below > found[-1]:
                wanted = Range(with_prefix(below), limit=1)
                children = bool(_read(node, wanted).kvs)
            else:
                children = below in listed
            child = Child(key=True, children=children)
            name = item[prefix_size:]
        child.name, child.name_base64 = text_of(name)
        yield child


ENDPOINTS = (
    Endpoint("GET", "/range", read_range),
    Endpoint("GET", "/children", read_children),
)
