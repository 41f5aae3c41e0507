"""Mutations of how an agent represents its host, keeps users apart, and avoids applying a write twice."""

from tests.mutations.mutation import Mutation


def of(name: str, file: str, old: str, new: str, test: str) -> Mutation:
    """Returns a mutation of `coordinator/<file>.py`. `test` names the test in tests/unit/agent/ that detects it."""
    return Mutation(f"agent-{name}", f"coordinator/{file}.py", old, new, f"tests/unit/agent/{test}")


ONCE = "test_nodes.py::test_a_write_that_may_be_applied_is_not_repeated"
RIGHTS = "test_host.py::test_rights"

MUTATIONS = [
    of(
        "deny-keeps-no-old-answers",
        "agent/outage",
        "min(kept_s, trust_s(host))",
        "kept_s",
        "test_settings.py::test_down_policy",
    ),
    of(
        "writes-are-sent-once",
        "agent/nodes",
        "if failed.sent and not repeatable:",
        "if False:",
        ONCE,
    ),
    of("aiohttp-repeats-nothing", "agent/nodes", "middlewares=(send_once,),", "", ONCE),
    Mutation(
        "agent-handlers-are-called-once",
        "coordinator/agent/watches.py",
        "middlewares=(send_once,)",
        "middlewares=()",
        "tests/unit/net/outbound/test_once.py",
    ),
    of(
        "queries-leave-a-node-that-hangs",
        "agent/nodes",
        "self.deadline.reschedule(0)",
        "pass",
        "test_nodes.py::test_a_blocking_query_leaves_a_node_that_hangs",
    ),
    of(
        "sessions-end-with-their-host",
        "gateways/consul/session_checks",
        "return (HOSTED,)",
        "return ()",
        "test_host.py::test_a_dead_host_fails_its_instances_and_ends_its_sessions",
    ),
    of(
        "only-owners-change-a-host",
        "gateways/consul/services/hosts",
        "if not _is_owner(call):",
        "if False:",
        RIGHTS,
    ),
    of("callers-need-rights", "agent/rights", "if level < access:", "if False:", RIGHTS),
    of(
        "callers-never-act-as-the-agent",
        "agent/host",
        '["default"] or ANONYMOUS',
        '["default"] or self.own_token',
        RIGHTS,
    ),
    of(
        "no-scripts-from-the-api",
        "agent/registry",
        "if self.from_file else []",
        "if True else []",
        "test_config.py::test_a_remembered_check_runs_no_script",
    ),
    of(
        "learns-of-authentication-from-a-refusal",
        "agent/sync",
        "self.authentication = True",
        "pass",
        "test_host.py::test_a_refused_heartbeat_shows_that_authentication_is_on",
    ),
    of(
        "authentication-drops-cached-answers",
        "agent/host",
        "self.authentication_was_off and not off",
        "False",
        "test_outages.py::test_turning_authentication_on_drops_the_cached_answers",
    ),
    of(
        "one-agent-for-a-name",
        "gateways/consul/services/hosts",
        "if own.agent and not is_lost(record):",
        "if False:",
        "test_host.py::test_two_agents_cannot_have_one_name",
    ),
]
