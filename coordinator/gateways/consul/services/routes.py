"""The routing table of Consul's endpoints for services, nodes and checks."""

from collections.abc import Callable

from coordinator.gateways.consul.calls import Route
from coordinator.gateways.consul.services.agent import Agent
from coordinator.gateways.consul.services.catalog import Catalog
from coordinator.gateways.consul.services.coordinate_endpoints import CoordinateEndpoints
from coordinator.gateways.consul.services.edits import Editor
from coordinator.gateways.consul.services.health import Health
from coordinator.gateways.consul.services.hosts import Hosts
from coordinator.gateways.consul.services.prepared_endpoints import PreparedEndpoints
from coordinator.gateways.consul.services.registration import Registrations
from coordinator.plugins.interface import User
from coordinator.state.model import SYSTEM


def service_routes(acting_as: Callable[[str], User]) -> list[Route]:
    """Returns the routes of all endpoints in this package."""
    system, editor = acting_as(SYSTEM), Editor(acting_as)
    parts = Agent(system), Registrations(system, editor), Health(system), Catalog(system, editor)
    more = Hosts(system, editor), PreparedEndpoints(system), CoordinateEndpoints(system)
    return [route for part in (*parts, *more) for route in part.routes]
