"""Deliberate mistakes in the program, and running the tests against them."""

from __future__ import annotations

import itertools
import os
import re
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from pytest import ExitCode

ROOT = Path(__file__).resolve().parents[2]
TIMEOUT_S = 240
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
    """Copies everything that the unit tests need, so that mutations don't affect the repository."""
    folder.mkdir()
    ignored = shutil.ignore_patterns("__pycache__", "mutations", "cluster")
    shutil.copytree(ROOT / "coordinator", folder / "coordinator", ignore=ignored)
    shutil.copytree(ROOT / "client", folder / "client", ignore=ignored)
    shutil.copytree(ROOT / "tests", folder / "tests", ignore=ignored)
    shutil.copy(ROOT / "pyproject.toml", folder)


def run_mutated(mutation: Mutation, folder: Path) -> str | None:
    """Runs the tests against a copy with one mutation. Returns what is wrong if they did not detect it."""
    # Run the quick tests first, because they detect most mutations.
    for marks in ("not ci", "ci"):
        try:
            result = _run_tests(mutation, folder, marks)
        except subprocess.TimeoutExpired as expired:
            # A test that fails by its timeout may leave threads behind, for which pytest then waits without a limit.
            if re.search(rb"^[.sx]*F", expired.stdout or b"", re.MULTILINE):
                return None
            return f"{mutation.name}: its tests did not end within {TIMEOUT_S} s"
        if result.returncode not in (ExitCode.OK, ExitCode.NO_TESTS_COLLECTED):
            break
    else:
        return f"{mutation.name} survived: {mutation.tests} don't detect it; add a test"
    # tests/conftest.py ended a test that ignored its timeout. The exit status varies, because faulthandler can crash
    # while it prints the stack of a running thread.
    if "Timeout (" in result.stderr:
        return None
    if result.returncode != ExitCode.TESTS_FAILED or not re.search(r"\d+ failed", result.stdout):
        return (
            f"{mutation.name}: its tests could not be run (exit status {result.returncode}):\n"
            f"{result.stdout}{result.stderr}"
        )
    return None


def _run_tests(mutation: Mutation, folder: Path, marks: str) -> subprocess.CompletedProcess[str]:
    path = folder / mutation.file
    original = path.read_text(encoding="utf-8")
    modified_s = path.stat().st_mtime
    path.write_text(original.replace(mutation.old, mutation.new), encoding="utf-8")
    # Python reuses cached bytecode if the source has the same size and modification time in seconds. So each mutation
    # gets a different modification time.
    mutated_s = modified_s - next(_ages_s)
    os.utime(path, (mutated_s, mutated_s))
    command = [sys.executable, "-m", "pytest", "-q", "-x", "--timeout=30", "--tb=line"]
    command += ["--hypothesis-profile=mutations"]
    command += ["-p", "no:cacheprovider", "-p", "no:xdist", "-m", marks, *mutation.tests.split()]
    ignored = ("PYTEST", "PYTHONDONTWRITEBYTECODE", "SKIPS_FAIL")
    environment = {k: v for k, v in os.environ.items() if not k.startswith(ignored)}
    # The virtual environment points to the repository. PYTHONPATH makes the tests, and the processes that they start,
    # import the mutated copy instead.
    environment["PYTHONPATH"] = f"{folder}{os.pathsep}{folder / 'client'}"
    try:
        return subprocess.run(
            command,
            cwd=folder,
            env=environment,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
        )
    finally:
        path.write_text(original, encoding="utf-8")
        os.utime(path, (modified_s, modified_s))


def of_consensus(name: str, module: str, old: str, new: str, *tests: str) -> Mutation:
    """A mutation of `coordinator/consensus/<module>.py`, detected by `tests/unit/consensus/test_<test>.py`."""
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
    files = " ".join(f"tests/unit/{package}/test_{test}.py" for test in tests)
    return Mutation(name, f"coordinator/{package}/{module}.py", old, new, files)
