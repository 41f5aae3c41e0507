"""All endpoints for services, nodes and checks."""

from __future__ import annotations

from coordinator.gateways.consul.calls import Route
from coordinator.gateways.consul.services.agent import Agent
from coordinator.gateways.consul.services.catalog import Catalog
from coordinator.gateways.consul.services.health import Health
from coordinator.gateways.consul.services.registration import Registrations
from coordinator.gateways.interface import User


def service_routes(system: User) -> list[Route]:
    """Returns the endpoints. `system`: the user who may read everything."""
    parts = Agent(system), Registrations(system), Health(system), Catalog(system)
    return [route for part in parts for route in part.routes]
