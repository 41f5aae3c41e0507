"""Tables of all services and of all machines. The node filters and sorts them, so a client needs only one page."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain
from operator import attrgetter, itemgetter
from typing import Annotated, Any, Literal, NamedTuple, get_args

from msgspec import UNSET, Meta, Struct, UnsetType
from msgspec.structs import replace

from coordinator.catalog.instances import Instance
from coordinator.catalog.reading.groups import Group
from coordinator.catalog.reading.listing import SLICE_INSTANCES
from coordinator.catalog.reading.overall_health import overall_health
from coordinator.catalog.reading.subscriptions import EVERY
from coordinator.catalog.writing import machines
from coordinator.gateways.rest.instance_details import interface_of
from coordinator.gateways.rest.services import VALUES_SHOWN, count_some
from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.catalog_reads import (
    DisplayNames,
    StateCounts,
    catch_up,
    display_names,
)
from coordinator.http_framework.endpoints import Endpoint
from coordinator.http_framework.paging import HasNext, Next, number_of
from coordinator.http_framework.selection import Search, finds
from coordinator.plugins.interface import User
from coordinator.work.steps import TimeSlicer
from coordinator_common.services.service_rules import OPERATORS_STATUSES

VALUES_IN_ROW = 8
VALUE_LENGTH_MAX = 128
"""The maximum length of a tag in a row. Longer tags are left out of the row's counts of instances per tag."""

Health = Literal[
    "dead", "down", "unavailable", "degraded", "reduced", "drained", "empty", "healthy"
]
"""The possible values of a row's health, the most urgent first."""
_HEALTHS = get_args(Health)

Partial = Annotated[
    bool,
    Meta(
        description="True if the caller lacks the right to see all services, so that the reply may be incomplete."
    ),
]


class Row(Struct, kw_only=True):
    """A table row that summarises a service or a machine. docs/reference/services.md explains the field `health`."""

    name: Annotated[
        str, Meta(description="The name of the service, or the address of the machine.")
    ]
    health: Annotated[Health, Meta(description="The overall health of the instances.")]
    instances: Annotated[int, Meta(description="The number of instances.")]
    healthy: Annotated[
        int, Meta(description="The number of instances that are `passing` or `warning`.")
    ]
    states: StateCounts
    interfaces: Annotated[
        dict[str, int], Meta(description="The number of instances by the API that registered them.")
    ]
    versions: (
        Annotated[
            dict[str, int],
            Meta(
                description="Maps each version to the number of the service's instances with that version. Only the 8 "
                "versions with the most instances are listed. The field is present only if the row describes a "
                "service."
            ),
        ]
        | UnsetType
    ) = UNSET
    tags: (
        Annotated[
            dict[str, int],
            Meta(
                description="Maps each tag to the number of the service's instances with that tag. Only the 8 tags "
                "with the most instances are listed. The field is present only if the row describes a service."
            ),
        ]
        | UnsetType
    ) = UNSET
    services: (
        Annotated[
            dict[str, int],
            Meta(
                description="Maps each service to the number of the machine's instances that belong to that service. "
                "Only the 8 services with the most instances are listed. The field is present only if the row "
                "describes a machine."
            ),
        ]
        | UnsetType
    ) = UNSET
    names: (
        Annotated[
            list[str],
            Meta(
                description="The names that the instances on this machine report for it. The field is missing if "
                "the row describes a service."
            ),
        ]
        | UnsetType
    ) = UNSET
    more: Annotated[
        dict[str, int],
        Meta(
            description="The fields `versions`, `tags`, `services` and `names` list at most 8 values each. This field "
            "says how many values each of them omits."
        ),
    ] = {}


class TableQuery(Struct, kw_only=True):
    """Parameters for filtering and sorting a table."""

    search: Search = ""
    text: Search = ""
    health: Annotated[Health | None, Meta(description="Return only rows with this health.")] = None
    tag: Annotated[
        str,
        Meta(
            description="Return only the services or machines with an instance that has this tag."
        ),
    ] = ""
    interface: Annotated[
        str,
        Meta(
            description="Return only the services or machines with an instance that was registered through this API, "
            "such as `consul`."
        ),
    ] = ""
    sort: Annotated[
        Literal["health", "name", "instances", "versions"],
        Meta(
            description="The column to sort by. The worst health and the highest counts come first."
        ),
    ] = "health"
    reverse: Annotated[bool, Meta(description="Reverse the order.")] = False
    limit: Annotated[
        int, Meta(ge=1, le=200, description="The maximum number of rows on a page.")
    ] = 50
    next: Next | None = None


class Table(Struct, kw_only=True):
    """One page of the table of services or of the table of machines.

    All counts but `matching` ignore the filters, and cover the whole table.
    """

    rows: Annotated[list[Row], Meta(description="The rows of this page.")]
    matching: Annotated[
        int, Meta(description="The number of rows, on all pages, that pass the filters.")
    ]
    healths: Annotated[
        dict[str, int],
        Meta(
            description="Maps each value of the rows' field `health` to the number of rows that have this value."
        ),
    ]
    interfaces: Annotated[
        dict[str, int],
        Meta(
            description="For each API, the number of services or machines in the table that have an instance that "
            "was registered through that API."
        ),
    ]
    tags: Annotated[
        dict[str, int],
        Meta(
            description="Maps each of the 200 most frequent tags to the number of services or machines in the "
            "table that have an instance with this tag."
        ),
    ]
    partial: Partial
    display_names: DisplayNames | UnsetType = UNSET
    next: HasNext | UnsetType = UNSET


class _Entry(NamedTuple):
    """A row, with the values that it is filtered and sorted by."""

    row: Row
    order: tuple[int, bytes, str]
    tags: Counter[str]
    versions: int
    text: str


_ORDERS: dict[str, Callable[[_Entry], tuple[Any, ...]]] = {
    "health": lambda entry: (_HEALTHS.index(entry.row.health), entry.order),
    "name": lambda entry: entry.order,
    "instances": lambda entry: (-entry.row.instances, entry.order),
    "versions": lambda entry: (-entry.versions, entry.order),
}


def _health(states: Counter[str], *, of_machine: bool) -> Health:
    # This includes a machine without instances, because only its drain lists it.
    if of_machine and states.total() == sum(states[status] for status in OPERATORS_STATUSES):
        return "drained"
    return overall_health(states)


class Tables:
    """The endpoints for the table of services and the table of machines."""

    def __init__(self, system: User) -> None:
        """`system` must have the right to see all services, and the session of every instance."""
        self._system = system
        self.endpoints = (
            Endpoint("GET", "/overview/services", self.list_service_rows),
            Endpoint("GET", "/machines", self.list_machines),
        )

    async def list_service_rows(self, call: HttpCall, query: TableQuery) -> Table:
        """Returns a table of the services. By default, the services with the worst `health` come first.

        `search` matches a service's name, and its most frequent versions and tags, which the reply lists in `versions`
        and `tags`. `text` matches all of these, and also the fields `health`, `states` and `interfaces`.

        A service that has lost all its instances has the health `dead` if those instances failed, and `empty` if they
        did not.
        """
        start = number_of(query.next)
        await catch_up(call)
        catalog, entries, slicer = call.caller.catalog, [], TimeSlicer(call.node.user)
        dead, groups, build = catalog.dead(), {**catalog.grouped("service")}, self._of_service
        for name in dict.fromkeys((*catalog.services(), *catalog.emptied(), *dead)):
            entry = await (groups.get(name) or Group()).awaited(build, name)
            if name in dead and not entry.row.instances:
                entry = entry._replace(row=replace(entry.row, health="dead"))
            entries.append(entry)
            if slicer.due:
                await slicer.pause()
        return await _table(call, query, start, entries)

    async def list_machines(self, call: HttpCall, query: TableQuery) -> Table:
        """Returns a table of the machines. By default, the machines with the worst `health` come first.

        `search` finds machines by address, by name, or by a service that runs on them. `text` also finds them by the
        fields `health`, `states` and `interfaces`.
        """
        start = number_of(query.next)
        await catch_up(call)
        groups, drained = await machines.list_machines(call.caller.catalog, call.node)
        entries, slicer, build = [], TimeSlicer(call.node.user), self._of_machine
        for address, group in groups.items():
            entries.append(await group.awaited(build, address, drained.get(address, ())))
            if slicer.due:
                await slicer.pause()
        return await _table(call, query, start, entries)

    async def _of_service(self, group: Group, name: str) -> _Entry:
        return await self._entry(name, group)

    async def _of_machine(self, group: Group, address: str, recorded: Sequence[str]) -> _Entry:
        machine = await machines.machine_of(self._system.node, address, group, recorded)
        return await self._entry(address, machine.instances, [*machine.all_names])

    async def _entry(
        self, name: str, instances: Sequence[Instance], names: list[str] | None = None
    ) -> _Entry:
        """Builds the row of a machine or a service. `names` are the machine's names, and None for a service.

        A row depends only on its instances, so all users who see these share it.
        """
        states, interfaces, versions, tags, services = (Counter[str]() for _ in range(5))
        spelled, slicer = set[str](), TimeSlicer(self._system.node.user)
        for instance in instances:
            states[instance.state.status] += 1
            services[instance.service] += 1
            spelled.add(instance.name)
            count_some(interfaces, [interface_of(self._system.node, instance) or "native"])
            count_some(versions, [instance.version])
            count_some(
                tags, (tag for tag in dict.fromkeys(instance.tags) if len(tag) <= VALUE_LENGTH_MAX)
            )
            await slicer.step()
        row = Row(
            name=name,
            health=_health(states, of_machine=names is not None),
            instances=len(instances),
            healthy=states["passing"] + states["warning"],
            states=states,
            interfaces=_most(interfaces),
        )
        words: Iterable[str]
        display_name = self._system.catalog.display_name
        if names is None:
            row.versions, row.tags = _most(versions), _most(tags)
            cut, words = (
                {"versions": versions, "tags": tags},
                (display_name(name), *row.versions, *row.tags),
            )
        else:
            row.services, row.names = _most(services), names[:VALUES_IN_ROW]
            cut = {"services": services, "names": Counter(names)}
            words = (", ".join(names), *services, *spelled)
        row.more = {k: len(v) - VALUES_IN_ROW for k, v in cut.items() if len(v) > VALUES_IN_ROW}
        order = (
            (0, display_name(name).lower().encode(), name)
            if names is None
            else machines.order_of(name)
        )
        return _Entry(row, order, tags, len(versions), "\n".join((name, *words)))


def _terms(row: Row) -> Iterator[str]:
    """Yields the search terms of a row: its health, states and interfaces, and the dashboard's phrases for them."""
    yield from (row.health, *row.states, *row.interfaces)
    yield from (f"{count:,} {state}" for state, count in row.states.items())
    yield f"{row.healthy:,} of {row.instances:,} healthy"
    if row.health == "empty":
        yield "without instances"


def _most(counts: Counter[str], count: int = VALUES_IN_ROW) -> dict[str, int]:
    return dict(counts.most_common(count))


def _passes(query: TableQuery, entry: _Entry) -> bool:
    row = entry.row
    return (
        finds(query.search, [entry.text])
        and finds(query.text, [entry.text], _terms(row))
        and query.health in (None, row.health)
        and (not query.tag or query.tag in entry.tags)
        and (not query.interface or query.interface in row.interfaces)
    )


def _slices(entries: list[_Entry]) -> Iterator[list[_Entry]]:
    """Yields the entries in parts that are quick to process. An entry with many instances may have many tags."""
    start = size = 0
    for end, entry in enumerate(entries, 1):
        if (size := size + 1 + entry.row.instances) >= 2 * SLICE_INSTANCES or end == len(entries):
            yield entries[start:end]
            start, size = end, 0


async def _table(call: HttpCall, query: TableQuery, start: int, entries: list[_Entry]) -> Table:
    healths, interfaces, tags = Counter[str](), Counter[str](), Counter[str]()
    order, slicer = _ORDERS[query.sort], TimeSlicer(call.node.user)
    filtered = query.search or query.text or query.health or query.tag or query.interface
    first: list[tuple[tuple[Any, ...], Row]] = []
    matching, end = 0, start + query.limit
    for part in _slices(entries):
        healths.update(map(attrgetter("row.health"), part))
        count_some(interfaces, chain.from_iterable(map(attrgetter("row.interfaces"), part)))
        count_some(tags, chain.from_iterable(map(attrgetter("tags"), part)))
        found = [entry for entry in part if _passes(query, entry)] if filtered else part
        matching += len(found)
        # Only the rows up to the end of the page are kept sorted. The sort keys are unique.
        first += [(order(entry), entry.row) for entry in found]
        first.sort(key=itemgetter(0), reverse=query.reverse)
        del first[end:]
        await slicer.step()
    rows = [row for _, row in first[start:]]
    services = (name for row in rows for name in row.services or (row.name,))
    return Table(
        rows=rows,
        display_names=await display_names(call, services),
        matching=matching,
        healths={health: healths[health] for health in _HEALTHS if healths[health]},
        interfaces=_most(interfaces, VALUES_SHOWN),
        tags=_most(tags, VALUES_SHOWN),
        partial=not call.caller.catalog.shows(EVERY),
        next=str(end) if end < matching else UNSET,
    )
