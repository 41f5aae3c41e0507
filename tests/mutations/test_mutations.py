"""Each mechanism that keeps a guarantee is broken on purpose, and some test must detect it."""

import importlib
import signal
import zlib
from dataclasses import replace
from pathlib import Path

import pytest

from tests.mutations.mutation import ROOT, Mutation, Run, copy_checkout, problem_of, run_mutated
from tests.parts import history

MUTATIONS: list[Mutation] = [
    mutation
    for file in sorted(Path(__file__).parent.glob("*.py"))
    if file.stem not in ("mutation", "test_mutations")
    for mutation in importlib.import_module(f"tests.mutations.{file.stem}").MUTATIONS
]


def most_recent(count: int, ages: dict[str, int], commit: str) -> list[Mutation]:
    """Returns the mutations whose files were changed last. Among equally old ones, the commit decides."""

    def place(mutation: Mutation) -> tuple[float, int]:
        age = ages.get(mutation.file, float("inf"))
        return age, zlib.crc32(f"{commit} {mutation.name}".encode())

    return sorted(MUTATIONS, key=place)[:count]


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "mutation" in metafunc.fixturenames:
        count = metafunc.config.option.recent
        chosen = most_recent(count, history.ages(), history.commit()) if count else MUTATIONS
        metafunc.parametrize("mutation", chosen, ids=lambda mutation: mutation.name)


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


def test_recently_changed_files_come_first() -> None:
    first, second = MUTATIONS[-1].file, MUTATIONS[0].file
    files = [mutation.file for mutation in most_recent(len(MUTATIONS), {first: 0, second: 3}, "a")]
    expected = [first] * files.count(first) + [second] * files.count(second)
    assert files[: len(expected)] == expected
    assert most_recent(9, {}, "a") == most_recent(9, {}, "a") != most_recent(9, {}, "b")


def test_a_missing_text_is_reported() -> None:
    gone = replace(MUTATIONS[0], old="text that never existed")
    problem = problem_of(gone)
    assert problem is not None
    assert gone.file in problem


@pytest.mark.parametrize(
    ("status", "event", "stderr", "failed"),
    [
        (1, "failed", "", True),
        (1, "began", "", False),
        (None, "failed", "", True),
        (None, "began", "", False),
        (1, "began", "Timeout (0:00:45)!", True),
        (-signal.SIGSEGV, "began", "Timeout (0:00:45)!", True),
        (-signal.SIGSEGV, "began", "", False),
    ],
)
def test_only_a_failure_or_a_timeout_can_detect(status, event, stderr, failed):
    test = "tests/test_a.py::test_it[a case]"
    run = Run(status, f"{event} {test}", stderr=stderr)
    assert run.failed_test == (test if failed else None)


@pytest.mark.full
@pytest.mark.parametrize(
    ("new", "body", "verdict"),
    [
        ("WAIT_S = 0 ", "time.sleep(1.5)", "survived"),
        ("WAIT_S = 0 ", "assert False", "also fails without the mutation"),
        ("WAIT_S = 3600", "time.sleep(WAIT_S)", None),
    ],
    ids=["slow test", "broken test", "real hang"],
)
def test_a_failure_counts_only_if_the_mutation_causes_it(checkout, tmp_path, new, body, verdict):
    file = f"tests/{tmp_path.name}.py"
    (checkout / file).write_text(f"import time\nWAIT_S = 0\ndef test_it():\n    {body}\n")
    found = run_mutated(Mutation("it", file, "WAIT_S = 0", new, file), checkout, (1, 20))
    assert found is None if verdict is None else verdict in found


@pytest.mark.full
def test_a_change_without_effect_survives(checkout: Path) -> None:
    tests = "tests/unit/consensus/test_member_set.py"
    harmless = Mutation("harmless", "coordinator/errors.py", "import errno", "import errno ", tests)
    found = run_mutated(harmless, checkout)
    assert found is not None
    assert "survived" in found


@pytest.mark.full
def test_tests_that_can_not_run_are_reported(checkout: Path) -> None:
    tests = "tests/unit/consensus/test_member_set.py"
    broken = Mutation("broken", "coordinator/errors.py", "import errno", "import", tests)
    found = run_mutated(broken, checkout)
    assert found is not None
    assert "could not be run" in found


@pytest.mark.full
@pytest.mark.timeout(900)
def test_a_mutation_is_detected(mutation: Mutation, checkout: Path) -> None:
    if (problem := problem_of(mutation) or run_mutated(mutation, checkout)) is not None:
        pytest.fail(problem, pytrace=False)
