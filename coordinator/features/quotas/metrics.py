"""Metrics for quotas: their limits, their usage, and how often a quota or a fair-share limit refused a request."""

from collections.abc import Iterator

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from coordinator.access.user_node import UserNode
from coordinator.metrics.families import counter
from coordinator.metrics.measures import Measures
from coordinator.shares.fairness import RESOURCES
from coordinator.shares.quotas import text_of
from coordinator_common.quota_keys import PrefixQuota, UserQuota

_LABELS = ["kind", "name", "resource"]
_NO_REFUSALS = {
    (kind, resource): 0
    for kind, quota in (("prefix", PrefixQuota), ("user", UserQuota))
    for resource in quota.__struct_fields__
}
"""Prometheus misses a counter's first increase unless it has scraped the counter at 0 before."""


class QuotaMetrics(Collector):
    """Collects the metrics about quotas.

    Anyone who reaches a node may read its metrics, so they reveal only the names of users who have a quota.
    """

    def __init__(self, node: UserNode, measures: Measures) -> None:
        """`node` must have the rights of the system user."""
        self._quotas = node.quotas
        self._measures = measures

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
        quotas = self._quotas.visible()
        for quota in quotas:
            owner = ["prefix", text_of(quota.prefix)] if quota.prefix else ["user", quota.user]
            for resource, limit in quota.limits.items():
                limits.add_metric([*owner, resource], limit)
                if resource in quota.used:
                    used.add_metric([*owner, resource], quota.used[resource])
        yield from (limits, used)
        yield from self._tight_limits({quota.user for quota in quotas})
        by_quotas, by_shares = self._quotas.refusals()
        refusals = CounterMetricFamily(
            "coordinator_quota_refusals",
            "Requests that were refused because they would exceed a quota. `kind` says whether the quota applies to a "
            "`prefix` or a `user`, and `resource` names the limit.",
            labels=["kind", "resource"],
        )
        for labels, count in sorted({**_NO_REFUSALS, **by_quotas}.items()):
            refusals.add_metric(labels, count)
        yield refusals
        yield counter(
            "coordinator_share_refusals",
            "Requests that were refused because the caller was already using its fair share of a limited resource "
            "that all callers share. The label `resource` names that resource.",
            "resource",
            {**dict.fromkeys(RESOURCES, 0), **by_shares},
        )

    def _tight_limits(self, named: set[str]) -> Iterator[Metric]:
        near = GaugeMetricFamily(
            "coordinator_share_used_ratio",
            "How much is used of a user's fair share of a `resource` (`kind` is `share`), or of the limit for all "
            "users (`total`). A series exists from 0.9 on. `name` is the user if it has a quota, and otherwise empty.",
            labels=_LABELS,
        )
        refusing = GaugeMetricFamily(
            "coordinator_quota_refusing_seconds",
            "For how long a quota has been refusing requests on this member, with the same labels as "
            "`coordinator_quota_limit`. A series ends 5 minutes after its last refusal (`writes_per_s`: 1).",
            labels=_LABELS,
        )
        ratios: dict[tuple[str, str, str], float] = {}
        durations: dict[tuple[str, str, str], float] = {}
        for each in self._measures.tight_limits():
            labels = (
                each.kind,
                each.prefix or (each.user if each.user in named else ""),
                each.resource,
            )
            of_quota = each.kind in ("prefix", "user")
            if of_quota and each.refused_for_s is not None:
                durations[labels] = max(durations.get(labels, 0), each.refused_for_s)
            elif not of_quota and each.limit:
                ratios[labels] = max(ratios.get(labels, 0), each.used / each.limit)
        for family, values in (near, ratios), (refusing, durations):
            for labels, value in values.items():
                family.add_metric(labels, value)
            yield family
