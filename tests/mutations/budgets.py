"""Mutations: the work on one user's content delays no other user."""

from __future__ import annotations

from tests.mutations.mutation import Mutation

SHARED = "client/coordinator_client/_shared"
TESTS = "tests/unit/work"

MUTATIONS = [
    Mutation(
        "a-loop-of-a-rule-spends-steps",
        f"{SHARED}/flags/targeting.py",
        "run.spend(1 + steps)",
        "pass",
        f"{TESTS}/test_budgets.py::test_an_evaluation_beyond_its_budget_fails",
    ),
    Mutation(
        "all-documents-share-one-budget",
        f"{SHARED}/configuration/values.py",
        "    if is_limited():",
        "    if True:",
        f"{TESTS}/test_budgets.py::test_the_documents_of_a_program_share_one_budget",
    ),
    Mutation(
        "users-take-turns",
        "coordinator/work/fair_queue.py",
        "self._waiting[user] = turns",
        "self._waiting = {user: turns} | self._waiting",
        f"{TESTS}/test_fair_queue.py",
    ),
    Mutation(
        "a-flood-has-few-refusals-in-a-slice",
        "coordinator/work/scheduler.py",
        " and pieces < pieces_max",
        "",
        "tests/unit/gateways/test_floods.py",
    ),
    Mutation(
        "a-flood-lets-the-budget-grow",
        "coordinator/work/scheduler.py",
        "grown_s if grows else TURN_S",
        "TURN_S",
        "tests/unit/work/test_scheduler.py",
    ),
    Mutation(
        "a-flood-passes-a-lock-within-a-turn",
        "coordinator/work/scheduler.py",
        "self._add(user, Kind.LOCKED",
        "self.release(user, Kind.LOCKED",
        "tests/unit/work/test_lock.py",
    ),
    Mutation(
        "a-flood-of-redis-waits",
        "coordinator/gateways/redis/connection.py",
        "self._scheduler.is_overrun()",
        "False",
        "tests/unit/gateways/test_floods.py",
    ),
    Mutation(
        "a-redis-client-may-hang-up",
        "coordinator/gateways/redis/connection.py",
        "self._loop.time() - self.active_at < HANG_UP_S",
        "False",
        "tests/unit/gateways/test_floods.py::test_a_redis_client_may_publish_and_hang_up",
    ),
    Mutation(
        "a-flood-of-zookeeper-waits",
        "coordinator/gateways/zookeeper/connection.py",
        "self._scheduler.is_overrun()",
        "False",
        "tests/unit/gateways/test_floods.py",
    ),
    Mutation(
        "a-flood-outlasts-an-empty-queue",
        "coordinator/net/acceptor.py",
        "(refuses or now",
        "(now",
        "tests/unit/net/test_acceptor.py::test_the_queue_is_short_while_clients_give_up_despite_refusals",
    ),
    Mutation(
        "a-flood-shortens-the-queue-last",
        "coordinator/net/acceptor.py",
        " and self._refused >= self._backlog",
        "",
        "tests/unit/net/test_acceptor.py::test_the_queue_is_short_while_clients_give_up_despite_refusals",
    ),
    Mutation(
        "queues-take-turns",
        "coordinator/work/scheduler.py",
        "self.queues.move_to_end(key)",
        "pass",
        f"{TESTS}/test_scheduler.py",
    ),
    Mutation(
        "a-turn-has-one-budget",
        "coordinator/work/scheduler.py",
        "        if self._budget_given:",
        "        if False:",
        f"{TESTS}/test_scheduler.py",
    ),
    Mutation(
        "new-watches-hold-up-no-put",
        "coordinator/net/grpc/front/connection.py",
        "scheduler.turn(connection.user, self.route.start)",
        "scheduler.turn(connection.user, Kind.REQUESTS)",
        "tests/unit/net/grpc/front/test_budget.py",
    ),
    Mutation(
        "confirmed-reads-wait-for-their-turn",
        "coordinator/node/reads/barriers.py",
        "self._scheduler.release(read.user, Kind.READS, read.future, read.value)",
        "read.future.set_result(read.value)",
        "tests/unit/api/test_budget.py",
    ),
    Mutation(
        "subscribers-wait-for-their-turn",
        "coordinator/node/reads/watches.py",
        "self._hub.scheduler.release(self.user, kind, waiter, None)",
        "waiter.done() or waiter.set_result(None)",
        "tests/unit/api/test_budget.py",
    ),
    Mutation(
        "a-change-outdates-shared-snapshots",
        "coordinator/node/reads/watches.py",
        "group.unchanged_since = last",
        "pass",
        "tests/unit/api/test_budget.py",
    ),
    Mutation(
        "a-filter-hides-no-change-from-shared-snapshots",
        "coordinator/node/reads/watches.py",
        "group.unchanged_since if heard_all else self._state.revision",
        "group.unchanged_since",
        "tests/unit/api/test_budget.py",
    ),
    Mutation(
        "a-broken-stream-ends-the-short-path-of-keep-alives",
        "coordinator/node/sessions/streams.py",
        "= number\n        self.unsettle(session_id)",
        "= number",
        "tests/unit/node/test_load.py",
    ),
    Mutation(
        "sessions-that-follow-another-one-can-end",
        "client/coordinator_client/_model/keepalive_schedule.py",
        "{*map(ttls_ms.get, followers)} != {ttl_ms}",
        "False",
        "tests/unit/client/model/test_keepalive_schedule.py",
    ),
    Mutation(
        "waiting-input-excuses-keep-alives",
        "coordinator/node/health/load.py",
        " or self._scheduler.delays_requests",
        "",
        "tests/unit/node/test_load.py",
    ),
    Mutation(
        "slow-patterns-have-their-own-queue",
        "coordinator/node/channels/hub.py",
        "self._enqueue(user, newest)",
        'self._enqueue("", newest)',
        "tests/unit/node/test_channels.py",
    ),
    Mutation(
        "a-schema-needs-the-right-to-read-its-document",
        "coordinator/schemas/prover.py",
        "        _require_documents(write, rights)\n",
        "",
        "tests/unit/schemas/test_enforcement.py",
    ),
]
