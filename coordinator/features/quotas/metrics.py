"""Metrics for quotas: their limits, their usage, and how often a quota or a fair-share limit refused a request."""

from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from prometheus_client.core import CounterMetricFamily, Metric
from prometheus_client.registry import Collector

from coordinator.access.user_node import UserNode
from coordinator.features.quotas.settings import QuotaSettings
from coordinator.metrics.families import HIDDEN, counter, gauge
from coordinator.metrics.measures import Measures
from coordinator.shares.fairness import RESOURCES
from coordinator.shares.quotas import text_of
from coordinator_common.quota_keys import PrefixQuota, UserQuota

_LABELS = "kind name resource"
_NO_REFUSALS = {
    (kind, resource): 0
    for kind, quota in (("prefix", PrefixQuota), ("user", UserQuota))
    for resource in quota.__struct_fields__
}
"""Prometheus misses a counter's first increase unless it has scraped the counter at 0 before."""


class _Use(NamedTuple):
    """One limit of a quota, and how much of it is used, if that is measured."""

    limit: int
    used: int | None

    def fullness(self) -> float:
        """Returns the used part. A limit of 0 ranks lowest, because the alert on nearly used quotas ignores it."""
        return (self.used or 0) / self.limit if self.limit else -1


def nameable_users(node: UserNode, settings: QuotaSettings) -> set[str] | None:
    """Returns the users that metrics may name. With None, they may name no prefix either."""
    if node.state.accounts.enabled and not settings.metrics_name_quotas:
        return None
    return {quota.user for quota in node.quotas.visible()}


class QuotaMetrics(Collector):
    """Collects the metrics about quotas.

    Anyone who reaches a node may read its metrics, so they reveal only the names of users who have a quota. While
    authentication is on, they reveal no name unless `metrics_name_quotas` is set.
    """

    def __init__(self, node: UserNode, measures: Measures, settings: QuotaSettings) -> None:
        """`node` must have the rights of the system user."""
        self._node, self._quotas = node, node.quotas
        self._settings = settings
        self._measures = measures

    def collect(self) -> Iterator[Metric]:
        """Yields all metrics."""
        named = nameable_users(self._node, self._settings)
        series: dict[tuple[str, str, str], list[_Use]] = defaultdict(list)
        for quota in self._quotas.visible():
            kind, name = ("prefix", text_of(quota.prefix)) if quota.prefix else ("user", quota.user)
            for resource, limit in quota.limits.items():
                use = _Use(limit, quota.used.get(resource))
                series[kind, HIDDEN if named is None else name, resource].append(use)
        # A sum would let a large, empty quota keep the alert on a full one from firing.
        fullest = {owner: max(uses, key=_Use.fullness) for owner, uses in series.items()}
        yield gauge(
            "coordinator_quota_limit",
            "The limits of each quota. `kind` is `prefix` or `user`, `name` is that prefix or user, and `resource` "
            "says what is limited, such as `keys`. If authentication is on and `metrics_name_quotas` is off, `name` "
            "is `(hidden)`, and the fullest quota of each kind and resource stands for all.",
            _LABELS,
            {owner: use.limit for owner, use in fullest.items()},
        )
        yield gauge(
            "coordinator_quota_used",
            "The amount of each quota that is in use, with the same labels as `coordinator_quota_limit`. There is no "
            "series for the resource `writes_per_s`.",
            _LABELS,
            {owner: use.used for owner, use in fullest.items() if use.used is not None},
        )
        yield from self._tight_limits(named)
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

    def _tight_limits(self, named: set[str] | None) -> Iterator[Metric]:
        """`named` has the users that may be named. If it is None, neither users nor prefixes may be."""
        ratios: dict[tuple[str, str, str], float] = {}
        durations: dict[tuple[str, str, str], float] = {}
        for each in self._measures.tight_limits():
            of_quota = each.kind in ("prefix", "user")
            if named is None:
                name = HIDDEN if of_quota else ""
            else:
                name = each.prefix or (each.user if each.user in named else "")
            labels = each.kind, name, each.resource
            if of_quota and each.refused_for_s is not None:
                durations[labels] = max(durations.get(labels, 0), each.refused_for_s)
            elif not of_quota and each.limit:
                ratios[labels] = max(ratios.get(labels, 0), each.used / each.limit)
        yield gauge(
            "coordinator_share_used_ratio",
            "How much is used of a user's fair share of a `resource` (`kind` is `share`), or of the limit for all "
            "users (`total`). A series exists from 0.9 on. `name` is the user if `coordinator_quota_limit` names "
            "it, and otherwise empty.",
            _LABELS,
            ratios,
        )
        yield gauge(
            "coordinator_quota_refusing_seconds",
            "For how long a quota has been refusing requests on this member, with the same labels as "
            "`coordinator_quota_limit`. A series ends 5 minutes after its last refusal (`writes_per_s`: 1).",
            _LABELS,
            durations,
        )
