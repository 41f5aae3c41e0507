"""Finds the instances that a query asks for, the query's Consul index, and the keys to watch for changes."""

from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass
from itertools import chain
from operator import attrgetter
from typing import NamedTuple

from coordinator.access.user_catalog import UserCatalog, keys_of
from coordinator.catalog.encoding import definition_key
from coordinator.catalog.instances import (
    NODES,
    PASSING,
    Instance,
    portable_id,
    portable_service,
)
from coordinator.catalog.ownership import author_of
from coordinator.catalog.reading.audience import BALANCERS, CALLERS, Audience, split_tag
from coordinator.catalog.reading.groups import Group, values_of
from coordinator.catalog.reading.listing import slices
from coordinator.catalog.reading.subscriptions import EVERY
from coordinator.consensus.interface import Peer
from coordinator.gateways.consul.marks import members_changed_at
from coordinator.gateways.consul.services import replies
from coordinator.gateways.consul.services.records import INTERFACE, SERVERS, own_of, representative
from coordinator.naming import split_address
from coordinator.node.interface import Node
from coordinator.plugins.interface import User
from coordinator.state.commands import Selector

Records = dict[tuple[str, str], Instance]


@dataclass(slots=True)
class Host:
    """A Consul node, as far as it follows from some of its instances. Queries share it until one of these changes."""

    instance: Instance
    """The instance that gives the node its name and address if it has no record."""
    records: Records
    """The node's part of `Listing.records`."""
    encoded: bytes = b""
    """The node's item in `catalog/nodes`, once it was needed."""

    @property
    def record(self) -> Instance | None:
        """The node's record, if it applies to all these instances."""
        return self.records.get((self.instance.node, EVERY))


class Listing(NamedTuple):
    """A snapshot of the service instances that a query selects. It stays valid while other tasks change the catalog."""

    instances: Sequence[Instance]
    records: Mapping[tuple[str, str], Instance]
    """Maps `(node name, service)` to the node's *record*.

    A node here is a Consul node (a machine), and its record is a special catalog instance that stores its address,
    metadata and checks.

    Which of the node's services a record applies to depends on the rights of the user who wrote it. If the record
    applies to all listed services, it is also stored under `(node name, EVERY)`.
    """
    revision: int
    """The revision that the reply reports as its Consul index."""
    keys: tuple[Selector, ...]
    steps: Iterable[None] = ()
    """Deferred work that fills `records` and `hosts`, and sorts `instances`. Exhaust it before reading them."""
    hosts: Sequence[Host] = ()
    """Maps the name of each listed node to that node. It is empty in the listing of a single service."""
    names: tuple[str, ...] = ()
    """For a query about the whole catalog, all services that the user sees, even without listed instances."""
    distance: Callable[[str], float] | None = None
    """The key function by which nodes are sorted. Nodes at the same distance are sorted by name."""

    def shown_to(self, node: Node) -> Listing:
        """Returns a listing with the secrets of checks that the user of `node` may see."""
        records: Records = {}

        def steps() -> Iterator[None]:
            yield from self.steps
            for pair, record in self.records.items():
                records[pair] = record.shown_to(node)
                yield None

        if not self.steps:
            deque(steps(), 0)
        instances = [each.shown_to(node) for each in self.instances]
        return self._replace(instances=instances, records=records, steps=self.steps and steps())

    def ordered(self, distance: Callable[[str], float]) -> Listing:
        """Returns a listing whose `steps` sort the instances, with the nearest nodes first.

        `distance` takes a node's name, and must cache its results.
        """
        instances = list(self.instances)

        def steps() -> Iterator[None]:
            yield from self.steps
            for instance in chain(instances, (host.instance for host in self.hosts)):
                distance(instance.node)
                yield None
            instances.sort(key=lambda instance: distance(instance.node))

        return self._replace(instances=instances, steps=steps(), distance=distance)

    def view(self) -> int:
        """Returns a hash of the names of the listed services, for `Answer.view`."""
        return hash(self.names or frozenset({instance.service for instance in self.instances}))

    def record(self, instance: Instance) -> Instance | None:
        """Returns the catalog entry that describes the machine on which `instance` runs.

        Returns None if there is no such entry, or if the instance was not registered through Consul's API.
        """
        pair = instance.node, instance.service
        return self.records.get(pair) if instance.interface == INTERFACE else None

    def nodes(self) -> Iterator[Host | None]:
        """Yields the nodes, the nearest first. Before that, yields None where the caller may pause."""
        yield from self.steps
        if (distance := self.distance) is None:
            yield from self.hosts
        else:
            yield from sorted(self.hosts, key=lambda host: distance(host.instance.node))

    def services(self) -> Iterator[Instance]:
        """Yields the real service instances, and skips the special instances that describe machines."""
        return (instance for instance in self.instances if instance.service != NODES)

    def node_checks(self) -> Iterator[replies.Check | None]:
        """Yields the checks of the nodes. Also yields None where the caller may pause."""
        for node in self.nodes():
            if node is None:
                yield None
                continue
            instance, record = node.instance, self.records.get((node.instance.node, EVERY))
            own = own_of(record or instance)
            yield from replies.node_checks(own.node if own else instance.node, record)

    def checks(self) -> Iterator[replies.Check | None]:
        """Yields `node_checks`, and then all service checks."""
        yield from self.node_checks()
        for instance in self.services():
            yield from replies.checks_of(instance, own_of(instance))
            yield None


class Directory:
    """The catalog as a user of Consul's API sees it."""

    def __init__(self, visible: UserCatalog, system: User) -> None:
        """`visible` is the catalog with the user's rights, and `system` has unrestricted access.

        Node records are read from `system`, because a user who sees an instance may also see its node.
        """
        self._visible = visible
        self._system = system.catalog
        self._node = system.node

    def service(
        self,
        name: str,
        tags: Sequence[str] = (),
        *,
        calling: bool = False,
        audience: Audience = CALLERS,
    ) -> Listing:
        """Returns a service's instances that have all `tags`, ignoring case.

        If the service has no instances, its proxies are returned instead.

        Set `calling` if the client wants addresses to send requests to. If the service has proxies for clients in
        `audience`, the result then contains those proxies instead of the instances.
        """
        service, visible = portable_service(name), self._visible
        split = [*map(split_tag, tags)]
        if any(proxies is False for _, proxies in split):
            audience, tags = BALANCERS, [tag for tag, _ in split if tag]
        found: Sequence[Instance] = () if calling or service == NODES else visible.service(service)
        if not found and service != NODES:
            found = audience.published(visible, service)
        instances = [instance for instance in found if instance.is_called(name, INTERFACE)]
        if service == SERVERS:
            instances += self._servers()
        if wanted := set(map(str.lower, tags)):
            instances = [i for i in instances if wanted.issubset(map(str.lower, i.tags))]
        records = records_of(self._system, instances)
        index = self._index(visible.changed_at(service), _consuls(instances), bool(records))
        if service == SERVERS:
            index = self._with_members(index)
        return Listing(instances, records, index, (keys_of(service), keys_of(NODES)))

    def node(self, name: str, caller: str = "") -> Listing:
        """Returns the service instances on the Consul node `name`, and the record that describes that node.

        `caller` is the caller's address if `name` is the caller's own node. That node is listed even without instances,
        because `agent/self` reports it.
        """
        servers = [server for server in self._servers() if server.node == name.lower()]
        found = sorted(self._visible.on_node(name.lower()), key=lambda instance: instance.place)
        if caller and not (servers or found):
            found = [_made_up(NODES, name.lower(), caller, 0)]
        listing = on_one_node(self._system, [*servers, *found])
        if self._visible.shows(EVERY):
            index = self._index_of_all()
        else:
            nodes = _consuls(listing.instances)
            index = self._index(self._visible.last_change(), nodes, bool(listing.records))
        return listing._replace(revision=self._with_members(index), keys=(keys_of(EVERY),))

    def services(self) -> list[Group]:
        """Returns the instances of each service, or its proxies if it has no instances."""
        visible, groups = self._visible, {**self._visible.grouped("service")}
        groups |= {
            name: Group(visible.endpoints(name))
            for name in visible.services()
            if name not in groups
        }
        groups.pop(NODES, None)
        return [Group(self._servers()), *groups.values()]

    def everything(self) -> Listing:
        """Returns all instances and nodes."""
        return self.listing(
            [*chain.from_iterable((self._servers(), *self._visible.grouped("service").values()))]
        )

    def troubled(self) -> Listing:
        """Returns a part of `everything` that has all checks that are not passing."""
        every = chain.from_iterable(self._system.grouped("trouble").values())
        nodes = {name for each in every if each.service == NODES for name in (each.node, each.id)}
        groups = self._visible.grouped("trouble")
        found = sorted(
            chain.from_iterable(groups.values()), key=attrgetter("service", "create_revision", "id")
        )
        return self.listing(found, nodes | groups.keys())

    def listing(self, instances: Sequence[Instance] = (), nodes: Set[str] | None = None) -> Listing:
        """Returns some instances and nodes under the index of the whole catalog. By default, it has all nodes.

        With neither argument, the listing gets no `records`, which would take longer than its nodes.
        """
        visible, stored = self._visible, self._system.service(NODES)
        hosts, records = list[Host](), Records()
        if visible.shows(EVERY):
            index = self._index_of_all()
            finding = self._find_hosts(self._on_nodes(nodes), stored, hosts)
        else:
            # The index must not rise with every change of services that the user may not see. It depends on the records
            # of all the user's nodes, so these can't wait for `Listing.steps`.
            groups = self._on_nodes(None if self._system.changed_at(NODES) else nodes)
            finding = self._find_hosts(groups, stored, hosts)
            deque(finding if stored else (), 0)
            known = (
                name for name, group in groups.items() if INTERFACE in group.derived(_interfaces)
            )
            index = self._index(visible.last_change(), known, any(host.records for host in hosts))

        def steps() -> Iterator[None]:
            yield from finding
            if nodes is not None:
                hosts[:] = [host for host in hosts if host.instance.node in nodes]
            for host in hosts if instances or nodes else ():
                records.update(host.records)
                yield None

        names = visible.services() + (SERVERS,) * visible.shows(SERVERS)
        index, keys = self._with_members(index), (keys_of(EVERY),)
        return Listing(instances, records, index, keys, steps(), hosts, names)

    def _on_nodes(self, names: Set[str] | None) -> dict[str, Group]:
        """Returns the user's instances on these nodes, or on all nodes, with the members of the cluster."""
        if names is not None and not names:
            return {}
        groups, servers = self._visible.grouped("node"), self._servers()
        found = (
            {**groups}
            if names is None
            else {name: groups[name] for name in names if name in groups}
        )
        for name in {each.node for each in servers if names is None or each.node in names}:
            there = tuple(each for each in servers if each.node == name)
            found[name] = (groups.get(name) or Group()).derived(_joined, there)
        return found

    def _find_hosts(
        self, groups: dict[str, Group], stored: Group, hosts: list[Host]
    ) -> Iterator[None]:
        """Appends a node for each group to `hosts`, by name. `stored` has all records, from the same revision."""
        by_id = stored.derived(_by_id)
        for name in sorted(groups):
            group = groups[name]
            record = by_id.get(portable_id(name)) if by_id else None
            rights = record and self._rights_version()
            if not (known := group.derived(_room_for_host, record, rights)):
                known[:] = [(yield from self._host_of(group, record))]
            hosts += known
            yield None

    def _rights_version(self) -> object:
        """Identifies the rights of the authors of records, which follow from the accounts and from history."""
        state = self._node.state
        return state.accounts.revision, state.compacted_revision, state.restored_revision

    def _host_of(self, group: Group, record: Instance | None) -> Generator[None, None, Host]:
        def record_of(_: str, services: Iterable[str]) -> Instance | None:
            return record if record and self._system.counts_for(record, services) else None

        best, records = list[Instance](), Records()
        for part in slices(group):
            best = [representative([*best, *part])]
            yield None
        yield from _find_records(record_of, group, records) if record else ()
        return Host(best[0], records)

    def _index_of_all(self) -> int:
        """Returns the index of a list for a user who sees all services.

        A record applies to more services when its author gets more rights. Looking up all authors would take too long,
        so any change of rights counts.
        """
        has_records = self._system.revision_of(NODES)
        granted = self._node.state.accounts.rights_changes.latest if has_records else 0
        return self._at_least(self._visible.revision, granted)

    def _with_members(self, index: int) -> int:
        shown = self._visible.shows(SERVERS)
        return self._at_least(index, members_changed_at(self._node.state)) if shown else index

    def _at_least(self, index: int, revision: int) -> int:
        """Raises an index to a revision, but not beyond the catalog, whose next changes the client would miss."""
        return max(index, min(revision, self._system.seen))

    def _index(self, changed: int, nodes: Iterable[str], has_records: bool) -> int:
        """Returns the index of a list whose instances last changed at `changed`, counting the records of their nodes.

        While the list shows a record, a change of any record counts. Otherwise only the loss of a record of the listed
        nodes counts, so that other nodes don't wake the query. A change of the rights of a record's author counts too,
        because those rights decide to which services the record applies.
        """
        state, latest = self._node.state, self._system.changed_at(NODES)
        if latest > changed and not has_records:
            keys = [definition_key(NODES, id) for id in map(portable_id, set(nodes))]
            changes = (state.last_change_of(key) or state.deleted_at(Selector(key)) for key in keys)
            # The keys can be ahead of the catalog. The index must not include a change that the list doesn't show yet.
            latest = min(latest, max(changes, default=0))
        index = max(changed, latest)
        if has_records and state.accounts.rights_changes.latest > index:
            found = (self._system.instance(NODES, id) for id in map(portable_id, set(nodes)))
            for author in {author_of(state, record) for record in found if record}:
                index = self._at_least(index, state.accounts.rights_changed_at(author))
        return index

    def _servers(self) -> list[Instance]:
        members = self._node.members() if self._visible.shows(SERVERS) else ()
        return [_server(member.peer) for member in members]


def _consuls(instances: Sequence[Instance]) -> Iterator[str]:
    """Yields the nodes of those instances to which a record may apply."""
    return (each.node for each in instances if each.interface == INTERFACE)


def _interfaces(group: Group) -> frozenset[str]:
    return values_of(group, "interface")


def _by_id(records: Group) -> dict[str, Instance]:
    return dict(zip(map(attrgetter("id"), records), records, strict=True))


def _joined(group: Group, servers: tuple[Instance, ...]) -> Group:
    return Group((*servers, *group))


def _room_for_host(group: Group, *inputs: object) -> list[Host]:
    return []


def on_one_node(system: UserCatalog, instances: Sequence[Instance]) -> Listing:
    """Returns a listing without an index for instances that all run on the same node."""
    records = records_of(system, instances)
    hosts = [Host(representative(instances), records)] if instances else []
    return Listing(instances, records, 0, (), hosts=hosts)


def _group(instances: Sequence[Instance], nodes: dict[str, list[Instance]]) -> Iterator[None]:
    """Groups `instances` by node into `nodes`, and yields where the caller may pause."""
    for part in slices(instances):
        for instance in part:
            nodes.setdefault(instance.node, []).append(instance)
        yield None


def records_of(system: UserCatalog, instances: Sequence[Instance]) -> Records:
    """Looks up the records of the machines on which `instances` run, in the format of `Listing.records`."""
    records: Records = {}
    for _ in _find_records(system.record, instances, records) if system.revision_of(NODES) else ():
        pass
    return records


def _find_records(
    record_of: Callable[[str, Iterable[str]], Instance | None],
    instances: Sequence[Instance],
    records: Records,
) -> Iterator[None]:
    """Adds the records of the instances' machines to `records`. Yields regularly, so that the caller can pause."""
    nodes: dict[str, list[Instance]] = {}
    yield from _group(instances, nodes)
    for node, found in nodes.items():
        if record_of(node, ()) and any(each.interface == INTERFACE for each in found):
            services = {each.service for each in found}
            for name in (EVERY, *services):
                if record := record_of(node, services if name == EVERY else [name]):
                    records[node, name] = record
                yield None
        yield None


def _server(member: Peer) -> Instance:
    return _made_up(SERVERS, member.name.lower(), *split_address(member.address))


def _made_up(service: str, node: str, address: str, port: int) -> Instance:
    """Returns a synthetic instance, which appears in replies but is not stored in the catalog."""
    return Instance(
        service=service,
        name=service,
        id=service,
        full_id=service,
        node=node,
        address=address,
        port=port,
        metadata={},
        ports={},
        tags=(),
        weight=None,
        zone=None,
        version=None,
        state=PASSING,
        create_revision=1,
        mod_revision=1,
        session=0,
    )
