"""Mutations of how nodes keep their clients through a short outage, and let them go when it lasts too long."""

from tests.mutations.mutation import Mutation

SIMULATED = "tests/simulation/test_short_breaks.py"
CONSUL = "tests/unit/gateways/consul/test_holders.py"


def of(name: str, module: str, old: str, new: str, tests: str) -> Mutation:
    return Mutation(name, f"coordinator/{module}.py", old, new, tests)


MUTATIONS = [
    of(
        "calls-with-a-stale-wait-outlast-a-break",
        "node/member",
        " and not isinstance(deadline, StaleWaitDeadline)",
        "",
        SIMULATED,
    ),
    of(
        "catching-up-after-a-break-is-not-behind",
        "consensus/engine/staleness",
        " and self._core.now() - self._lacking_since >= self._behind_s",
        "",
        SIMULATED,
    ),
    of(
        "a-member-that-is-behind-has-no-stale-wait",
        "node/health/freshness",
        " or self.stale_wait_over or (age_s",
        " or (age_s",
        SIMULATED,
    ),
    of(
        "keep-alives-end-before-their-session",
        "node/sessions/attachments",
        "PROMISE_SHARE * ttl_s - before_s",
        "2 * ttl_s",
        SIMULATED,
    ),
    of(
        "queries-end-within-the-lock-delay",
        "gateways/consul/holders",
        "min(until_expiry_s, PROMISE_SHARE * delay_s)",
        "until_expiry_s",
        CONSUL,
    ),
    of(
        "a-check-may-end-a-session-at-once",
        "gateways/consul/holders",
        "0.0 if checked else until_expiry_s",
        "until_expiry_s",
        CONSUL,
    ),
    of(
        "zookeeper-reads-wait-for-news",
        "gateways/zookeeper/connection",
        " and self._service.stale.is_set() and ",
        " and False and ",
        "tests/unit/gateways/zookeeper/test_sessions.py",
    ),
]
