"""Lists services and instances a page at a time, for every interface. Call `catch_up` first."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Generic, NamedTuple, TypeVar

from coordinator.catalog.instances import Instance
from coordinator.catalog.interface import Services
from coordinator.errors import invalid
from coordinator.node.interface import Node
from coordinator.node.serving.requests import ITEM_OVERHEAD_BYTES, fit
from coordinator.work.steps import Pace

PAGE_LENGTH_MAX = 1_000
"""Services or instances in one reply."""

SLICE_INSTANCES = 256
"""Instances that are processed in one step: at most about a millisecond."""

ItemT = TypeVar("ItemT")


@dataclass(frozen=True, slots=True)
class InstanceFilter:
    """Selects instances; empty fields select all."""

    healthy: bool = False
    tag: str = ""
    zone: str = ""
    status: str = ""
    text: str = ""
    """A part of the id or the address, in lower case."""

    def __call__(self, instance: Instance | None) -> bool:
        """Returns whether the instance exists and matches."""
        return (
            instance is not None
            and (not self.healthy or instance.healthy)
            and (not self.tag or self.tag in instance.tags)
            and (not self.zone or self.zone == instance.zone)
            and (not self.status or self.status == instance.state.status)
            and (not self.text or self.text in f"{instance.full_id} {instance.address}".lower())
        )


class Summary(NamedTuple):
    """A service, with the numbers of its instances."""

    name: str
    instances: int
    healthy: int
    warning: int


@dataclass(frozen=True)
class Page(Generic[ItemT]):
    """A part of a list, as it was at one revision."""

    revision: int
    items: list[ItemT]
    next: str
    """The token of the next page; empty: this is the last one."""


async def catch_up(
    node: Node, catalog: Services, deadline: float, *, local: bool, min_revision: int = 0
) -> None:
    """Waits until the catalog shows all that a read at this moment must see. Raises RequestError."""
    await node.read(local=local, min_revision=min_revision, deadline=deadline)
    # For a local read, too: a client then sees what it wrote through this member.
    await catalog.reach(node.state.revision, deadline)


async def list_services(catalog: Services, node: Node, token: str, limit: int) -> Page[Summary]:
    """Returns services in ascending order of name. `token`: see `Page.next`. `limit` 0: the largest page."""
    names, revision = catalog.services(), catalog.seen
    start = bisect_right(names, token) if token else 0
    wanted = names[start : start + _page_length(limit)]
    sizes = (len(name) + ITEM_OVERHEAD_BYTES for name in wanted)
    wanted = wanted[: fit(sizes, node.limits.range_reply_size_bytes_max)]
    # Collected without giving way to other tasks, so that all is of one revision. Counting may take longer.
    found = [(name, catalog.service(name)) for name in wanted]
    summaries, pace = [], Pace(node.user)
    for name, instances in found:
        healthy = warning = 0
        for part in slices(instances):
            healthy += sum(instance.healthy for instance in part)
            warning += sum(instance.state.status == "warning" for instance in part)
            await pace.step()
        summaries.append(Summary(name, len(instances), healthy, warning))
    return Page(revision, summaries, wanted[-1] if start + len(wanted) < len(names) else "")


async def list_instances(
    catalog: Services,
    node: Node,
    service: str,
    matches: InstanceFilter,
    after: tuple[int, str],
    limit: int,
    *,
    convert: Callable[[Instance], ItemT],
    size_of: Callable[[ItemT], int],
) -> Page[ItemT]:
    """Returns the instances of a service in order of registration. `after`: see `place_of`.

    `convert`: to the form of the interface. `size_of`: returns the bytes that the result takes in a reply.
    """
    instances, revision = catalog.service(service), catalog.seen
    items, size, last, limit = list[ItemT](), 0, "", _page_length(limit)
    start = bisect_right(instances, after, key=lambda instance: instance.place)
    pace = Pace(node.user)
    for part in slices(instances, start):
        for instance in filter(matches, part):
            item = convert(instance)
            size += size_of(item) + ITEM_OVERHEAD_BYTES
            if len(items) == limit or (items and size > node.limits.range_reply_size_bytes_max):
                return Page(revision, items, last)
            items.append(item)
            last = f"{instance.create_revision}/{instance.id}"
        await pace.step()
    return Page(revision, items, "")


def place_of(token: str) -> tuple[int, str]:
    """Returns the `Instance.place` after which the page with this token begins. Raises RequestError."""
    if not token:
        return 0, ""
    revision, slash, id = token.partition("/")
    if not slash or not (revision.isascii() and revision.isdigit() and len(revision) < 20):
        raise invalid("page_token", "is not one that an earlier page came with")
    return int(revision), id


def _page_length(limit: int) -> int:
    return min(limit or PAGE_LENGTH_MAX, PAGE_LENGTH_MAX)


def slices(instances: Sequence[Instance], start: int = 0) -> Iterator[Sequence[Instance]]:
    """Yields the instances for each step."""
    for position in range(start, len(instances), SLICE_INSTANCES):
        yield instances[position : position + SLICE_INSTANCES]
