"""Consul's endpoints `catalog/…`, which list, register and deregister nodes and services."""

from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from itertools import batched, chain, groupby
from operator import attrgetter

import msgspec
from aiohttp import web
from msgspec.structs import replace

from coordinator.catalog.instances import Instance
from coordinator.catalog.reading.groups import Group
from coordinator.catalog.reading.listing import SLICE_INSTANCES
from coordinator.catalog.reading.subscriptions import EVERY
from coordinator.gateways.consul.blocking import Pieces
from coordinator.gateways.consul.calls import Call, Route, reply
from coordinator.gateways.consul.errors import ConsulError
from coordinator.gateways.consul.services import declared_checks, replies
from coordinator.gateways.consul.services.directory import Directory, Host, Listing
from coordinator.gateways.consul.services.edits import Editor, NodeEdit
from coordinator.gateways.consul.services.elsewhere import id_of, refuse_any
from coordinator.gateways.consul.services.queries import (
    array,
    caller_at,
    filter_of,
    mapping,
    named,
    node_meta_of,
    query,
)
from coordinator.gateways.consul.services.records import TaggedAddress, check_name, own_of
from coordinator.gateways.consul.services.requests import (
    CatalogDeregistration,
    CatalogRegistration,
)
from coordinator.plugins.interface import User
from coordinator_common.services.service_rules import CHECKS_MAX, id_fault

CHECKS_PER_REQUEST_MAX = 4 * CHECKS_MAX
_KIND = attrgetter("name", "interface", "tags")

Tags = dict[str, list[str]]


class Catalog:
    """Serves the endpoints `catalog/…`."""

    def __init__(self, system: User, editor: Editor) -> None:
        self._system = system
        self._editor = editor
        self.routes = (
            Route("GET", "catalog/datacenters", datacenters),
            Route("GET", "catalog/services", self.services),
            Route("GET", "catalog/service/*", self.service),
            Route("GET", "catalog/nodes", self.nodes),
            Route("GET", "catalog/node/*", self.node),
            Route("GET", "catalog/node-services/*", self.node_services),
            Route("PUT", "catalog/register", self.register),
            # This endpoint is not part of Consul's API. It serves the dry run of `import-consul`.
            Route("PUT", "coordinator/try-register", partial(self.register, trial=True)),
            Route("PUT", "catalog/deregister", self.deregister),
        )

    async def services(self, call: Call) -> web.Response:
        datacenter = call.settings.consul_datacenter
        selective = call.has("filter") or call.has("node-meta")

        def find(directory: Directory) -> Listing:
            listing = (
                directory.listing([*chain(*directory.services())])
                if selective
                else directory.listing(nodes=set())
            )
            if not call.catalog.shows(EVERY):
                return listing
            # As the index, use the revision at which any registration or service setting last changed. Every Spring
            # program blocks on this endpoint, and should not be woken by check results.
            return listing._replace(revision=call.catalog.defined_at)

        def selected(listing: Listing) -> Iterator[Tags]:
            matches, on_node = filter_of(call, replies.ServiceNode), node_meta_of(call)

            def parts() -> Iterator[Tags]:
                for _, instances in groupby(listing.instances, attrgetter("service")):
                    matching: list[Instance] = []
                    for instance in instances:
                        record = listing.record(instance)
                        if on_node({} if record is None else record.metadata) and (
                            not call.has("filter")
                            or matches(replies.service_node_of(instance, record, datacenter))
                        ):
                            matching.append(instance)
                        yield {}
                    yield _tags_of(matching)

            return parts()

        def render(listing: Listing) -> object:
            parts = (
                selected(listing)
                if selective
                else _kept_tags(Directory(call.catalog, self._system).services())
            )
            return Pieces(_merged(parts), (b"{", b"}"))

        return await query(call, self._system, find, render)

    async def service(self, call: Call) -> web.Response:
        name, datacenter = named(call, "service name"), call.settings.consul_datacenter

        def render(listing: Listing) -> object:
            matches, on_node = filter_of(call, replies.ServiceNode), node_meta_of(call)
            found = (
                replies.service_node_of(i, listing.record(i), datacenter) for i in listing.instances
            )
            return array(found, lambda each: on_node(each.node_meta) and matches(each))

        return await query(
            call, self._system, lambda d: d.service(name, call.texts("tag")), render, name
        )

    async def nodes(self, call: Call) -> web.Response:
        def render(listing: Listing) -> object:
            matches, on_node = filter_of(call, replies.Node), node_meta_of(call)
            if call.has("filter") or call.has("node-meta"):
                return array(
                    _nodes(call, listing), lambda node: on_node(node.meta) and matches(node)
                )
            return Pieces(map(encoded, listing.nodes()))

        def encoded(host: Host | None) -> bytes:
            if host is None:
                return b""
            host.encoded = host.encoded or msgspec.json.encode(_node_of(call, host))
            return host.encoded

        return await query(call, self._system, Directory.listing, render)

    async def node(self, call: Call) -> web.Response:
        name = named(call, "node name")

        def render(listing: Listing) -> object:
            matches = filter_of(call, replies.Service)
            if (node := next(filter(None, _nodes(call, listing)), None)) is None:
                return b"null"

            def pairs() -> Iterator[tuple[str, object] | None]:
                taken: set[str] = set()
                ranked = sorted(listing.instances, key=lambda instance: instance.claim)
                for service in _services(call, node, listing._replace(instances=ranked)):
                    # Prefix a duplicate id with its service. Two services can share an id if they were registered
                    # through other APIs, or by users with separate rights.
                    key = f"{service.service}/{service.id}" if service.id in taken else service.id
                    taken.add(key)
                    yield (key, service) if matches(service) else None

            return mapping(pairs(), (_opening(node) + b"{", b"}}"))

        return await query(
            call, self._system, lambda directory: directory.node(name, caller_at(call)), render
        )

    async def node_services(self, call: Call) -> web.Response:
        name = named(call, "node name")

        def render(listing: Listing) -> object:
            matches = filter_of(call, replies.Service)
            if (node := next(filter(None, _nodes(call, listing)), None)) is None:
                return {"Node": None, "Services": None}
            services = array(_services(call, node, listing), matches)
            return services._replace(around=(_opening(node) + b"[", b"]}"))

        return await query(
            call, self._system, lambda directory: directory.node(name, caller_at(call)), render
        )

    async def register(self, call: Call, *, trial: bool = False) -> web.Response:
        wanted = await call.document(CatalogRegistration)
        _check_node(call, wanted.node, wanted.datacenter)
        if not wanted.address and not wanted.skip_node_update:
            raise ConsulError(500, "Must provide address if SkipNodeUpdate is not set")
        service = wanted.service
        if service is not None:
            if not service.service:
                raise ConsulError(500, "Must provide service name with ID")
            service.validate()
            service.refuse_unsupported()
        checks = [*filter(None, [wanted.check]), *wanted.checks]
        if len(checks) > CHECKS_PER_REQUEST_MAX:
            raise ConsulError(413, f"A request may have {CHECKS_PER_REQUEST_MAX} checks")
        address = wanted.address.removeprefix("[").removesuffix("]")
        describes = wanted.id or wanted.node_meta or wanted.tagged_addresses

        def change(node: NodeEdit) -> None:
            # As in Consul, a request that registers a service without changing its node needs no right to the node.
            guest = service and not describes and node.is_guest(service.service)
            if not guest and not (wanted.skip_node_update and node.exists):
                record = node.record()
                record.fields = replace(record.fields, address=address, metadata=wanted.node_meta)
                tagged = {name: TaggedAddress(a) for name, a in wanted.tagged_addresses.items()}
                record.own = replace(
                    record.own,
                    id=wanted.id,
                    node=wanted.node,
                    node_address=address,
                    tagged_addresses=tagged,
                    external=True,
                )
            if service is not None:
                node.register(service.service, service)
            for check in checks:
                owner = node.service(check.service_id) if check.service_id else node.record()
                if owner is None:
                    missing = f'Missing service registration on node "{wanted.node}"'
                    raise ConsulError(500, f"failed inserting check: {missing}")
                if not (check.check_id or check.name):
                    raise ConsulError(500, "failed inserting check: Missing check ID")
                # Skip the reserved check `serfHealth`, which programs that copy a catalog send with the others.
                if check.check_id != replies.NODE_ALIVE:
                    node.declare(owner, declared_checks.written(check))

        edit = self._editor.try_out if trial else self._editor.edit
        await edit(call, wanted.node, address, change)
        return reply(True)

    async def deregister(self, call: Call) -> web.Response:
        wanted = await call.document(CatalogDeregistration)
        _check_node(call, wanted.node, wanted.datacenter)

        def change(node: NodeEdit) -> None:
            if wanted.service_id:
                if (service := node.service(wanted.service_id)) is not None:
                    service.removed = True
                else:
                    there = self._system.catalog.on_node(wanted.node.lower())
                    meant = (each for each in there if id_of(each) == wanted.service_id)
                    refuse_any(call, f'service ID "{wanted.service_id}"', meant)
            elif wanted.check_id:
                if (owner := node.owner(wanted.check_id)) is not None:
                    owner.drop(check_name(wanted.check_id))
            elif not node.exists:
                there = self._system.catalog.on_node(wanted.node.lower())
                refuse_any(call, f'node "{wanted.node}"', there)
            else:
                for draft in node.everything():
                    draft.removed = True

        await self._editor.edit(call, wanted.node, "", change)
        return reply(True)


async def datacenters(call: Call) -> web.Response:
    return reply([call.settings.consul_datacenter])


def _check_node(call: Call, node: str, datacenter: str) -> None:
    if datacenter not in ("", call.settings.consul_datacenter):
        raise ConsulError(500, "No path to datacenter")
    if not node:
        raise ConsulError(500, "Must provide node")
    if (fault := id_fault(node)) is not None:
        raise ConsulError(400, f"Invalid node name: {fault}")


def _tags_of(instances: Sequence[Instance]) -> Tags:
    """Maps each name under which these instances are listed to their tags, in order of first use."""
    found: dict[str, dict[str, None]] = {}
    kinds = dict(zip(map(_KIND, instances), instances, strict=True))
    for instance in kinds.values():
        found.setdefault(replies.name_of(instance), {}).update(dict.fromkeys(instance.tags))
    return {name: [*tags] for name, tags in found.items()}


def _kept_tags(groups: Iterable[Group]) -> Iterator[Tags]:
    """Yields the tags of these services, for about a slice of instances at a time."""
    tags, size = Tags(), 0
    for group in groups:
        tags |= group.derived(_tags_of)
        if (size := size + len(group)) >= SLICE_INSTANCES:
            yield tags
            tags, size = {}, 0
    yield tags


def _merged(parts: Iterable[Tags]) -> Iterator[bytes]:
    """Yields the encoded fields of `catalog/services`, and empty strings where the caller may pause."""
    tags: Tags = {}
    for part in parts:
        # Only the cluster's members may share their name with a service. They come first, and have no tags.
        tags |= part
        yield b""
    for names in batched(sorted(tags), SLICE_INSTANCES, strict=False):
        yield msgspec.json.encode({name: tags[name] for name in names})[1:-1]


def _node_of(call: Call, host: Host) -> replies.Node:
    datacenter = call.settings.consul_datacenter
    return replies.node_of(host.instance, own_of(host.instance), host.record, datacenter)


def _nodes(call: Call, listing: Listing) -> Iterator[replies.Node | None]:
    return (None if host is None else _node_of(call, host) for host in listing.nodes())


def _services(call: Call, node: replies.Node, listing: Listing) -> Iterator[replies.Service]:
    for instance in listing.services():
        service = replies.service_of(instance, own_of(instance), call.settings.consul_datacenter)
        # Clients use the node's address if a service has none. Another user may have given the node a different address
        # than this instance has. In that case, state the instance's address explicitly.
        at_node = service.address or instance.address == node.address
        yield service if at_node else replace(service, address=instance.address)


def _opening(node: replies.Node) -> bytes:
    return b'{"Node":%s,"Services":' % msgspec.json.encode(node)
