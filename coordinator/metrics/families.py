"""Builds prometheus_client's metric families from a node's measurements."""

from collections.abc import Mapping
from itertools import accumulate
from typing import Any

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily

from coordinator.metrics.measures import Histogram

HIDDEN = "(hidden)"
"""Stands in a label for names that a caller without a login may not learn."""


def histogram(name: str, text: str, measured: Histogram) -> HistogramMetricFamily:
    """Returns a histogram of durations."""
    bounds = [*map(str, measured.bounds), "+Inf"]
    buckets = list(zip(bounds, accumulate(measured.counts), strict=True))
    return HistogramMetricFamily(name, text, buckets=buckets, sum_value=measured.sum_s)


def gauge(name: str, text: str, labels: str, values: Mapping[Any, float]) -> GaugeMetricFamily:
    """Returns a gauge with a sample for each entry of `values`.

    `labels` has the names of the labels, separated by spaces. With several labels, the keys of `values` are tuples.
    """
    family = GaugeMetricFamily(name, text, labels=labels.split())
    for key, value in values.items():
        family.add_metric([key] if isinstance(key, str) else key, float(value))
    return family


def counter(name: str, text: str, label: str, counts: Mapping[str, int]) -> CounterMetricFamily:
    """Returns a counter with a sample for each value of a label."""
    family = CounterMetricFamily(name, text, labels=[label])
    for value, count in sorted(counts.items()):
        family.add_metric([value], count)
    return family
