"""Formats the results as a table, with medians, ratios and targets."""

import math
import statistics
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

lazy from scipy import stats

OURS = "coordinator"
PEERS = ("etcd", "zookeeper")
CONFIDENCE = 0.95


@dataclass(frozen=True)
class Sample:
    """One measurement of one row on one system."""

    value: float
    """The result, in the unit of the row."""
    p50_ms: float | None = None
    p99_ms: float | None = None
    cpu_us: float | None = None
    """CPU time of all servers together, per operation or event."""
    conflicts: float | None = None
    """Conflicts per successful operation."""
    at_least: bool = False
    """The measurement ended before the system recovered, so the true result is higher."""


@dataclass(frozen=True)
class Target:
    """The target for Coordinator's result: a maximum with `at_most`, otherwise a minimum."""

    ratios: Mapping[str, float] = field(default_factory=dict)
    """Maps each other system to the target for Coordinator's result divided by that system's result."""
    limit: float | None = None
    """An absolute target, in the unit of the row."""
    figure: str = "value"
    at_most: bool = False


def less(ratio: float) -> Target:
    return Target(dict.fromkeys(PEERS, ratio), at_most=True)


def more(ratio: float) -> Target:
    return Target(dict.fromkeys(PEERS, ratio))


def at_most(limit: float) -> Target:
    return Target(limit=limit, at_most=True)


TARGETS = {
    "put, 1 caller": Target({"etcd": 0.9, "zookeeper": 0.9}, figure="p50_ms", at_most=True),
    "put, 64 callers": Target({"etcd": 3.0, "zookeeper": 4.0}),
    "put, 256 callers": Target({"etcd": 3.0, "zookeeper": 4.0}),
    "linearizable get, 64 callers": more(3.0),
    "local get, 64 callers": Target({"etcd": 3.0, "zookeeper": 2.0}),
    "range of 1,000 keys, 4 callers": more(1.2),
    "unary put, 64 callers": Target({"etcd": 1.2}),
    "unary put, 256 callers": Target({"etcd": 1.2}),
    "unary linearizable get, 64 callers": Target({"etcd": 1.5}),
    "unary local get, 64 callers": Target({"etcd": 1.5}),
    "unary put, 64 callers, h2load": Target({"etcd": 1.6}),
    "unary put, 256 callers, h2load": Target({"etcd": 1.6}),
    "unary linearizable get, 64 callers, h2load": Target({"etcd": 1.5}),
    "unary local get, 64 callers, h2load": Target({"etcd": 1.2}),
    "unary put, 64 connections, h2load": Target({"etcd": 1.3}),
    "unary linearizable get, 64 connections, h2load": Target({"etcd": 1.3}),
    "events to 1,000 watchers, a stream each": Target({"etcd": 2.5}),
    "server CPU per unary put": Target({"etcd": 1.0}, at_most=True),
    "unary echo, 64 callers, h2load": Target({"grpcio": 3.0}),
    "put as a user, 64 callers": Target({"users off": 0.9}),
    "linearizable get as a user, 64 callers": Target({"users off": 0.9}),
    "unary put as a user, 64 callers, h2load": Target({"users off": 0.9}),
    "unary linearizable get as a user, 64 callers, h2load": Target({"users off": 0.9}),
    "compare-and-set, 64 callers, a key each": Target({"etcd": 3.0, "zookeeper": 1.5}),
    "compare-and-set, 64 callers, one key": more(1.0),
    "events to 1,000 watchers": more(2.0),
    "put to event, 1,000 watchers, 2 puts/s": less(0.5),
    "session opens, 64 at a time": more(3.0),
    "cores while 5,000 sessions are held": less(0.5),
    "expiry lag of 5,000 sessions": at_most(100),
    "memory per node, 100,000 keys of 128 B": Target({"etcd": 0.8}, at_most=True),
    "gap of writes, leader killed": at_most(0.3),
    "gap of writes, leader paused": at_most(1.0),
    "leader's disk hangs": at_most(2.0),
    "leader's disk is slow": at_most(5.0),
    "start of three nodes to the first write": at_most(2.0),
    "recovery of a node with 300,000 keys": Target({"etcd": 1.0, "zookeeper": 1.0}, at_most=True),
    "recovery of a node with 1,000,000 keys": Target({"etcd": 1.0}, limit=15.0, at_most=True),
    "idle CPU of three nodes": at_most(3.0),
    "ZooKeeper's create, 64 callers": Target({"zookeeper": 1.2}),
    "ZooKeeper's set, 64 callers": Target({"zookeeper": 1.2}),
    "ZooKeeper's multi of two sets, 64 callers": Target({"zookeeper": 1.2}),
    "ZooKeeper's get, 64 callers": Target({"zookeeper": 1.0}),
    "ZooKeeper's events to 1,000 sessions": Target({"zookeeper": 2.0}),
    "cores while 5,000 of ZooKeeper's sessions are held": Target({"zookeeper": 0.5}, at_most=True),
    "Consul's health of 10 instances, 64 callers": Target({"consul": 1.0}),
    "Consul's put, 64 callers": Target({"consul": 1.2}),
    "Consul's put to 1,000 blocked queries": Target({"consul": 1.0}, at_most=True),
    "Eureka's renewals, 64 callers": Target({"eureka": 1.0}),
    "Eureka's fetch of 5,000 instances, 4 callers": Target({"eureka": 1.0}),
}

Results = Mapping[str, Mapping[str, Sequence[Sample]]]
"""Samples by row and system."""


def median(samples: Sequence[Sample], figure: str) -> float | None:
    """Returns the median of one figure, or None if it was not measured."""
    figures = [value for sample in samples if (value := getattr(sample, figure)) is not None]
    return float(statistics.median(figures)) if figures else None


@dataclass(frozen=True)
class Ratio:
    """Coordinator's result divided by that of another system."""

    value: float
    interval: tuple[float, float] | None = None
    """The confidence interval, if the samples form pairs."""

    def __str__(self) -> str:
        if self.interval is None:
            return f"{self.value:.2f}"
        return f"{self.value:.2f} ({self.interval[0]:.2f}-{self.interval[1]:.2f})"


def ratio(
    samples: Mapping[str, Sequence[Sample]], peer: str, figure: str = "value"
) -> Ratio | None:
    """Returns the geometric mean of the ratios of paired samples, with Student's interval for their logarithms.

    Without two pairs, or with a result of 0, it returns the ratio of the medians, and no interval.
    """
    ours, theirs = (samples.get(system, ()) for system in (OURS, peer))
    above, below = median(ours, figure), median(theirs, figure)
    if peer == OURS or above is None or not below:
        return None
    if (
        len(ours) != len(theirs)
        or len(ours) < 2
        or not all(getattr(s, figure) for s in (*ours, *theirs))
    ):
        return Ratio(above / below)
    pairs = zip(ours, theirs, strict=True)
    logs = [math.log(getattr(a, figure) / getattr(b, figure)) for a, b in pairs]
    mean, error = statistics.fmean(logs), statistics.stdev(logs) / math.sqrt(len(logs))
    # With equal ratios, the interval has no width, for which SciPy has no result.
    low, high = stats.t.interval(CONFIDENCE, len(logs) - 1, mean, error) if error else (mean, mean)
    return Ratio(math.exp(mean), (math.exp(low), math.exp(high)))


def _judged(figure: float, wanted: float, at_most: bool, unit: str = "") -> str:
    met = figure <= wanted if at_most else figure >= wanted
    sign = "<=" if at_most else ">="
    return f"{'meets' if met else 'misses'} {sign} {wanted:g}{unit}"


def verdict(row: str, samples: Mapping[str, Sequence[Sample]], peer: str, unit: str = "") -> str:
    """Returns the ratio of Coordinator's result to that of a peer, and whether it meets its target.

    For Coordinator itself, returns whether the result meets the limit of the row, if there is one.
    """
    if not samples.get(OURS) or not samples.get(peer):
        return ""
    target = TARGETS.get(row, Target())
    ours = median(samples[OURS], target.figure)
    if peer == OURS:
        if target.limit is None or ours is None:
            return ""
        return _judged(ours, target.limit, target.at_most, f" {unit}".rstrip())
    found = ratio(samples, peer, target.figure)
    if found is None or peer not in target.ratios:
        return str(found or "")
    return f"{found} {_judged(found.value, target.ratios[peer], target.at_most)}"


def is_behind(samples: Mapping[str, Sequence[Sample]], unit: str) -> bool:
    """Returns whether another system is ahead of Coordinator in the result, a latency or the CPU time."""
    for figure in ("value", "p50_ms", "p99_ms", "cpu_us"):
        sign = -1 if figure == "value" and unit.endswith("/s") else 1
        ours = median(samples.get(OURS, ()), figure)
        for each in samples.values():
            theirs = median(each, figure)
            if ours is not None and theirs is not None and sign * theirs < sign * ours:
                return True
    return False


def shown(value: float | None) -> str:
    """Returns a number with three significant digits."""
    if value is None:
        return ""
    places = 0 if abs(value) >= 100 else 1 if abs(value) >= 10 else 2
    return f"{value:,.{places}f}"


def shown_median(samples: Sequence[Sample]) -> str:
    """Returns the median of the results, with "over" if it is only a lower bound."""
    bound = 2 * sum(sample.at_least for sample in samples) >= len(samples) > 0
    return "over " * bound + shown(median(samples, "value"))


def shown_spread(samples: Sequence[Sample]) -> str:
    """Returns the median of the results, with the lowest and the highest."""
    values = sorted(sample.value for sample in samples)
    return f"{shown_median(samples)} ({shown(values[0])}-{shown(values[-1])})" if values else ""


def _contention(samples: Sequence[Sample]) -> str:
    """Returns the conflicts for each success and the rate of attempts, if there were conflicts."""
    if (conflicts := median(samples, "conflicts")) is None:
        return ""
    attempts = statistics.median(each.value * (1 + (each.conflicts or 0)) for each in samples)
    return f"; {conflicts:.2f} conflicts each, {shown(attempts)} attempts/s"


def table(results: Results, units: Mapping[str, str], *, targets: bool = True) -> str:
    """Returns all results as a Markdown table. `units` contains the unit of each row."""
    lines = [
        "| what | system | median (min-max) | unit | p50 ms | p99 ms | server CPU, us/op | ratio (95 %) |",
        "|---|---|---:|---|---:|---:|---:|---|",
    ]
    for row, by_system in results.items():
        for system, samples in by_system.items():
            if not samples:
                continue
            unit = units[row]
            cells = [
                row,
                system,
                shown_spread(samples),
                unit + _contention(samples),
                shown(median(samples, "p50_ms")),
                shown(median(samples, "p99_ms")),
                shown(median(samples, "cpu_us")),
                verdict(row, by_system, system, unit)
                if targets
                else str(ratio(by_system, system) or ""),
            ]
            lines.append("| " + " | ".join(cells) + " |")
    return "\n".join(lines)
