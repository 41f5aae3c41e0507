"""Counts the failed instances of a service for the gates of rollouts (docs/reference/flags.md, "Failed instances").

The status alone does not say whether an instance has failed. Consul's checks and TTL checks are `critical` until they
first pass, Eureka's clients report DOWN (`critical`) in every orderly stop, and a crashed instance is not listed at
all. So each node follows the changes of instances. A node that has missed changes goes by the age of a registration.
"""

from __future__ import annotations

import asyncio
from collections import deque
from typing import NamedTuple

from coordinator.access.user_node import UserNode
from coordinator.catalog.encoding import definition_key
from coordinator.catalog.health import ALIAS
from coordinator.catalog.instances import Instance
from coordinator.catalog.interface import Services
from coordinator.catalog.reading.departures import fault_of
from coordinator.catalog.reading.subscriptions import Change
from coordinator.state.model import author_and_time
from coordinator.state.results import Failure
from coordinator_common.services.reregistration import rank_of
from coordinator_common.services.service_rules import HEALTHY, OPERATORS_STATUSES

START_S = 300.0
"""How long the checks of an instance may fail after its registration or maintenance, until they first pass."""
DOWN_S = 15.0
"""How long a Eureka client that was UP may be DOWN, so that it can deregister."""
CRASH_MS = 300_000
"""How long a crash is remembered."""
CRASHES_MAX = 1_000
"""The maximum number of crashes that are remembered for a service."""


class Tally(NamedTuple):
    """The numbers of a service's listed instances."""

    healthy: int
    failed: int
    undecided: int
    """The instances that should become healthy, and have neither done so nor failed yet."""
    until: float
    """When a further instance counts as failed, unless it changes; in the time of the event loop."""


class _Crash(NamedTuple):
    id: str
    revision: int
    time_ms: int
    reported: bool
    """Whether the program itself reported that it ended with an error."""


class Failures:
    """The failures of instances that one node knows of."""

    def __init__(self, node: UserNode, services: Services) -> None:
        self._node = node
        self._services = services
        self._now = asyncio.get_running_loop().time
        self._failed_from: dict[tuple[str, str], float] = {}
        """For the service and id of each instance that seems to fail, the time from which it counts as failed."""
        self._crashes: dict[str, deque[_Crash]] = {}
        """The recent crashes of each gated service."""
        self._tallies: dict[str, Tally] = {}

    def reset(self) -> None:
        """Forgets the listed instances, because changes were missed. `read` must follow for each service."""
        self._failed_from.clear()
        self._tallies.clear()

    def read(self, service: str) -> None:
        """Judges the present instances of a service without knowing their past."""
        self._tallies.pop(service, None)
        for each in self._services.service(service):
            if not (each.healthy or _withdrawn(each) or each.state.status == "starting"):
                age_s = self._node.ages.age_ms(each.mod_revision) / 1000
                grace_s = max(_grace_s(each, new=True) - age_s, _grace_s(each, new=False))
                self._failed_from[service, each.id] = self._now() + grace_s

    def note(self, change: Change, revision: int, *, gated: bool) -> None:
        """Takes a change into account. `gated` says whether a rollout has a gate on the instance's service."""
        before, after, service = change.before, change.after, change.instance.service
        key = service, change.instance.id
        self._tallies.pop(service, None)
        if after is None or after.healthy or _withdrawn(after):
            self._failed_from.pop(key, None)
        elif after.state.guarded:
            self._failed_from[key] = self._now()
        elif after.state.status != "starting":
            new = not (before and before.healthy and before.mod_revision == after.mod_revision)
            if after.interface == "eureka":
                # Eureka's clients register again to report a status.
                new = not (before and before.healthy)
            due = self._now() + _grace_s(after, new=new)
            self._failed_from[key] = min(due, self._failed_from.get(key, due))
        if gated and (rank := self._rank_on_return(change)):
            # The program has run since that revision, so it had only lost its connection.
            crashes = self._crashes.get(service, deque())
            for each in [each for each in crashes if each.id == key[1] and each.revision > rank]:
                crashes.remove(each)
        elif gated and _crashed(change):
            # Use the time of the change, because a node that catches up sees old changes.
            batches = self._node.state.batches(revision, 1)
            if not isinstance(batches, Failure) and batches:
                crashes = self._crashes.setdefault(service, deque(maxlen=CRASHES_MAX))
                time_ms = author_and_time(batches[0].stamp)[1]
                fault = fault_of(change.cause, change.instance.state.status)
                crashes.append(_Crash(key[1], revision, time_ms, fault == "program_failed"))

    def _rank_on_return(self, change: Change) -> int:
        """Returns the revision of a running program's first registration if the change is its return, or else 0."""
        before, after = change.before, change.after
        if after is None or (before is not None and before.session == after.session):
            return 0
        kv = self._node.state.get(definition_key(after.service, after.id))
        return rank if kv is not None and (rank := rank_of(kv)) < after.mod_revision else 0

    def forget(self, service: str) -> None:
        """Drops what is only needed while a service is gated."""
        self._crashes.pop(service, None)
        self._tallies.pop(service, None)

    def tally(self, service: str) -> Tally:
        """Counts the listed instances of a gated service."""
        found, now = self._tallies.get(service), self._now()
        if found is None or found.until <= now:
            listed, never = self._services.service(service), float("inf")
            unwell = [each for each in listed if not (each.healthy or _withdrawn(each))]
            times = [self._failed_from.get((service, each.id), never) for each in unwell]
            later = [each for each in times if each > now]
            healthy = sum(each.healthy for each in listed)
            found = Tally(healthy, len(times) - len(later), len(later), min(later, default=never))
            self._tallies[service] = found
        return found

    def unchanged_s(self, service: str) -> float:
        """Returns in how many seconds a further failure counts, unless an instance changes."""
        return self.tally(service).until - self._now()

    def health(self, service: str, after_revision: int, *, undecided: bool) -> tuple[int, int]:
        """Returns how many instances are healthy, and how many are healthy or have failed.

        The instances that are still starting count as failed with `undecided`, and if several instances have crashed
        after the revision. Of those crashes, only the reported ones count, because a program that just exits at a
        deployment looks like any other crash.
        """
        tally, since_ms = self.tally(service), self._node.clock.now_ms() - CRASH_MS
        crashes = [
            each
            for each in self._crashes.get(service, ())
            if each.revision > after_revision and each.time_ms > since_ms
        ]
        # Single crashes happen without any flag, whereas a flag that causes one soon causes another.
        reported = sum(each.reported for each in crashes)
        starting = tally.undecided if undecided or len(crashes) > 1 else 0
        failed = tally.failed + starting + (reported if reported > 1 else 0)
        return tally.healthy, tally.healthy + failed


def _withdrawn(instance: Instance) -> bool:
    """Returns whether an instance is out of service on purpose, itself or through the machine that it mirrors."""
    return instance.state.status in OPERATORS_STATUSES or any(
        check.note.endswith(OPERATORS_STATUSES)
        for name, check in instance.checks.items()
        if instance.check_definitions[name].get("kind") == ALIAS
    )


def _grace_s(instance: Instance, *, new: bool) -> float:
    """Returns how long an instance may be unhealthy. `new` says that it has not been healthy since it started."""
    if instance.state.guarded:
        return 0
    if instance.interface == "eureka":
        return START_S if new else DOWN_S
    return START_S if new and instance.own_state.status in HEALTHY else 0


def _crashed(change: Change) -> bool:
    before, after = change.before, change.after
    if before is None or _withdrawn(before):
        return False
    if after is None:
        # A program that a failing check restarts may deregister each time, before it counts as failed.
        failing = before.state.status == "critical" and before.interface != "eureka"
        return failing or fault_of(change.cause, before.state.status) is not None
    # A program that is restarted at once replaces its registration before the old session has ended.
    restarted = before.session != after.session and not (after.state.guarded or _withdrawn(after))
    return restarted and before.healthy and not after.healthy
