"""Prometheus metrics about the webhooks that this node delivers."""

import re
from collections.abc import Iterator

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from coordinator.metrics.families import gauge, histogram
from coordinator.metrics.measures import SHORT_S, Histogram

_RANDOM_ID = re.compile("[0-9a-f]{16}")
"""Metrics need no login, so they show no id that somebody has chosen by writing a webhook's key."""


class WebhookMetrics(Collector):
    """The delivery statistics since the node started."""

    def __init__(self) -> None:
        self.failing: dict[str, bool] = {}
        """The webhooks that this node delivers, and whether the last request of each failed."""
        self.accepted = Histogram(SHORT_S)
        """The durations of the requests that targets accepted."""
        self.failed = 0
        self.gone: list[str] = []
        """The ids of the webhooks in the whole cluster that are paused because of status 410."""

    def collect(self) -> Iterator[Metric]:
        """Yields all metrics."""
        failing = [id for id, fails in self.failing.items() if fails]
        yield gauge(
            "coordinator_webhooks",
            "Webhooks that this member delivers, by `state`: `active`, or `failing` if the last request failed.",
            "state",
            {"failing": len(failing), "active": len(self.failing) - len(failing)},
        )
        yield GaugeMetricFamily(
            "coordinator_webhooks_gone",
            "Webhooks in the whole cluster that are paused because their target answered with HTTP status 410 (Gone).",
            value=len(self.gone),
        )
        stuck = [(id, "failing") for id in failing] + [(id, "gone") for id in self.gone]
        yield gauge(
            "coordinator_webhook_stuck",
            "1 for each webhook whose `state` is `failing` or `gone`. The label `webhook` is its random id.",
            "webhook state",
            {(id, state): 1 for id, state in stuck if _RANDOM_ID.fullmatch(id)},
        )
        yield CounterMetricFamily(
            "coordinator_webhook_requests_failed",
            "Requests that the target of a webhook did not accept.",
            value=self.failed,
        )
        yield histogram(
            "coordinator_webhook_request_duration_seconds",
            "Duration of the webhook requests that their targets accepted. Failed attempts are not included.",
            self.accepted,
        )
