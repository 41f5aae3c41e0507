"""Mutations that make a node's answers or decisions depend on what it has witnessed since its start."""

from tests.mutations.mutation import Mutation

COMPARISON = "tests/cluster/restarts/test_comparison.py::test_a_short_history"

MUTATIONS = [
    Mutation(
        "stale-dns-answers",
        "coordinator/catalog/reading/cache.py",
        "if known[0] == revision:",
        "if known[0] <= revision:",
        COMPARISON,
    ),
    Mutation(
        "stale-applications-of-eureka",
        "coordinator/gateways/eureka/registry.py",
        "name not in services or services[name][:2] != (each, self._accounts_revision)",
        "name not in services",
        COMPARISON,
    ),
    Mutation(
        "stale-copies-of-consuls-watchers",
        "coordinator/gateways/consul/blocking.py",
        "if answer.version != query.version:",
        "if query.version is None:",
        COMPARISON,
    ),
    Mutation(
        "stale-streams-after-a-snapshot",
        "coordinator/catalog/catalog.py",
        "self._followers.reset(new)",
        "self._followers.reset(new) if not self._followers._index.services() else None",
        "tests/unit/catalog",
    ),
    Mutation(
        "stale-count-of-hosts-after-a-restart",
        "coordinator/checks/lost_hosts.py",
        "for record in filter(is_lost, self._catalog.service(NODES))",
        "for record in self._catalog.service(NODES) if record.node in self._lost_at",
        COMPARISON,
    ),
    Mutation(
        "a-compaction-fails-a-long-poll",
        "coordinator/http_framework/long_polls.py",
        "if error.reason != Code.COMPACTED.name:",
        "if error.reason:",
        "tests/unit/http_framework/test_long_polls.py",
    ),
    Mutation(
        "a-reverse-lookup-follows-the-order-of-loading",
        "coordinator/catalog/reading/groups.py",
        "insort(self.members.setdefault(after, []), new, key=_PLACE)",
        "self.members.setdefault(after, []).append(new)",
        "tests/unit/gateways/consul/test_dns_zone.py",
    ),
]
