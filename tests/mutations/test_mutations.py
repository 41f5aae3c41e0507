"""Each mechanism that keeps a guarantee is broken on purpose, and some test must detect it."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from tests.mutations import (
    access,
    app_settings,
    audit,
    backups,
    budgets,
    channels,
    checks,
    client_calls,
    connections,
    elections,
    entries,
    eureka,
    flags,
    fronts,
    host,
    http_api,
    members,
    node,
    schemas,
    services,
    shares,
    storage,
    webhooks,
    znodes,
    zookeeper_clients,
)
from tests.mutations.mutation import ROOT, Mutation, copy_checkout, problem_of, run_mutated

MUTATIONS = [
    *elections.MUTATIONS,
    *entries.MUTATIONS,
    *members.MUTATIONS,
    *storage.MUTATIONS,
    *node.MUTATIONS,
    *schemas.MUTATIONS,
    *budgets.MUTATIONS,
    *app_settings.MUTATIONS,
    *services.MUTATIONS,
    *checks.MUTATIONS,
    *client_calls.MUTATIONS,
    *connections.MUTATIONS,
    *eureka.MUTATIONS,
    *flags.MUTATIONS,
    *fronts.MUTATIONS,
    *audit.MUTATIONS,
    *backups.MUTATIONS,
    *webhooks.MUTATIONS,
    *channels.MUTATIONS,
    *access.MUTATIONS,
    *http_api.MUTATIONS,
    *host.MUTATIONS,
    *znodes.MUTATIONS,
    *zookeeper_clients.MUTATIONS,
    *shares.MUTATIONS,
]


@pytest.fixture(scope="module")
def checkout(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A copy of the repository, for the tests of this file."""
    folder = tmp_path_factory.mktemp("mutated") / "checkout"
    copy_checkout(folder)
    return folder


def test_the_list_is_up_to_date() -> None:
    problems = [problem for mutation in MUTATIONS if (problem := problem_of(mutation))]
    problems += [
        f"{mutation.name}: {name} does not exist"
        for mutation in MUTATIONS
        for name in mutation.tests.split()
        if not (ROOT / name.partition("::")[0]).exists()
    ]
    if problems:
        pytest.fail("\n".join(problems), pytrace=False)


def test_names_are_unique() -> None:
    assert len({mutation.name for mutation in MUTATIONS}) == len(MUTATIONS)


def test_a_missing_text_is_reported() -> None:
    gone = replace(MUTATIONS[0], old="text that never existed")
    problem = problem_of(gone)
    assert problem is not None
    assert gone.file in problem


@pytest.mark.full
def test_a_change_without_effect_survives(checkout: Path) -> None:
    tests = "tests/unit/consensus/test_member_set.py"
    harmless = Mutation("harmless", "coordinator/errors.py", "import enum", "import enum ", tests)
    found = run_mutated(harmless, checkout)
    assert found is not None
    assert "survived" in found


@pytest.mark.full
def test_tests_that_can_not_run_are_reported(checkout: Path) -> None:
    tests = "tests/unit/consensus/test_member_set.py"
    broken = Mutation("broken", "coordinator/errors.py", "import enum", "import", tests)
    found = run_mutated(broken, checkout)
    assert found is not None
    assert "could not be run" in found


@pytest.mark.full
@pytest.mark.timeout(180)
@pytest.mark.parametrize("mutation", MUTATIONS, ids=lambda mutation: mutation.name)
def test_a_mutation_is_detected(mutation: Mutation, checkout: Path) -> None:
    if (problem := problem_of(mutation) or run_mutated(mutation, checkout)) is not None:
        pytest.fail(problem, pytrace=False)
