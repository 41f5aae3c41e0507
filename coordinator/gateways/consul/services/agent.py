"""The read-only endpoints `agent/…`, for programs that call a cluster node directly.

In Consul, these endpoints describe the machine on which the agent runs. Here they describe the machine from which the
request comes. Consul calls such a machine a node.
"""

import hashlib
from collections.abc import Iterator

import msgspec
from aiohttp import web
from msgspec.structs import replace

from coordinator.access.user_catalog import keys_of
from coordinator.catalog.encoding import definition_key
from coordinator.catalog.health import has_agent, is_lost
from coordinator.catalog.instances import NODES, Instance, node_name, portable_service
from coordinator.catalog.ownership import may_change
from coordinator.gateways.consul.blocking import Answer
from coordinator.gateways.consul.calls import Call, Route, reply
from coordinator.gateways.consul.errors import ConsulError
from coordinator.gateways.consul.services import replies
from coordinator.gateways.consul.services.directory import Listing, on_one_node
from coordinator.gateways.consul.services.queries import (
    array,
    filter_of,
    mapping,
    marked_for,
    named,
)
from coordinator.gateways.consul.services.records import INTERFACE, full_id, own_of
from coordinator.gateways.consul.status import leader_of
from coordinator.naming import split_address
from coordinator.plugins.interface import User
from coordinator.state.commands import Range, Selector

VERSION = "1.15.0"
"""The Consul version that is reported to clients, which use it to decide what requests they can send."""

STATUSES = {"passing": 200, "warning": 429, "critical": 503, "maintenance": 503}
_ALIVE, _FAILED = 1, 4


class Health(msgspec.Struct, rename="pascal"):
    """A service in a reply to `agent/health/service`."""

    aggregated_status: str
    service: replies.Service | None
    checks: list[replies.Check] | None


class Agent:
    """Serves the read-only endpoints `agent/…`."""

    def __init__(self, system: User) -> None:
        self._system = system
        self.routes = (
            Route("GET", "agent/self", describe),
            Route("GET", "agent/members", members),
            Route("GET", "agent/services", self.services),
            Route("GET", "agent/service/*", self.service),
            Route("GET", "agent/checks", self.checks),
            Route("GET", "agent/health/service/id/*", self.health_by_id),
            Route("GET", "agent/health/service/name/*", self.health_by_name),
        )

    def _registered(self, call: Call, id: str = "") -> Listing:
        """Returns the instances registered through Consul's API on the caller's host, filtered by `id` if given.

        The right to register a service is enough to see it here.
        """
        call.node.require_user()
        catalog, node, rights = self._system.catalog, node_name(call.address), call.node.rights

        def readable(instance: Instance) -> bool:
            key = Selector(definition_key(instance.service, instance.id))
            return rights.missing(Range(key)) is None

        found = [i for i in catalog.on_node(node) if i.interface == INTERFACE]
        if id:
            wanted = full_id(id, node)
            found = [instance for instance in found if instance.full_id == wanted]
            if found and not any(map(readable, found)):
                call.catalog.note_if_hidden(found[0].service, call.caller.peer)
        if not rights.root:
            found = list(filter(readable, found))
        # Users with separate rights may have registered the same id for different services. A reply only shows the
        # first instance with each id, so put the instances that the caller may change first.
        found.sort(key=lambda instance: (not may_change(rights, instance), *instance.claim))
        return on_one_node(catalog, found)

    async def services(self, call: Call) -> web.Response:
        matches = filter_of(call, replies.Service)
        await call.read(catalog=True)
        listing = self._registered(call)
        found = (_service(call, instance) for instance in listing.services())
        pairs = ((service.id, service) if matches(service) else None for service in found)
        return marked_for(call, await call.send(mapping(pairs)))

    async def service(self, call: Call) -> web.Response:
        id = named(call, "service ID")

        def look() -> Answer:
            instance = next(self._registered(call, id).services(), None)
            if instance is None:
                raise ConsulError(404, f"unknown service ID: {id}")
            service = _service(call, instance)
            hash = hashlib.sha256(msgspec.json.encode(service)).hexdigest()[:16]
            keys = (keys_of(instance.service),)
            return Answer(replace(service, content_hash=hash), hash=hash, keys=keys)

        return await call.query(look, catalog=True, variant=call.address)

    async def checks(self, call: Call) -> web.Response:
        matches = filter_of(call, replies.Check)
        await call.read(catalog=True)
        listing = self._registered(call)
        found = (c for c in listing.checks() if c and c.check_id != replies.NODE_ALIVE)
        pairs = ((check.check_id, check) if matches(check) else None for check in found)
        return marked_for(call, await call.send(mapping(pairs)))

    async def health_by_id(self, call: Call) -> web.Response:
        id = named(call, "service ID")
        await call.read(catalog=True)
        return health_of_id(call.request, id, next(_health(call, self._registered(call, id)), None))

    async def health_by_name(self, call: Call) -> web.Response:
        name = named(call, "service name")
        await call.read(catalog=True)
        listing = self._registered(call)
        instances = [instance for instance in listing.instances if instance.name == name]
        found = list(_health(call, listing._replace(instances=instances)))
        if not found:
            call.catalog.note_if_hidden(portable_service(name))
        return health_of_name(call.request, name, found)


def _service(call: Call, instance: Instance) -> replies.Service:
    service = replies.service_of(instance, own_of(instance), call.settings.consul_datacenter)
    return replace(service, create_index=0, modify_index=0)


def _health(call: Call, listing: Listing) -> Iterator[Health]:
    for instance in listing.services():
        entry = replies.entry_of(instance, listing.record(instance), "")
        checks = [check for check in entry.checks if check.check_id != replies.NODE_ALIVE]
        yield Health(replies.summary(checks), _service(call, instance), checks)


def health_of_id(request: web.Request, id: str, found: Health | None) -> web.Response:
    """Returns the reply to `agent/health/service/id`."""
    if found is None:
        return _as_wanted(request, Health("critical", None, None), f"ServiceId {id} not found", 404)
    return _as_wanted(request, found, found.aggregated_status, STATUSES[found.aggregated_status])


def health_of_name(request: web.Request, name: str, found: list[Health]) -> web.Response:
    """Returns the reply to `agent/health/service/name`."""
    if not found:
        return _as_wanted(request, [], f"ServiceName {name} Not Found", 404)
    worst = max((each.aggregated_status for each in found), key=list(STATUSES).index)
    return _as_wanted(request, found, worst, STATUSES[worst])


def _as_wanted(request: web.Request, document: object, text: str, status: int) -> web.Response:
    """Returns the health of services as JSON, or as text if the request asks for that."""
    accepted = "text" if request.headers.get("Accept") == "text/plain" else ""
    if request.query.get("format", accepted) == "text":
        return web.Response(text=text, status=status)
    return reply(document, status)


async def describe(call: Call) -> web.Response:
    call.node.require_user()
    name, datacenter = node_name(call.address), call.settings.consul_datacenter
    servers = len(call.node.members()), leader_of(call)
    return reply(description(name, replies.node_id(name), call.address, datacenter, servers, {}))


def description(
    name: str,
    id: str,
    address: str,
    datacenter: str,
    servers: tuple[int, str],
    meta: dict[str, str],
) -> object:
    """Returns the reply to `agent/self`. `servers` holds the number of cluster nodes and the address of the leader."""
    stats = {"known_servers": str(servers[0]), "leader_addr": servers[1]}
    identity = {"Datacenter": datacenter, "NodeName": name, "NodeID": id}
    config = {**identity, "PrimaryDatacenter": datacenter, "Server": False, "Version": VERSION}
    return {
        "Config": config | {"Revision": ""},
        "DebugConfig": identity | {"AdvertiseAddrLAN": address},
        "Coord": None,
        "Member": _member(name, id, (address, 0), datacenter, "node", _ALIVE),
        "Stats": {"consul": {"server": "false", "leader": "false"} | stats},
        "Meta": meta,
        "xDS": None,
    }


async def members(call: Call) -> web.Response:
    call.node.require_user()
    datacenter, records = call.settings.consul_datacenter, call.catalog.service(NODES)

    matches = filter_of(call, dict[str, str])

    def found() -> Iterator[dict[str, object]]:
        for member in call.node.members():
            name, place = member.peer.name, split_address(member.peer.address)
            status = _ALIVE if member.connected else _FAILED
            shown = f"{name}.{datacenter}" if call.has("wan") else name
            yield _member(shown, replies.node_id(name.lower()), place, datacenter, "consul", status)
        for record in () if call.has("wan") else records:
            if has_agent(record) and (own := own_of(record)) is not None:
                status = _FAILED if is_lost(record) else _ALIVE
                yield _member(own.node, own.id, (record.address, 0), datacenter, "node", status)

    return await call.send(array(found(), lambda member: matches(member["Tags"])))


def _member(
    name: str, id: str, place: tuple[str, int], datacenter: str, role: str, status: int
) -> dict[str, object]:
    tags = {"role": role, "dc": datacenter, "id": id}
    return {
        "Name": name,
        "Addr": place[0],
        "Port": place[1],
        "Tags": tags | {"build": f"{VERSION}:", "port": str(place[1]), "vsn": "2", "segment": ""},
        "Status": status,
        "ProtocolMin": 1,
        "ProtocolMax": 5,
        "ProtocolCur": 2,
        "DelegateMin": 2,
        "DelegateMax": 5,
        "DelegateCur": 4,
    }
