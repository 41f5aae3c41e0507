"""Counts the failed instances of a service for the gates of rollouts (docs/reference/flags.md, "Failed instances").

The status alone does not say whether an instance has failed. Consul's checks and TTL checks are `critical` until they
first pass, Eureka's clients report DOWN (`critical`) in every orderly stop, and a crashed instance is not listed at
all. So each node follows the changes of instances.

An instance counts as failed at once if it is `critical` or `unknown`, or is only kept listed by the guard against mass
expiry. It does not count if it is `starting`, `draining` or in `maintenance`, or has deregistered. The exceptions are
these:

- An instance that has not passed its checks since its registration or maintenance may be `critical` for `START_S`.
- A Eureka client may report DOWN for `DOWN_S`, or for `START_S` if it was never UP.
- An instance that is `starting` again after it was `critical` counts as failed.
- After two crashes within `CRASH_MS`, starting instances count as failed until the flag changes. An instance has also
  crashed if it leaves before its checks pass, or starts again without having drained or deregistered.
- If two programs end with an error (`program-failed`) within `CRASH_MS`, they count as failed themselves, for that time
  or until the flag changes.

A node that starts, or has missed changes, reads the crashes from history, so it misses only those that were compacted.
It does not know whether a listed instance was healthy before, and judges the instance by the age of its registration.
Until the instance changes, that node treats a failing check or Eureka's DOWN as if the instance had never been healthy,
and `starting` as a first start. Any node that kept running still stops the rollout in time.
"""

import asyncio
from bisect import bisect_right
from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from coordinator.access.user_node import UserNode
from coordinator.catalog.encoding import definition_key
from coordinator.catalog.health import ALIAS
from coordinator.catalog.instances import DEFINITIONS, Instance, split_key
from coordinator.catalog.interface import Services
from coordinator.catalog.reading.departures import fault_of
from coordinator.catalog.reading.past import batch_at, instance_at, version_before
from coordinator.catalog.reading.subscriptions import Change
from coordinator.state.model import SYSTEM, author_and_time
from coordinator.work.steps import TimeSlicer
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


@dataclass
class _Crashes:
    """The recent crashes of a service."""

    after_revision: int
    """Crashes up to this revision may be missing."""
    recalled_revision: int = 0
    """The changes up to this revision were read from history."""
    found: deque[_Crash] = field(default_factory=lambda: deque(maxlen=CRASHES_MAX))


class Failures:
    """The failures of instances that one node knows of."""

    def __init__(self, node: UserNode, services: Services) -> None:
        self._node = node
        self._services = services
        self._now = asyncio.get_running_loop().time
        self._failed_from: dict[tuple[str, str], float] = {}
        """For the service and id of each instance that seems to fail, the time from which it counts as failed."""
        self._crashes: dict[str, _Crashes] = {}
        """The recent crashes of each gated service."""
        self._tallies: dict[str, Tally] = {}

    def reset(self) -> None:
        """Forgets everything, because changes were missed. `read` must follow for each service."""
        self._failed_from.clear()
        self._crashes.clear()
        self._tallies.clear()

    def read(self, service: str) -> None:
        """Judges the present instances of a service without knowing their past."""
        self._tallies.pop(service, None)
        for each in self._services.service(service):
            if not (each.healthy or _withdrawn(each) or each.state.status == "starting"):
                age_s = self._node.ages.age_ms(each.mod_revision) / 1000
                grace_s = max(_grace_s(each, new=True) - age_s, _grace_s(each, new=False))
                self._failed_from[service, each.id] = self._now() + grace_s

    def note(self, change: Change, revision: int) -> None:
        """Takes a change into account."""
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
        if (crashes := self._crashes.get(service)) and revision > crashes.recalled_revision:
            self._note_crash(crashes.found, change, revision)

    def _note_crash(self, crashes: deque[_Crash], change: Change, revision: int) -> None:
        id = change.instance.id
        if rank := self._rank_on_return(change, revision):
            # The program has run since that revision, so it had only lost its connection.
            for each in [each for each in crashes if each.id == id and each.revision > rank]:
                crashes.remove(each)
        elif _crashed(change):
            fault = fault_of(change.cause, change.instance.state.status)
            crashes.append(_Crash(id, revision, self._time_ms(revision), fault == "program_failed"))

    def _rank_on_return(self, change: Change, revision: int) -> int:
        """Returns the revision of a running program's first registration if the change is its return, or else 0."""
        before, after = change.before, change.after
        if after is None or (before is not None and before.session == after.session):
            return 0
        kv = version_before(self._node, definition_key(after.service, after.id), revision + 1)
        return rank if kv is not None and (rank := rank_of(kv)) < after.mod_revision else 0

    def _time_ms(self, revision: int) -> int:
        batch = batch_at(self._node, revision)
        return 0 if batch is None else author_and_time(batch.stamp)[1]

    def knows(self, service: str, after_revision: int) -> bool:
        """Returns whether the crashes after a revision are known. If not, `recall` must precede `health`."""
        return service in self._crashes and self._crashes[service].after_revision <= after_revision

    async def recall(self, after_revisions: Mapping[str, int]) -> None:
        """Reads from history the recent crashes of services, each after its revision. `note` adds the later ones."""
        node, slicer = self._node, TimeSlicer(SYSTEM)
        recalled = {service: _Crashes(after) for service, after in after_revisions.items()}
        read = min(after_revisions.values())
        since_ms = node.clock.now_ms() - CRASH_MS
        read += bisect_right(range(read + 1, node.state.revision + 1), since_ms, key=self._time_ms)
        while batch := batch_at(node, max(read, node.state.compacted_revision) + 1):
            read = batch.revision
            for event in batch.events:
                service, kind, id = split_key(event.key) or ("", "", "")
                if kind == DEFINITIONS and service in recalled:
                    before, after = (instance_at(node, service, id, at) for at in (read - 1, read))
                    if before or after:
                        change = Change(before, after, event.cause)
                        self._note_crash(recalled[service].found, change, read)
                await slicer.step()
        for crashes in recalled.values():
            crashes.recalled_revision = read
        self._crashes |= recalled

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
            for each in self._crashes[service].found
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
