"""Serves application settings over HTTP: in the HTTP API, and as Spring Cloud Config does."""

from __future__ import annotations

from coordinator.features.configuration.changes import CHANGES
from coordinator.features.configuration.endpoints import ENDPOINTS
from coordinator.features.configuration.spring import SpringGateway
from coordinator.gateways.interface import Host
from coordinator.gateways.rest.gateway import RestGateway


def setup(host: Host) -> None:
    """Registers the endpoints."""
    host.shared(RestGateway).add((*ENDPOINTS, *CHANGES))
    SpringGateway(host)
