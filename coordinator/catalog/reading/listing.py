"""Lists services and instances a page at a time, for all APIs.

Call `catch_up` before listing, so that the catalog is as fresh as the request demands.
"""

from bisect import bisect_right
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import batched, chain, groupby
from operator import attrgetter
from typing import NamedTuple

from coordinator.catalog.instances import Instance
from coordinator.catalog.interface import Services
from coordinator.catalog.reading.audience import BALANCERS, Audience
from coordinator.catalog.reading.endpoints import is_last_resort
from coordinator.catalog.reading.groups import NOBODY, Group
from coordinator.catalog.reading.overall_health import ServiceHealth, overall_health
from coordinator.catalog.reading.subscriptions import Change, Step, Surroundings
from coordinator.errors import invalid
from coordinator.node.interface import Node
from coordinator.node.serving.requests import ITEM_OVERHEAD_BYTES, fit
from coordinator.state.model import Cause
from coordinator.work.steps import TimeSlicer
from coordinator_common.services.service_rules import HEALTHY

PAGE_LENGTH_MAX = 1_000
"""The largest number of services or instances in one reply."""

SLICE_INSTANCES = 256
"""How many instances are processed between two chances to yield to the event loop.

Processing this many instances takes at most about a millisecond.
"""

_ATTENTION = {"critical": 0, "unknown": 1, "warning": 2, "passing": 4}
"""The ranks of statuses, in the order in which instances need attention."""
_OUT_OF_SERVICE = 3
"""The rank of all other statuses, such as `starting` and `draining`."""
_RANK_STEP = 10**18
"""This is more than any revision, so one number in a page token can hold both a rank and a revision."""


@dataclass(frozen=True, slots=True)
class InstanceFilter:
    """A filter for instances. A field that is empty or False does not restrict the selection."""

    healthy: bool = False
    """If true, selects only the instances that a caller should use, by the rule of `endpoints.choose`."""
    tag: str = ""
    zone: str = ""
    status: str = ""
    condition: Callable[[Instance], bool] | None = None
    """A further test that an instance must pass."""
    audience: Audience = BALANCERS
    last_resort: bool = False
    """Whether no instance is healthy, so that the filter `healthy` selects the *spare* instances instead.

    A spare instance has lost its session, but the cluster keeps it as a last resort. `among` sets this field.
    """

    def source(self, catalog: Services, service: str) -> tuple[Instance, ...]:
        """Returns the list from which this filter selects: a service's instances, or the proxies that replace them."""
        return self.audience.published(catalog, service)

    def widened(self, step: Step) -> InstanceFilter:
        """Returns a filter that selects the same changes of `step`, but is equal for as many clients as possible.

        `step` has the changes of one revision, and caches their encoding for each filter. A filter contains the
        client's address, which only matters if the client is one of the service's proxies. In all other cases, the
        returned filter has no address, so that clients share the cached encoding.
        """
        if not self.audience.address:
            return self
        services = step.surroundings.values()
        proxies = (proxy for each in services for proxy in (*each.proxies_before, *each.proxies))
        return replace(self, audience=self.audience.widened(proxies))

    def among(self, instances: Sequence[Instance]) -> InstanceFilter:
        """Returns this filter with `last_resort` set as needed for `instances`, which are all instances of one service.

        Whether a spare instance is selected depends on the other instances: it is selected only if no instance is
        healthy.
        """
        spares = self.healthy and is_last_resort(instances, self.tag, self.zone)
        return replace(self, last_resort=True) if spares else self

    def __call__(self, instance: Instance | None) -> bool:
        """Returns whether the instance exists and matches."""
        return (
            instance is not None
            and (not self.healthy or (instance.spare if self.last_resort else instance.healthy))
            and (not self.tag or self.tag in instance.tags)
            and (not self.zone or self.zone == instance.zone)
            and (not self.status or self.status == instance.state.status)
            and (self.condition is None or self.condition(instance))
        )


Seen = tuple[Change, bool, bool]
"""A tuple of a change and two flags: whether a filter selects the instance before the change, and after it."""


def seen_changes(step: Step, matches: InstanceFilter) -> Iterator[Seen]:
    """Yields the changes of one revision as a client with this filter sees them, grouped by service.

    An instance may enter or leave the client's list although it has not changed itself, as when the service gets a
    proxy, which clients then use in place of all instances.
    """
    around = dict(step.surroundings) if matches.healthy or matches.audience.proxies else {}
    for service, changes in groupby(step.changes, lambda change: change.instance.service):
        if service in around:
            yield from _seen_within(around.pop(service), list(changes), matches)
        else:
            yield from ((c, matches(c.before), matches(c.after)) for c in changes)
    for each in around.values():
        yield from _seen_within(each, [], matches)


def _seen_within(
    around: Surroundings, changes: list[Change], matches: InstanceFilter
) -> Iterator[Seen]:
    by_id = {change.instance.id: change for change in changes}
    old_instances = [
        *(each for each in around.instances if each.id not in by_id),
        *(change.before for change in changes if change.before is not None),
    ]
    gets_proxies = matches.audience.gets_proxies
    old_proxies = (
        around.proxies_before if gets_proxies(around.proxies_before, old_instances) else ()
    )
    proxies = around.proxies if gets_proxies(around.proxies, around.instances) else ()
    before, after = old_proxies or old_instances, proxies or around.instances
    was, now = matches.among(before), matches.among(after)
    if was == now and not old_proxies and not proxies:
        yield from ((c, was(c.before), now(c.after)) for c in changes)
        return
    left, kept = {each.id: each for each in before}, {each.id for each in after}
    for id, old in left.items():
        if id not in kept:
            cause = by_id[id].cause if id in by_id and not old.proxy else Cause.NONE
            yield Change(old, None, cause), was(old), False
    for new in after:
        former = left.get(new.id)
        listed = was(former), now(new)
        # An instance that stays listed and has not changed is of no interest to the client. It is yielded anyway, with
        # both flags False, which makes the caller ignore it. That gives the caller a chance to yield to the event loop
        # during a long series of such instances.
        yield (
            Change(former, new, Cause.NONE),
            *((False, False) if all(listed) and former == new else listed),
        )


class Summary(NamedTuple):
    """A service's name and health, with the numbers of its instances: in total, healthy, and `warning`."""

    name: str
    instances: int
    healthy: int
    warning: int
    health: ServiceHealth


@dataclass(frozen=True)
class Page[ItemT]:
    """One page of a list, as the list was at one revision."""

    revision: int
    items: list[ItemT]
    next: str
    """The token of the next page; empty if this is the last page."""


async def catch_up(
    node: Node, catalog: Services, deadline: float, *, local: bool, min_revision: int = 0
) -> None:
    """Waits until the catalog reflects every write that a read at this moment must see. Raises RequestError."""
    await node.read(local=local, min_revision=min_revision, deadline=deadline)
    # A local read also waits for the catalog, so that a client sees what it wrote through this member.
    await catalog.reach(node.state.revision, deadline)


async def list_services(catalog: Services, node: Node, token: str, limit: int) -> Page[Summary]:
    """Returns a page of services, in ascending order of name.

    `token` is the `Page.next` of the previous page, or empty for the first page. A `limit` of 0 means the largest page.
    """
    names, revision = catalog.services(), catalog.seen
    start = bisect_right(names, token) if token else 0
    wanted = names[start : start + _page_length(limit)]
    sizes = (len(name) + ITEM_OVERHEAD_BYTES for name in wanted)
    wanted = wanted[: fit(sizes, node.limits.range_reply_size_bytes_max)]
    # The instances are collected without yielding to other tasks, so that they are all of one revision.
    groups = catalog.grouped("service")
    summaries, slicer = [], TimeSlicer(node.user)
    for name, instances in [(name, groups.get(name, NOBODY)) for name in wanted]:
        summaries.append(instances.derived(_summary, name))
        if slicer.due:
            await slicer.pause()
    return Page(revision, summaries, wanted[-1] if start + len(wanted) < len(names) else "")


def _summary(instances: Group, name: str) -> Summary:
    statuses = Counter(map(attrgetter("state.status"), instances))
    healthy, health = sum(statuses[each] for each in HEALTHY), overall_health(statuses)
    return Summary(name, len(instances), healthy, statuses["warning"], health)


async def display_names(catalog: Services, user: str, names: Iterable[str]) -> dict[str, str]:
    """Returns the display names of services, by the normalised names that are used in keys.

    A display name is the spelling with which the service was registered. Services for which the two names are equal are
    left out.

    If instances differ in their spelling, the oldest one counts. A service without instances keeps the name of its last
    one, and a dead service keeps it through restarts if it has at most 350 bytes. A service of which no instance is
    known has no display name, for example in a role that was granted in advance.
    """
    found, slicer = {}, TimeSlicer(user)
    for name in names:
        if (registered := catalog.display_name(name)) != name:
            found[name] = registered
        if slicer.due:
            await slicer.pause()
    return found


async def list_instances[ItemT](
    catalog: Services,
    node: Node,
    service: str,
    matches: InstanceFilter,
    after: tuple[int, str],
    limit: int,
    *,
    convert: Callable[[Instance], ItemT],
    size_of: Callable[[ItemT], int],
    attention_first: bool = False,
) -> Page[ItemT]:
    """Returns a page of a service's instances, in order of registration or in that of `by_attention`.

    The page begins after the position `after`, which `place_of` reads from a page token. `convert` turns an instance
    into an item in the form of the calling API. `size_of` returns the number of bytes that an item takes in a reply.
    """
    instances, revision = matches.source(catalog, service), catalog.seen
    matches = matches.among(instances)
    items, size, last, limit = list[ItemT](), 0, after, _page_length(limit)
    slicer = TimeSlicer(node.user)
    if attention_first:
        instances = await by_attention(instances, slicer)
    place = _ranked_place if attention_first else attrgetter("place")
    for instance in instances[bisect_right(instances, after, key=place) :]:
        if matches(instance):
            item = convert(instance)
            size += size_of(item) + ITEM_OVERHEAD_BYTES
            if len(items) == limit or (items and size > node.limits.range_reply_size_bytes_max):
                return Page(revision, items, "{}/{}".format(*last))
            items.append(item)
            last = place(instance)
        if slicer.due:
            await slicer.pause()
    return Page(revision, items, "")


async def by_attention(instances: Sequence[Instance], slicer: TimeSlicer) -> tuple[Instance, ...]:
    """Returns the instances with those first that need attention. Those of equal rank keep their order."""
    ranks: dict[int, list[Instance]] = {}
    for part in slices(instances):
        for instance in part:
            ranks.setdefault(_rank(instance), []).append(instance)
        await slicer.step()
    return tuple(chain.from_iterable(ranks[rank] for rank in sorted(ranks)))


def _rank(instance: Instance) -> int:
    return _ATTENTION.get(instance.state.status, _OUT_OF_SERVICE)


def _ranked_place(instance: Instance) -> tuple[int, str]:
    return _rank(instance) * _RANK_STEP + instance.create_revision, instance.id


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


def slices(instances: Sequence[Instance]) -> Iterator[Sequence[Instance]]:
    """Yields the instances in slices of at most SLICE_INSTANCES."""
    return batched(instances, SLICE_INSTANCES, strict=False)
