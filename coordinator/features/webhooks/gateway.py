"""Serves the HTTP and gRPC APIs for webhooks, and starts delivery if the operator has allowed any target network."""

from coordinator.features.webhooks.endpoints import WebhookApi
from coordinator.features.webhooks.management import WebhookManager
from coordinator.features.webhooks.metrics import WebhookMetrics
from coordinator.features.webhooks.runner import WebhookRunner
from coordinator.features.webhooks.service import WebhookService
from coordinator.features.webhooks.settings import WebhookSettings
from coordinator.http_framework.json_api import JsonApi
from coordinator.net.outbound.networks import WebhookNetworks
from coordinator.net.outbound.resolver import Resolver
from coordinator.plugins.interface import Host


def setup(host: Host) -> None:
    """Registers the endpoints, tasks and metrics."""
    networks = host.settings.of(WebhookSettings).webhook_networks
    resolver, metrics = Resolver(WebhookNetworks(networks), "webhooks"), WebhookMetrics()
    host.metrics(metrics)
    manager = WebhookManager(host, resolver)
    host.measures.stuck_webhooks = manager.stuck
    host.measures.holdings.append(manager.holdings)
    host.shared(JsonApi).add(WebhookApi(manager).endpoints())
    host.grpc(
        lambda user: [WebhookService(host, manager, user.node).service()], lambda error, call: error
    )
    if networks:
        WebhookRunner(host, resolver, metrics).register(host)
