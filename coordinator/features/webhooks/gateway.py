"""Serves the endpoints of webhooks, and delivers them if the operator has allowed some networks."""

from __future__ import annotations

from coordinator.features.webhooks.endpoints import WebhookApi
from coordinator.features.webhooks.metrics import WebhookMetrics
from coordinator.features.webhooks.runner import WebhookRunner
from coordinator.features.webhooks.settings import WebhookSettings
from coordinator.gateways.interface import Host
from coordinator.gateways.rest.gateway import RestGateway
from coordinator.net.outbound.networks import WebhookNetworks
from coordinator.net.outbound.resolver import Resolver


def setup(host: Host) -> None:
    """Registers the endpoints, tasks and metrics."""
    networks = host.settings.of(WebhookSettings).webhook_networks
    resolver, metrics = Resolver(WebhookNetworks(networks), "webhooks"), WebhookMetrics()
    host.on_stop(resolver.close)
    host.metrics(metrics)
    host.shared(RestGateway).add(WebhookApi(host, resolver).endpoints())
    if networks:
        WebhookRunner(host, resolver, metrics).register(host)
