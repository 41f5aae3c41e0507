"""Answers DNS queries for services in Consul's domain, with the same name formats and error codes as Consul.

[<tag>.]<service>.service[.<datacenter>[.dc]]
_<service>._<tag or tcp>[.service[.<datacenter>[.dc]]]
<query>.query[.<datacenter>[.dc]]
_<query>._tcp.query[.<datacenter>[.dc]]
<node>.node[.<datacenter>[.dc]]
<hex>.addr[.<datacenter>[.dc]]

The label `instances` may replace `service`, with the same meaning as in Coordinator's own domain (`dns_domain`).

Reverse lookups of the addresses that Consul's clients have registered return these names.
"""

import copy
import dataclasses
import hashlib
import ipaddress
import random
from collections.abc import Callable, Hashable, Sequence
from functools import partial
from typing import NamedTuple, Self

import msgspec
from msgspec.structs import replace

from coordinator.catalog.instances import (
    NODES,
    PASSING,
    Instance,
    node_name,
    pack_address,
    portable_id,
    portable_service,
)
from coordinator.catalog.interface import CheckedServices
from coordinator.catalog.reading.endpoints import choose, last_resort
from coordinator.gateways.consul.errors import ConsulError
from coordinator.gateways.consul.services.prepared_queries import PreparedQueries
from coordinator.gateways.consul.services.records import (
    INTERFACE,
    SERVERS,
    Own,
    node_address_of,
    own_of,
    representative,
    weights_of,
)
from coordinator.gateways.consul.settings import ConsulSettings
from coordinator.gateways.dns import records as render
from coordinator.gateways.dns.messages import INSTANCES_MAX, Answer
from coordinator.gateways.dns.names import (
    Kind,
    Labels,
    ParsedName,
    read_domain,
    read_name,
    write_host,
    write_name,
)
from coordinator.gateways.dns.queries import AAAA, NXDOMAIN, SERVFAIL, TXT, A, Query
from coordinator.gateways.dns.settings import DnsSettings
from coordinator.gateways.dns.subsets import ring_of
from coordinator.gateways.dns.zone import Zone
from coordinator.gateways.dns.zones import Zones
from coordinator.plugins.interface import Host
from coordinator.state.model import SYSTEM

_KINDS = (b"service", b"instances", b"node", b"addr", b"query")
_FAMILIES = {A: ("lan_ipv4", 4), AAAA: ("lan_ipv6", 16)}
"""For A and AAAA records, the key in Consul's `TaggedAddresses` to prefer, and the address length in bytes."""
QUERIED_INSTANCES_MAX = 10_000
"""The maximum number of instances that a prepared query examines, after filtering by its first required tag."""


def add_zone(host: Host) -> None:
    """Adds the DNS zone for `dns_consul_domain` to the node, unless that setting is empty."""
    own, zones = host.settings.of(DnsSettings), host.shared(Zones)
    if own.dns_consul_domain:
        zones.first = ConsulZone(
            zones.first,
            zones.catalog,
            read_domain(own.dns_consul_domain),
            host.settings.of(ConsulSettings).consul_datacenter,
            own.dns_ttl_s,
            own.dns_negative_ttl_s,
            zones.servers,
            PreparedQueries(host.acting_as(SYSTEM)),
            host.acting_as(SYSTEM).catalog,
        )


class Wishes(NamedTuple):
    """An agent's DNS settings, which the node applies to its answers. The default values change nothing."""

    domain: Labels = ()
    ttl_s: int | None = None
    negative_ttl_s: int | None = None
    only_passing: bool = False
    records_max: int = 0
    truncates: bool = False
    """Whether an answer that `records_max` shortens is marked as truncated."""


class ConsulZone(Zone):
    """Answers queries about Consul's domain, and passes all other queries to the zone `others`."""

    def __init__(
        self,
        others: Zone,
        catalog: CheckedServices,
        domain: Labels,
        datacenter: str,
        ttl_s: int,
        negative_ttl_s: int,
        server_addresses: Callable[[], Sequence[bytes]],
        prepared: PreparedQueries | None = None,
        hosts: CheckedServices | None = None,
    ) -> None:
        """`hosts` is the catalog from which the addresses of hosts are read, regardless of the user's rights.

        So a user who may only discover a service still gets both the IPv4 and the IPv6 address of its host.
        """
        self._host_records = hosts or catalog
        self._datacenter = datacenter.encode()
        self._wishes = Wishes()
        super().__init__(catalog, domain, ttl_s, negative_ttl_s, server_addresses)
        self._others = others
        self.note_lookup, self.note_missing = others.note_lookup, others.note_missing
        self._prepared = prepared
        self._on_node, self._record = catalog.on_node, catalog.record

    def _name(self, domain: Labels) -> None:
        super()._name(domain)
        self._addresses_name = write_name((b"addr", self._datacenter, *domain))

    def following(self, wishes: Wishes) -> Self:
        """Returns a copy of the zone that applies an agent's DNS settings."""
        zone = copy.copy(self)
        zone._wishes, zone._variant = wishes, (wishes.domain, wishes.ttl_s, wishes.only_passing)
        if wishes.domain and wishes.domain != self._others.domain:
            zone._name(wishes.domain)
        if wishes.ttl_s is not None:
            zone._ttl = wishes.ttl_s
        if wishes.negative_ttl_s is not None:
            zone._negative_ttl = wishes.negative_ttl_s
        return zone

    def resolve(self, query: Query) -> Answer | None:
        answer = super().resolve(query)
        return answer and self._limited(answer)

    def complete(self, query: Query, answer: Answer, addresses: Sequence[bytes]) -> Answer:
        return self._limited(super().complete(query, answer, addresses))

    def _limited(self, answer: Answer) -> Answer:
        if not 0 < self._wishes.records_max < len(answer.records):
            return answer
        some = ring_of(random.sample(answer.records, self._wishes.records_max), render.wire_of)
        return dataclasses.replace(answer, records=some, more=self._wishes.truncates)

    def seen_through(self, catalog: CheckedServices) -> Self:
        zone = super().seen_through(catalog)
        zone._others = self._others.seen_through(catalog)
        zone._on_node, zone._record = catalog.on_node, catalog.record
        return zone

    def holds(self, labels: Labels) -> bool:
        return super().holds(labels) or self._others.holds(labels)

    def answer(self, query: Query) -> Answer | None:
        labels, domain, other = query.labels, self._domain, self._others.domain
        nearer = len(other) > len(domain) and labels[-len(other) :] == other
        if labels[-1:] == (b"arpa",):
            return super().answer(query)
        if nearer or labels[-len(domain) :] != domain:
            return self._others.answer(query)
        labels, datacenter = _without_datacenter(labels[: -len(domain)])
        if datacenter not in (b"", self._datacenter):
            return Answer(SERVFAIL, own=False)
        if len(labels) == 2 and all(label.startswith(b"_") for label in labels):
            labels = (*labels, b"service")
        if len(labels) > 1 and labels[-1] == b"node":
            return self._node(query, b".".join(labels[:-1]).decode(errors="replace"))
        if len(labels) > 1 and labels[-1] == b"query":
            return self._query(query, labels[:-1])
        parents = (b"node",), (b"query",), (self._datacenter,), (b"dc",), (self._datacenter, b"dc")
        if labels in parents:
            # These names have subdomains, so give an empty answer instead of NXDOMAIN. A resolver that looks up one
            # label at a time (QNAME minimization) would stop at NXDOMAIN.
            return self._positive(query, ())
        named = read_name((*labels, *domain), domain)
        if named.service == NODES:
            return self._negative(NXDOMAIN)
        if named == ParsedName(Kind.SERVICE, SERVERS) and not self._catalog.revision_of(SERVERS):
            named = ParsedName(Kind.NAMESERVER)
        return self._answer_name(query, named)

    def _query(self, query: Query, labels: Labels) -> Answer:
        """Returns the answer for a prepared query."""
        if len(labels) == 2 and all(label.startswith(b"_") for label in labels):
            labels = (labels[0][1:],)
        name, prepared = b".".join(labels).decode(errors="replace"), self._prepared
        try:
            found = prepared.resolve(name) if prepared else None
            ttl_s = found.ttl_s if found else None
        except ConsulError:
            found = None
        if prepared is None or found is None:
            return self._negative(NXDOMAIN)
        wanted = found.service
        tag = next((tag.lower() for tag in wanted.tags if not tag.startswith("!")), "")
        named = ParsedName(Kind.SERVICE, portable_service(wanted.service), tag)
        named = self._for_client(query, named)
        own = self._catalog.revision_of(named.service) if named.service != NODES else 0
        if not own:
            self.note_missing(named.service, query.client)
            return self._negative(NXDOMAIN)

        def select() -> Sequence[Instance]:
            every = (Zone._instances_of(self, named, own) or ())[:QUERIED_INSTANCES_MAX]
            matching = [*filter(prepared.matcher(wanted), every)]
            healthy = [each for each in matching if prepared.is_healthy(wanted, each)]
            # Treat the selected instances as healthy, because the query may ignore the check that makes an instance
            # critical.
            chosen = [each if each.healthy else replace(each, state=PASSING) for each in healthy]
            return chosen or last_resort(matching)

        key = hashlib.sha256(msgspec.json.encode((wanted, ttl_s))).digest(), named.audience
        revision = max(own, prepared.nodes_revision)
        if not (selected := self._chosen.get(key, revision, select)):
            return self._negative(NXDOMAIN)
        ttl_s = self._ttl if ttl_s is None else ttl_s
        return self._of_instances(query, named, selected, key, revision, ttl_s)

    def _node(self, query: Query, name: str) -> Answer:
        present = self._on_node(name)
        if not present:
            return self._negative(NXDOMAIN)
        record = self._record(name, (instance.service for instance in present))
        if query.type == TXT:
            pairs = () if record is None else record.metadata.items()
            return self._positive(query, [render.write_text({k: v}, self._ttl) for k, v in pairs])
        instance = record or representative(present)
        address = node_address_of(instance)
        packed = self._tagged_of_host(query.type, name, present) or pack_address(address)
        if not packed and query.type in (A, AAAA) and address.isascii():
            return self._hosts([replace(instance, address=address)])
        return self._positive(query, self._addresses(query, (packed,)))

    def _names_at(self, packed: bytes) -> list[bytes]:
        """Returns the PTR names for an IP address. As in Consul, a host's name is preferred to its services' names."""
        there = self._catalog.at(packed)[:INSTANCES_MAX]
        # Also look up the Consul node by name, because all its services may have other addresses than the node.
        on_node = self._on_node(node_name(str(ipaddress.ip_address(packed))))[:INSTANCES_MAX]
        own = [each for each in there if each.interface == INTERFACE]
        names = self._node_at(packed, (*own, *on_node)) or [self.name_of(i.service) for i in own]
        return names + [self._others.name_of(i.service) for i in there if i.interface != INTERFACE]

    def _node_at(self, packed: bytes, instances: Sequence[Instance]) -> list[bytes]:
        """Returns a list with the encoded DNS name of the first host of `instances` that has the address `packed`."""
        suffix = b".".join((b"node", self._datacenter, *self._domain)).decode()
        for instance in instances:
            own, name = own_of(instance), f"{instance.node}.{suffix}"
            fits = own is not None and pack_address(own.node_address) == packed and name.isascii()
            if fits and (encoded := write_host(name)):
                return [encoded]
        return []

    def name_of(self, service: str) -> bytes:
        return write_name((service.encode(), b"service", self._datacenter, *self._domain))

    def _instances_of(self, named: ParsedName, revision: int) -> Sequence[Instance] | None:
        found = super()._instances_of(named, revision)
        strict = self._wishes.only_passing
        key = (named.service, named.tag, named.port, named.protocol, named.audience, strict)

        def usable() -> Sequence[Instance]:
            chosen = choose(found or ())
            return [each for each in chosen if each.state.status != "warning"] if strict else chosen

        # Return None if no instance is usable, so that the answer is NXDOMAIN, as in Consul.
        return found and (self._chosen.get(key, revision, usable) or None)

    def _of_instances(
        self,
        query: Query,
        named: ParsedName,
        every: Sequence[Instance],
        key: Hashable,
        revision: int,
        ttl: int,
    ) -> Answer:
        family, place, hosts = None, self._placed, self._host_records
        if query.type in _FAMILIES:
            family, place = query.type, partial(self._placed_in_family, query.type)
            # Invalidate the cache when a host's addresses change, but not for each result of its checks. An address
            # change raises both `changed_at` and `defined_at`. A check result raises only `changed_at`, so use the
            # minimum of the two.
            revision = max(revision, min(hosts.changed_at(NODES), hosts.defined_at))
        asked = key, "placed", family, self._variant
        placed = self._chosen.get(asked, revision, lambda: [*map(place, every)])
        return super()._of_instances(query, named, placed, key, revision, ttl)

    def _placed_in_family(self, type: int, instance: Instance) -> Instance:
        """Returns the instance with the address to use in an A or AAAA record.

        The first choice is the service's tagged address `lan_ipv4` or `lan_ipv6`. For a service that uses its host's
        address, the second choice is the host's tagged address. Otherwise the result of `_placed` is used.
        """
        placed = self._placed(instance)
        record = self._host_records.instance(NODES, portable_id(instance.node))
        if not (_may_have_other(type, instance) or (record and _may_have_other(type, record))):
            return placed
        own = own_of(instance)
        packed = _tagged(type, own)
        if not packed and own is not None and (not own.address or placed is not instance):
            packed = self._tagged_of_host(type, instance.node, [instance])
        return placed if packed in (b"", placed.packed) else replace(placed, packed=packed)

    def _tagged_of_host(self, type: int, name: str, instances: Sequence[Instance]) -> bytes:
        record = self._host_records.record(name, (each.service for each in instances))
        return b"" if record is None else _tagged(type, own_of(record))

    def _placed(self, instance: Instance) -> Instance:
        """Returns the instance with the address to use in DNS answers.

        An instance may have its own service's DNS name as its address, such as `web.service.consul`. Resolving that
        name would loop, so the address of the instance's node is used instead.
        """
        if instance.packed or not instance.address.isascii():
            return instance
        labels = read_domain(instance.address)
        if not super().holds(labels):
            return instance
        labels, _ = _without_datacenter(labels[: -len(self._domain)])
        named, tags = read_name((*labels, *self._domain), self._domain), instance.tags
        if named.service != instance.service or named.tag not in ("", *map(str.lower, tags)):
            return instance
        address = node_address_of(instance)
        return replace(instance, address=address, packed=pack_address(address))

    def _weight_of(self, instance: Instance) -> int | None:
        passing, warning = weights_of(instance, own_of(instance))
        return warning if instance.state.status == "warning" else passing


def _may_have_other(type: int, instance: Instance) -> bool:
    """Returns False if the instance certainly has no `lan_ipv4` or `lan_ipv6` address that differs from its main one.

    This quick test avoids decoding the Consul-specific JSON in `Instance.own` for most instances.
    """
    tag, own = _FAMILIES[type][0], instance.own
    return tag.encode() in own and f'"{tag}":{{"Address":"{instance.address}"'.encode() not in own


def _tagged(type: int, own: Own | None) -> bytes:
    """Returns the packed `lan_ipv4` (for A) or `lan_ipv6` (for AAAA) address of a service or host, or empty bytes."""
    if own is None or type not in _FAMILIES:
        return b""
    tag, size = _FAMILIES[type]
    packed = pack_address(own.tagged_addresses[tag].address) if tag in own.tagged_addresses else b""
    return packed if len(packed) == size else b""


def _without_datacenter(labels: Labels) -> tuple[Labels, bytes]:
    """Splits a name into its other labels and its datacenter. The datacenter is empty if the name contains none."""
    if len(labels) >= 3 and labels[-1] == b"dc" and labels[-3] in _KINDS:
        return labels[:-2], labels[-2]
    if len(labels) >= 2 and labels[-1] not in _KINDS and labels[-2] in _KINDS:
        return labels[:-1], labels[-1]
    return labels, b""
