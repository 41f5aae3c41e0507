"""Mutations: the catalog of services, and the answers of DNS."""

from __future__ import annotations

from tests.mutations.mutation import Mutation


def of_services(name: str, module: str, old: str, new: str, *tests: str) -> Mutation:
    """A mutation of `coordinator/catalog/` or `coordinator/gateways/dns/`, and the unit tests that must detect it."""
    package = module.rpartition("/")[0]
    files = " ".join(f"tests/unit/{package}/test_{test}.py" for test in tests)
    return Mutation(name, f"coordinator/{module}.py", old, new, files)


MUTATIONS = [
    Mutation(
        "the-check-of-a-remote-caller-stays-off-the-loopback",
        "coordinator/checks/probes.py",
        "if not check.loopback and address.loopback:",
        "if False:",
        "tests/unit/checks/test_consul_features.py",
    ),
    Mutation(
        "the-index-of-a-service-does-not-fall-when-it-is-gone",
        "coordinator/catalog/index.py",
        "self.absent.get(name, self._evicted)",
        "0",
        "tests/unit/gateways/consul/test_services.py",
    ),
    of_services(
        "a-busy-catalog-does-not-report-a-newer-revision",
        "catalog/catalog",
        "if self._follower is None or self._busy else",
        "if self._follower is None else",
        "catalog",
    ),
    of_services(
        "subscribers-start-again-with-the-catalog",
        "catalog/catalog",
        "                    self._subscriptions.reset()\n",
        "",
        "catalog",
    ),
    of_services(
        "a-slow-subscriber-loses-its-queue",
        "catalog/subscriptions",
        "if len(self._queue) >= self._backlog_max:",
        "if False:",
        "subscriptions",
    ),
    of_services(
        "a-subscriber-that-starts-again-drops-earlier-changes",
        "catalog/subscriptions",
        "        self._queue.clear()\n        self._lost = True",
        "        self._lost = True",
        "subscriptions",
    ),
    Mutation(
        "a-failed-registration-leaves-no-session",
        "coordinator/catalog/instance_sessions.py",
        "        if opened or not refused:",
        "        if not opened and not refused:",
        "tests/unit/catalog/test_instance_sessions.py",
    ),
    Mutation(
        "a-state-stays-with-the-session-of-its-instance",
        "coordinator/catalog/writes.py",
        "                _equal(definition, Target.SESSION, session),\n",
        "",
        "tests/unit/catalog/test_writes.py",
    ),
    Mutation(
        "a-list-waits-for-the-catalog",
        "coordinator/catalog/listing.py",
        "    await catalog.reach(node.state.revision, deadline)\n",
        "",
        "tests/unit/api/registry/test_queries.py",
    ),
    of_services(
        "the-guard-counts-what-was-lost-before",
        "catalog/guard",
        "return min(len(losses), peak - (present - len(ids))), peak",
        "return len(ids), peak",
        "guard",
    ),
    of_services(
        "instances-that-were-replaced-are-no-loss",
        "catalog/guard",
        "return min(len(losses), peak - (present - len(ids))), peak",
        "return len(losses), peak",
        "guard",
    ),
    of_services(
        "closed-sessions-are-no-loss",
        "catalog/guard",
        "return min(len(losses), peak - (present - len(ids))), peak",
        "return peak - (present - len(ids)), peak",
        "guard",
    ),
    of_services(
        "losses-expire",
        "catalog/guard",
        "next(iter(losses.values())) < since",
        "False",
        "guard",
    ),
    of_services(
        "nothing-is-kept-twice",
        "catalog/guard",
        "if session is None or is_system(session):\n        return\n",
        "if session is None:\n        return\n",
        "guard",
    ),
    of_services(
        "expiries-in-progress-count-as-lost",
        "catalog/guard",
        "service.ending += len(ids)",
        "pass",
        "guard",
    ),
    of_services(
        "a-repeated-expiry-keeps-its-decision",
        "catalog/guard",
        "if name in session.decision.guarded:",
        "if self._services[name].guarded:",
        "guard",
    ),
    of_services(
        "a-guard-keeps-an-operators-state",
        "catalog/guard",
        "if state.status in OPERATORS_STATUSES:",
        "if False:",
        "guard",
    ),
    of_services(
        "kept-instances-are-limited",
        "catalog/guard",
        "if size > KEPT_SIZE_BYTES_MAX:",
        "if False:",
        "guard",
    ),
    Mutation(
        "a-catalog-waits-until-the-node-has-caught-up",
        "coordinator/node/serving/feed.py",
        "await node.read(local=False,",
        "await node.read(local=True,",
        "tests/unit/catalog/test_catalog.py",
    ),
    of_services(
        "a-catalog-that-missed-events-starts-again",
        "catalog/catalog",
        "Reload):\n                new = Index()",
        "Reload):\n                pass",
        "catalog",
    ),
    of_services(
        "a-rebuilt-catalog-counts-as-changed",
        "catalog/catalog",
        "index.forgotten = min(lost, until)",
        "min(lost, until)",
        "catalog",
    ),
    of_services(
        "a-state-counts-as-a-change",
        "catalog/index",
        "key=_PLACE)] = new\n            service.listed = None",
        "key=_PLACE)] = new",
        "index",
    ),
    of_services(
        "only-healthy-instances-are-returned",
        "gateways/dns/zone",
        "found = choose(every)",
        "found = every",
        "zone",
    ),
    of_services(
        "kept-instances-are-returned-if-none-is-healthy",
        "gateways/dns/zone",
        "found = choose(every)",
        "found = [i for i in every if i.healthy]",
        "zone",
    ),
    of_services(
        "a-port-is-listed-under-its-protocol",
        "gateways/dns/zone",
        "protocols.get(name, PROTOCOL).lower()",
        "PROTOCOL",
        "zone",
    ),
    of_services(
        "proxies-replace-instances",
        "catalog/index",
        "self.settings(name).proxies or self.service(name)",
        "self.service(name)",
        "index",
    ),
    of_services(
        "no-outdated-answers",
        "gateways/dns/cache",
        "if known[0] == revision:",
        "if True:",
        "cache",
    ),
    of_services(
        "truncated-answers-are-marked",
        "gateways/dns/messages",
        "(0 if complete else TC)",
        "0",
        "messages",
    ),
    of_services(
        "dns-responses-are-not-answered",
        "gateways/dns/queries",
        "if flags & QR:",
        "if False:",
        "queries",
    ),
    of_services(
        "large-answers-have-a-rate",
        "gateways/dns/responder",
        "self._rates.admit(client, now_s, len(message))",
        "True",
        "responder",
    ),
    of_services(
        "large-answers-count-by-their-size",
        "gateways/dns/rate_limit",
        "math.ceil(size / TOKEN_SIZE_BYTES)",
        "1",
        "rate_limit",
    ),
    of_services(
        "a-cut-answer-has-its-addresses",
        "gateways/dns/messages",
        "with_addresses=not stream",
        "with_addresses=False",
        "messages",
    ),
    of_services(
        "forged-answers-are-ignored",
        "gateways/dns/forwarding",
        "or answer[:2] != packet[:2]",
        "",
        "forwarding",
    ),
    of_services(
        "dns-connections-are-limited",
        "gateways/dns/gateway",
        'limit="dns_tcp_connections_max"',
        'limit="dns_forwards_max"',
        "listener",
    ),
]
