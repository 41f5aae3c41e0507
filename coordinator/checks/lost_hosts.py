"""Keeps a service usable when the agents on most of its hosts stop sending heartbeats at about the same time.

This protection is called the guard (self-preservation; see `guard.py`). The instances of a lost host stay in the
catalog, so the guard only has to mark them as guarded. Clients use marked instances while the service has no healthy
instance.
"""

import math
from collections.abc import Iterator

import structlog

from coordinator.catalog.encoding import checks_prefix
from coordinator.catalog.health import HOST_CHECK, is_lost
from coordinator.catalog.instances import NODES, ROOT, SETTINGS, Instance
from coordinator.catalog.interface import CheckedServices
from coordinator.catalog.writing.guard import Rule, read_rule
from coordinator.node.interface import Node
from coordinator.settings.core import Settings

RECOUNT_S = 1.0
"""How long the count of a service's lost instances is cached, unless another host is lost."""

log = structlog.get_logger()


class LostHosts:
    """The hosts that have failed, and how long ago."""

    def __init__(self, node: Node, catalog: CheckedServices, settings: Settings) -> None:
        limits, window_ms = settings.limits, settings.timing.guard_window_ms
        self._rule = Rule(limits.guard_share_percent, window_ms, limits.guard_instances_min)
        self._node = node
        self._catalog = catalog
        self._lost_at: dict[str, int] = {}
        """The revision at which each failed host was lost.

        It is 0 if that revision was compacted before this node read it. Such a host counts as lost long ago.
        """
        self._guarded: dict[str, set[str]] = {}
        """Maps each service to the hosts on which its instances are guarded."""
        self._counted_at = float("-inf")
        self._reviewed: set[str] = set()
        """The services for which `note` has already requested new checks since the last loss of a host."""

    def read(self) -> None:
        """Finds the lost hosts in the catalog, after a start or after changes were missed."""
        self._lost_at = {
            record.node: self._revision_of_loss(record) or self._lost_at.get(record.node, 0)
            for record in filter(is_lost, self._catalog.service(NODES))
        }
        self._guarded.clear()
        self._reviewed.clear()

    def _revision_of_loss(self, record: Instance) -> int:
        key = checks_prefix(NODES, record.id) + HOST_CHECK.encode()
        return self._node.state.last_change_of(key)

    def note(self, changed: Instance) -> Iterator[tuple[str, str]]:
        """Records a change in the catalog, and returns the service and id of each instance to check again.

        Hosts are lost one after another, so the first losses are too few to trigger the guard. Once any instance is
        marked as guarded, the service's instances that were lost earlier need the mark too.
        """
        if changed.service == NODES:
            self._note_host(changed)
        elif self._lost_at and changed.service not in self._reviewed and _is_marked(changed):
            self._reviewed.add(changed.service)
            log.warning(
                "a service has lost most of its hosts; they are guarded", service=changed.service
            )
            lost = (i for i in self._catalog.service(changed.service) if i.node in self._lost_at)
            return ((i.service, i.id) for i in lost if not _is_marked(i))
        return iter(())

    def _note_host(self, changed: Instance) -> None:
        record = self._catalog.instance(NODES, changed.id)
        if record is None or not is_lost(record):
            self._lost_at.pop(changed.node, None)
        elif changed.node not in self._lost_at:
            self._lost_at[changed.node] = self._revision_of_loss(record)
            self._guarded.clear()
            self._reviewed.clear()

    def guards(self, instance: Instance, now_s: float) -> bool:
        """Returns whether an instance was lost together with most others of its service, within `guard_window_ms`."""
        if instance.node not in self._lost_at:
            return False
        if now_s - self._counted_at > RECOUNT_S:
            self._guarded, self._counted_at = {}, now_s
        if instance.service not in self._guarded:
            self._guarded[instance.service] = self._count(instance.service)
        return instance.node in self._guarded[instance.service]

    def _lost_for_ms(self, host: str) -> float:
        if (revision := self._lost_at.get(host)) is None:
            return 0
        return self._node.ages.age_ms(revision) if revision else math.inf

    def _count(self, service: str) -> set[str]:
        settings = self._node.state.get(ROOT + f"{service}/{SETTINGS}".encode())
        rule = read_rule(settings, self._rule)
        nodes = (instance.node for instance in self._catalog.service(service))
        present = [node for node in nodes if self._lost_for_ms(node) < rule.window_ms]
        lost = [node for node in present if node in self._lost_at]
        most = len(lost) * 100 > rule.share_percent * len(present)
        return set(lost) if most and len(present) >= rule.instances_min else set()


def _is_marked(instance: Instance) -> bool:
    return any(check.guarded for check in instance.checks.values())
