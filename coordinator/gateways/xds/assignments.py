"""Builds xDS assignments, which list the endpoints of a service, grouped by zone and weight.

All callers in the same zone share one assignment.

Clients ignore the weights of endpoints, but respect the weights of localities (xDS's groups of endpoints). So the
endpoints with the same weight form one locality. Clients also reject a whole assignment if even one endpoint has a host
name instead of an IP address, or if an address is listed twice.
"""

from collections import Counter, defaultdict
from dataclasses import dataclass, field
from typing import NamedTuple

from coordinator.catalog.instances import Instance
from coordinator.catalog.reading.endpoints import EndpointList
from coordinator.gateways.xds import resources
from coordinator.gateways.xds.reports import Reports
from coordinator.net.protobuf import EncodedMessage
from coordinator.work.lock import TurnLock
from coordinator.work.steps import TimeSlicer
from coordinator_common.services.service_rules import WEIGHT_DEFAULT

ENDPOINTS_MAX = 10_000
"""The maximum number of endpoints in an assignment.

There is a limit because clients connect to every endpoint, and because the sum of the weights must fit into 31 bits.
"""
ZONES_MAX = 64
"""The maximum number of zones for which callers prefer the endpoints in their own zone.

There is a limit because each zone needs a separately encoded assignment. If a service has more zones, all its callers
get the same assignment.
"""
EJECTION_KEY = "xds-ejection"
"""The metadata key that enables outlier detection, if all endpoints set it to `on`.

Outlier detection is off by default because clients count an application's own errors as failures of the endpoint.
"""

_LOOPBACK = 0x7F000001
_NEAR, _FAR, _WEIGHTLESS = range(3)
_MAPPED = bytes(10) + b"\xff\xff"
"""The prefix of an IPv4-mapped IPv6 address."""


@dataclass(slots=True)
class Assignment:
    """An encoded ClusterLoadAssignment, which lists the endpoints of a gRPC target, such as `xds:///payments`."""

    content: bytes
    """The encoded fields of the resource, except for its name."""
    priorities: dict[tuple[str, str], int] = field(default_factory=dict)
    """The priority of each locality, by its zone and name."""
    ejects: bool = False
    """Whether clients stop calling endpoints whose calls fail (outlier detection)."""
    _last: tuple[str, EncodedMessage] | None = field(default=None, compare=False)

    @property
    def reachable(self) -> bool:
        """Whether the assignment has at least one endpoint."""
        return bool(self.priorities)

    async def vacating(self, old: Assignment, slicer: TimeSlicer) -> Assignment:
        """Returns this assignment plus the localities that only `old` has (DESIGN.md, "Instances that return").

        Each added locality has only a placeholder that refuses connections: port 0 of a loopback address. This makes
        the client close its connections to the locality's former endpoints.
        """
        gone = old.priorities.keys() - self.priorities.keys()
        if not gone:
            return self
        # Across updates, clients identify a priority level by the localities in it, not by its number. So put each
        # dropped locality on the level that now has the other localities of its old level. If all of those were dropped
        # too, add a level with the lowest priority, so that clients try all real endpoints first.
        moved = {old.priorities[k]: self.priorities[k] for k in old.priorities.keys() - gone}
        used, parts = set(self.priorities.values()), [self.content]
        for number, (zone, name) in enumerate(gone):
            priority = moved.setdefault(old.priorities[zone, name], len(used))
            used.add(priority)
            nobody = resources.endpoint((_LOOPBACK + number).to_bytes(4), 0)
            parts.append(resources.locality(zone, name, priority, 1, [nobody]))
            await slicer.step()
        return Assignment(b"".join(parts), self.priorities, self.ejects)

    def response(self, name: str, revision: int) -> EncodedMessage:
        """Returns the xDS response that carries this assignment under the target name `name`.

        Different spellings of a name can share an assignment. Only the response for the last `name` is cached.
        """
        if self._last is None or self._last[0] != name:
            named = resources.resource(resources.ASSIGNMENT, name, self.content)
            self._last = name, resources.response(resources.ASSIGNMENT, str(revision), (named,))
        return self._last[1]


class _Endpoint(NamedTuple):
    zone: str
    weight: int
    encoded: bytes
    ejectable: bool


async def assignment_of(
    found: EndpointList, zone: str, renamed: bool, user: str, reports: Reports
) -> Assignment:
    """Returns the assignment for clients in `zone`.

    With `renamed`, each locality's name has a suffix, so that clients take it for a new locality (DESIGN.md,
    "Instances that return").

    The first call builds and caches the assignment, and yields to other tasks while it does so.
    """
    shared = found.rendered.get(_Assignments)
    if not isinstance(shared, _Assignments):
        shared = found.rendered[_Assignments] = _Assignments(found.endpoints)
    return shared.known(zone, renamed) or await shared.make(zone, renamed, user, reports)


class _Assignments:
    """Builds and caches the assignments of one list of endpoints, for each zone of callers."""

    def __init__(self, instances: tuple[Instance, ...]) -> None:
        self._instances = instances
        self._lock = TurnLock()
        self._endpoints: list[_Endpoint] | None = None
        self._preferred: set[str] = set()
        """The zones whose callers prefer endpoints in their own zone; see the function `_preferred`."""
        self._made: dict[tuple[str, bool], Assignment] = {}

    def known(self, zone: str, renamed: bool) -> Assignment | None:
        return self._made.get((zone if zone in self._preferred else "", renamed))

    async def make(self, zone: str, renamed: bool, user: str, reports: Reports) -> Assignment:
        async with self._lock.held(user):
            if self._endpoints is None:
                self._endpoints = await _endpoints_of(self._instances, TimeSlicer(user), reports)
                self._preferred = _preferred(self._endpoints)
            key = zone if zone in self._preferred else "", renamed
            if key not in self._made:
                self._made[key] = await _arrange(self._endpoints, *key, TimeSlicer(user))
            return self._made[key]


async def _endpoints_of(
    instances: tuple[Instance, ...], slicer: TimeSlicer, reports: Reports
) -> list[_Endpoint]:
    """Converts the instances that have an IP address and a port to endpoints. Among duplicates, the newest wins."""
    found: dict[tuple[bytes, int], _Endpoint] = {}
    for each in instances:
        place = each.packed.removeprefix(_MAPPED), each.port
        if not all(place):
            reports.omitted(each, "it needs an IP address and a port")
        elif len(found) >= ENDPOINTS_MAX:
            reports.omitted(each, f"the service has more than {ENDPOINTS_MAX} endpoints")
            break
        else:
            weight = WEIGHT_DEFAULT if each.weight is None else each.weight
            ejectable = each.metadata.get(EJECTION_KEY) == "on"
            encoded = resources.endpoint(*place, each.create_revision)
            found[place] = _Endpoint(each.zone or "", weight, encoded, ejectable)
        if slicer.due:
            await slicer.pause()
    return list(found.values())


def _preferred(endpoints: list[_Endpoint]) -> set[str]:
    """Returns the zones that have at least half as many endpoints as the average zone.

    Only callers in these zones prefer their own zone. A smaller zone would be overloaded by its own callers.
    """
    sizes = Counter(each.zone for each in endpoints if each.weight)
    if len(sizes) > ZONES_MAX:
        return set()
    return {zone for zone, size in sizes.items() if 2 * size * len(sizes) >= sizes.total()}


async def _arrange(
    endpoints: list[_Endpoint], zone: str, renamed: bool, slicer: TimeSlicer
) -> Assignment:
    tiers = defaultdict[int, defaultdict[int, list[bytes]]](lambda: defaultdict(list))
    for each in endpoints:
        tier = _WEIGHTLESS if not each.weight else _NEAR if zone and each.zone == zone else _FAR
        tiers[tier][each.weight].append(each.encoded)
        if slicer.due:
            await slicer.pause()
    localities, priorities = list[bytes](), dict[tuple[str, str], int]()
    # The tiers are, in order: the caller's zone, other zones, and endpoints of weight 0. Give priority numbers only to
    # the tiers that have endpoints, because xDS allows no gaps between priorities.
    for priority, tier in enumerate(sorted(tiers)):
        place = zone if tier == _NEAR else ""
        for weight, group in sorted(tiers[tier].items()):
            name = f"weight {weight}" + " again" * renamed
            total = max(weight, 1) * len(group)
            localities.append(resources.locality(place, name, priority, total, group))
            priorities[place, name] = priority
            await slicer.step()
    # Clients would eject a failing endpoint even if it is the only one on its priority level. So enable ejection only
    # if at least one level has several endpoints.
    ejects = len(endpoints) > len(tiers) and all(each.ejectable for each in endpoints)
    return Assignment(b"".join(localities), priorities, ejects)
