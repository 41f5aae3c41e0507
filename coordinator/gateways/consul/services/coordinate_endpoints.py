"""The endpoints `coordinate/…`, for the network coordinates from which Consul estimates latency between hosts.

Any user who may see a host may read its coordinate. The user who owns the host may set it.
"""

import math

import msgspec
from aiohttp import web

from coordinator.catalog import ownership
from coordinator.catalog.instances import portable_id
from coordinator.gateways.consul.blocking import Answer
from coordinator.gateways.consul.calls import Call, Route, reply
from coordinator.gateways.consul.errors import ConsulError
from coordinator.gateways.consul.services.coordinates import (
    COORDINATES,
    DIMENSIONS,
    Coordinates,
    Placed,
    key_of,
)
from coordinator.gateways.consul.services.directory import Directory, Listing
from coordinator.gateways.consul.services.queries import array, named
from coordinator.node.serving.failures import unwrap
from coordinator.plugins.interface import User
from coordinator.state.commands import Put, Selector, Write
from coordinator.state.view import with_prefix
from coordinator_common.services.service_rules import id_fault


class CoordinateEndpoints:
    """Serves the endpoints `coordinate/…`."""

    def __init__(self, system: User) -> None:
        self._system = system
        self.routes = (
            Route("GET", "coordinate/datacenters", datacenters),
            Route("GET", "coordinate/nodes", self.nodes),
            Route("GET", "coordinate/node/*", self.node),
            Route("PUT", "coordinate/update", self.update),
        )

    def _directory(self, call: Call) -> Directory:
        return Directory(call.catalog, self._system)

    def _answer(self, document: object, nodes: Listing, keys: Selector, status: int) -> Answer:
        index = max(nodes.revision, Coordinates(self._system).changed_at(keys))
        watched = (*nodes.keys, keys)
        return Answer(document, index=index, keys=watched, status=status, view=nodes.view())

    async def nodes(self, call: Call) -> web.Response:
        def look() -> Answer:
            listing, stored = self._directory(call).listing(), Coordinates(self._system)
            found = array(
                (node and stored.of(node.instance.node) for node in listing.nodes()), bool
            )
            return self._answer(found, listing, with_prefix(COORDINATES), 200)

        return await call.query(look, catalog=True)

    async def node(self, call: Call) -> web.Response:
        name = named(call, "node name")

        def look() -> Answer:
            listing, keys = self._directory(call).node(name), Selector(key_of(name))
            placed = Coordinates(self._system).of(name) if listing.instances else None
            return self._answer(placed and [placed], listing, keys, 200 if placed else 404)

        return await call.query(look, catalog=True)

    async def update(self, call: Call) -> web.Response:
        wanted = await call.document(Placed)
        if (fault := id_fault(wanted.node)) is not None:
            raise ConsulError(400, f"Invalid node name: {fault}")
        if not ownership.owns(call.node.rights, portable_id(wanted.node.lower())):
            raise ConsulError(403, "Permission denied: this needs a role with --machine")
        if wanted.segment:
            raise ConsulError(501, "Segments are not supported")
        if len(wanted.coord.vec) != DIMENSIONS:
            raise ConsulError(400, f"incompatible coordinate: Vec must have {DIMENSIONS} numbers")
        await call.read(catalog=True)
        if Coordinates(self._system).since(wanted.node) == math.inf:
            raise ConsulError(404, f'Unknown node "{wanted.node}": register it first')
        put = Put(key_of(wanted.node), msgspec.json.encode(wanted))
        outcome = await self._system.node.propose(Write(put), call.deadline)
        unwrap(outcome.result)
        return reply()


async def datacenters(call: Call) -> web.Response:
    """Lists the cluster's datacenter. Its list of coordinates is empty, because there is no WAN to measure."""
    datacenter = call.settings.consul_datacenter
    return reply([{"Datacenter": datacenter, "AreaID": "wan", "Coordinates": []}])
