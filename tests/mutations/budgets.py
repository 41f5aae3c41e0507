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
        "coordinator/work/turns.py",
        "self._waiting[user] = turns",
        "self._waiting = {user: turns} | self._waiting",
        f"{TESTS}/test_steps.py",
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
