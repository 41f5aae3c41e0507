"""Metrics for quotas: their limits, their usage, and how often a quota or a fair-share limit refused a request."""

from __future__ import annotations

from collections.abc import Iterator

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from coordinator.access.user_node import UserNode
from coordinator.metrics.families import counter
from coordinator.shares.quotas import text_of

_LABELS = ["kind", "name", "resource"]


class QuotaMetrics(Collector):
    """Collects the metrics about quotas.

    Anyone who reaches a node may read its metrics, so they reveal only the names of users who have a quota.
    """

    def __init__(self, node: UserNode) -> None:
        """`node` must have the rights of the system user."""
        self._quotas = node.quotas

    def collect(self) -> Iterator[Metric]:
        """Yields all metrics."""
        limits = GaugeMetricFamily(
            "coordinator_quota_limit",
            "The limits of each quota. `kind` is `prefix` or `user`, `name` is that prefix or user, and `resource` "
            "says what is limited, such as `keys`.",
            labels=_LABELS,
        )
        used = GaugeMetricFamily(
            "coordinator_quota_used",
            "The amount of each quota that is in use, with the same labels as `coordinator_quota_limit`. There is no "
            "series for the resource `writes_per_s`.",
            labels=_LABELS,
        )
        for quota in self._quotas.visible():
            owner = ["prefix", text_of(quota.prefix)] if quota.prefix else ["user", quota.user]
            for resource, limit in quota.limits.items():
                limits.add_metric([*owner, resource], limit)
                if resource in quota.used:
                    used.add_metric([*owner, resource], quota.used[resource])
        yield from (limits, used)
        by_quotas, by_shares = self._quotas.refusals()
        refusals = CounterMetricFamily(
            "coordinator_quota_refusals",
            "Requests that were refused because they would exceed a quota. `kind` says whether the quota applies to a "
            "`prefix` or a `user`, and `resource` names the limit.",
            labels=["kind", "resource"],
        )
        for labels, count in sorted(by_quotas.items()):
            refusals.add_metric(labels, count)
        yield refusals
        yield counter(
            "coordinator_share_refusals",
            "Requests that were refused because the caller was already using its fair share of a limited resource "
            "that all callers share. The label `resource` names that resource.",
            "resource",
            by_shares,
        )
