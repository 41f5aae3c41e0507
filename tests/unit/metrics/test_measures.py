"""Histograms of durations."""

from coordinator.metrics.measures import Histogram


def test_durations_are_counted_by_the_bound_above_them() -> None:
    histogram = Histogram((0.1, 1.0))
    for duration_s in (0.0, 0.1, 0.11, 5.0):
        histogram.observe(duration_s)
    histogram.observe(0.5, times=3)
    assert histogram.counts == [2, 4, 1]
    assert histogram.count == 7
    assert round(histogram.sum_s, 6) == 6.71
