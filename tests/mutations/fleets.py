"""Mutations that make a large fleet of clients lose its sessions under overload."""

from tests.mutations.mutation import Mutation

FRONT, BUDGET = (
    "coordinator/net/grpc/front/connection.py",
    "tests/unit/net/grpc/front/test_budget.py",
)
RETURNING = "tests/simulation/test_returning_fleet.py"
HEALTHY = "tests/unit/node/sessions/test_disruptions.py"
PAUSED = "tests/simulation/test_paused_clients.py"

MUTATIONS = [
    Mutation("fleet-pings-do-not-wait", FRONT, "in (DATA, PING)", "== DATA", BUDGET),
    Mutation(
        "fleet-keep-alives-do-not-wait",
        FRONT,
        "cheap or self._urgent_id in self.calls",
        "cheap",
        BUDGET,
    ),
    Mutation(
        "fleet-a-delayed-client-may-have-moved",
        "coordinator/node/sessions/extensions.py",
        "self.of(route, False).certain.since(heard_at - ANSWER_S) >= PAUSE_S",
        "False",
        f"{PAUSED}::test_a_late_keep_alive_does_not_hide_that_its_client_waits_at_another_node",
    ),
    Mutation(
        "fleet-a-lost-session-leaves-its-node",
        "client/coordinator_client/_async/core/keepalive.py",
        "late |= bool(expired)",
        "late |= False",
        f"{PAUSED}::test_a_starved_program_leaves_the_node_on_which_it_lost_its_session",
    ),
    Mutation(
        "fleet-a-straggler-keeps-its-stream",
        "client/coordinator_client/_async/core/keepalive.py",
        " and self._resumption is None",
        "",
        f"{PAUSED}::test_a_straggler_of_a_reconnect_storm_sends_the_keep_alive_that_waited",
    ),
    Mutation(
        "fleet-watches-stay-on-a-node-that-sends",
        "client/coordinator_client/_async/core/watch_stream.py",
        " and self._heard_s + self._excused_s <= since_s",
        "",
        "tests/unit/client/core/test_connection_advice.py::test_watches_follow_the_keep_alives_from_a_silent_node",
    ),
    Mutation(
        "fleet-views-keep-their-pings",
        "client/coordinator_client/_async/core/watch_stream.py",
        "if not background:",
        "if False:",
        "tests/unit/client/core/test_connection_advice.py::test_a_view_needs_pings_and_a_registration_does_not",
    ),
    Mutation(
        "fleet-a-resumed-session-ignores-old-answers",
        "client/coordinator_client/_model/keepalive_schedule.py",
        "request.number <= entry.added_after",
        "False",
        "tests/unit/client/model/test_keepalive_schedule.py",
    ),
    Mutation(
        "fleet-the-wait-for-returns-is-bounded",
        "coordinator/node/sessions/disruptions.py",
        "each.began_at + WAIT_S_MAX,\n",
        "math.inf,\n",
        f"{RETURNING}::test_the_wait_is_bounded",
    ),
    Mutation(
        "fleet-a-session-returns-once",
        "coordinator/node/sessions/disruptions.py",
        " if end <= each.ended_at + ttl_s",
        "",
        f"{RETURNING}::test_programs_that_fail_after_their_return_go_on_time",
    ),
    Mutation(
        "fleet-a-slow-client-is-not-late",
        "coordinator/node/sessions/disruptions.py",
        " and not on_probation",
        "",
        f"{HEALTHY}::test_a_deployment_delays_no_other_expiry",
    ),
    Mutation(
        "fleet-only-missed-deadlines-prolong-the-wait",
        "coordinator/node/sessions/disruptions.py",
        "if reconnected or now > end:",
        "if True:",
        f"{HEALTHY}::test_clients_that_are_late_but_keep_their_deadlines_cost_at_most_one_gap",
    ),
    Mutation(
        "fleet-a-single-crash-is-not-awaited",
        "coordinator/node/sessions/disruptions.py",
        "return self.broke_with_many(session_id)",
        "return True",
        f"{RETURNING}::test_a_crash_is_seen_on_time_while_other_clients_return",
    ),
    Mutation(
        "fleet-waiting-is-no-silence",
        "coordinator/node/sessions/expirer.py",
        ", *self._deadlines.disruptions.periods(at)",
        "",
        f"{RETURNING}::test_the_next_leader_goes_on_waiting",
    ),
    Mutation(
        "fleet-handshakes-wait-for-their-turn",
        "coordinator/net/acceptor.py",
        "self.waiting_handshakes or not self._scheduler.has_time()",
        "False",
        "tests/unit/net/test_tls_transport.py::test_a_flood_of_handshakes_keeps_the_turns_short",
    ),
]
