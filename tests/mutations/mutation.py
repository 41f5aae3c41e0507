"""Deliberate mistakes in the program, and running the tests against them."""

import contextlib
import functools
import itertools
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from pytest import ExitCode

from tests.support import progress_record

ROOT = Path(__file__).resolve().parents[2]
TIMEOUT_S = 360
TEST_TIMEOUTS_S = (30, 240)
"""The timeout of each test. Many mutations make a test hang, so the long one is only used if the control run fails."""
_ages_s = itertools.count(1)


@dataclass(frozen=True)
class Mutation:
    """A deliberate mistake: `old` occurs once in `file`. If `new` replaces it, `tests` must fail."""

    name: str
    file: str
    old: str
    new: str
    tests: str
    """Arguments of pytest, separated by spaces: files or tests, relative to the root of the repository."""


def problem_of(mutation: Mutation) -> str | None:
    """Returns why a mutation can't be applied to the current source, or None."""
    found = (ROOT / mutation.file).read_text(encoding="utf-8").count(mutation.old)
    if found == 1:
        return None
    return (
        f"{mutation.name}: {mutation.file} contains the old text {found} times instead of once: update "
        f"tests/mutations:\n{mutation.old}"
    )


def copy_checkout(folder: Path) -> None:
    """Copies everything that the tests of mutations need, so that mutations don't affect the repository."""
    folder.mkdir()
    ignored = shutil.ignore_patterns("__pycache__", "mutations")
    for name in ("coordinator", "client", "tests", "docs"):
        shutil.copytree(ROOT / name, folder / name, ignore=ignored)
    shutil.copy(ROOT / "pyproject.toml", folder)


def run_mutated(
    mutation: Mutation, folder: Path, timeouts_s: Sequence[float] = TEST_TIMEOUTS_S
) -> str | None:
    """Runs the tests against a copy with one mutation. Returns what is wrong if they did not detect it.

    A failure counts only if the same test passes in a *control run*, without the mutation. That run gets half of the
    timeout, so that a test which is merely slow can't time out in one run and pass in the other. It runs that test
    once and alone, so a test that is flaky, or that an earlier test breaks, can still seem to detect a mutation.
    """
    for timeout_s in timeouts_s:
        with _applied(mutation, folder):
            # Run the quick tests first, because they detect most mutations.
            run = _run_tests(folder, timeout_s, "-m", "not ci", *mutation.tests.split())
            if run.passed:
                run = _run_tests(folder, timeout_s, "-m", "ci", *mutation.tests.split())
        if run.passed:
            return f"{mutation.name} survived: {mutation.tests} don't detect it; add a test"
        if (test := run.failed_test) is None:
            ending = f"exit status {run.status}" if run.status else f"no end in {TIMEOUT_S} s"
            return (
                f"{mutation.name}: its tests could not be run ({ending}):\n{run.stdout}{run.stderr}"
            )
        control = _control_run(folder, timeout_s / 2, test)
        if control.status == ExitCode.OK:
            return None
    return f"{mutation.name}: {test} also fails without the mutation:\n{control.stdout}{control.stderr}"


class Run(NamedTuple):
    """The result of pytest. `status` is None if it had to be killed."""

    status: int | None
    last_test: str
    """The record of tests/support/progress_record.py."""
    stdout: str = ""
    stderr: str = ""

    @property
    def passed(self) -> bool:
        return self.status in (ExitCode.OK, ExitCode.NO_TESTS_COLLECTED)

    @property
    def failed_test(self) -> str | None:
        """The id of the test that failed or timed out.

        The exit status doesn't tell: pytest waits for the threads that a failed test leaves behind, and
        tests/conftest.py ends the process if a test ignores its timeout.
        """
        event, _, test = self.last_test.partition(" ")
        return test if event == "failed" or (test and "Timeout (" in self.stderr) else None


@contextlib.contextmanager
def _applied(mutation: Mutation, folder: Path) -> Iterator[None]:
    path = folder / mutation.file
    original = path.read_text(encoding="utf-8")
    modified_s = path.stat().st_mtime
    path.write_text(original.replace(mutation.old, mutation.new), encoding="utf-8")
    # Python reuses cached bytecode if the source has the same size and modification time in seconds. So each mutation
    # gets a different modification time.
    mutated_s = modified_s - next(_ages_s)
    os.utime(path, (mutated_s, mutated_s))
    try:
        yield
    finally:
        path.write_text(original, encoding="utf-8")
        os.utime(path, (modified_s, modified_s))


def _run_tests(folder: Path, timeout_s: float, *selection: str) -> Run:
    command = [sys.executable, "-m", "pytest", "-q", "-x", f"--timeout={timeout_s}", "--tb=line"]
    command += ["--hypothesis-profile=mutations", "-p", "tests.support.progress_record"]
    command += ["-p", "no:cacheprovider", "-p", "no:xdist", *selection]
    ignored = ("PYTEST", "PYTHONDONTWRITEBYTECODE", "SKIPS_FAIL")
    environment = {k: v for k, v in os.environ.items() if not k.startswith(ignored)}
    # The virtual environment points to the repository. PYTHONPATH makes the tests, and the processes that they start,
    # import the mutated copy instead.
    environment["PYTHONPATH"] = f"{folder}{os.pathsep}{folder / 'client'}"
    (record := folder / progress_record.FILE.relative_to(ROOT)).write_text("")
    try:
        result = subprocess.run(
            command, cwd=folder, env=environment, capture_output=True, text=True, timeout=TIMEOUT_S
        )
    except subprocess.TimeoutExpired as expired:
        return Run(None, record.read_text(), (expired.stdout or b"").decode(errors="replace"))
    return Run(result.returncode, record.read_text(), result.stdout, result.stderr)


_control_run = functools.cache(_run_tests)


def of_consensus(name: str, module: str, old: str, new: str, *tests: str) -> Mutation:
    """A mutation of `coordinator/consensus/<module>.py`.

    A test is named as the module that it mirrors: `engine/core` means `tests/unit/consensus/engine/test_core.py`.
    """
    return _in_package("consensus", name, module, old, new, tests)


def of_node(name: str, module: str, old: str, new: str, *tests: str) -> Mutation:
    """Like `of_consensus`, for `coordinator/node/`."""
    return _in_package("node", name, module, old, new, tests)


def of_state(name: str, module: str, old: str, new: str, *tests: str) -> Mutation:
    """Like `of_consensus`, for `coordinator/state/`."""
    return _in_package("state", name, module, old, new, tests)


def _in_package(
    package: str, name: str, module: str, old: str, new: str, tests: tuple[str, ...]
) -> Mutation:
    paths = (PurePosixPath("tests/unit", package, test) for test in tests)
    files = " ".join(f"{path.parent}/test_{path.name}.py" for path in paths)
    return Mutation(name, f"coordinator/{package}/{module}.py", old, new, files)
