"""With SKIPS_FAIL=1, a skipped test fails, unless its reason is listed here. `.ci/run` sets it if CI=true."""

import os
from collections.abc import Generator

import pytest

from tests.faults import releases
from tests.parts import history
from tests.parts.commands import OUT_OF_TIME

REASONS = (
    OUT_OF_TIME,
    # The other gRPC server is tested with it.
    "grpcio's server ",
    # A defect of grpcio that depends on which tests the process has run before.
    "gRPC made all children crash",
    # `make browser` installs it, but few systems other than Debian have this package.
    "Firefox is missing",
    # No installation can provide these.
    "there is no IPv6",
    "can't create a network namespace",
    "can't create namespaces",
    "can't run containers",
)
"""The beginnings of reasons."""
WITHOUT_HISTORY = "the history "
"""Only allowed in a clone without the last release, such as a shallow one."""


def allowed(reason: str) -> bool:
    if reason.startswith(WITHOUT_HISTORY):
        return not history.git("cat-file", "-t", releases.V0_8_0)
    return reason.startswith(REASONS)


def reason_of(skipped: pytest.TestReport | pytest.CollectReport) -> str:
    text = skipped.longrepr[2] if isinstance(skipped.longrepr, tuple) else "expected to fail"
    return text.removeprefix("Skipped: ")


def judge(report: pytest.TestReport | pytest.CollectReport) -> None:
    if report.skipped and os.environ.get("SKIPS_FAIL"):
        reason = reason_of(report)
        if not allowed(reason):
            report.outcome = "failed"
            report.longrepr = f"Skipped for a reason that is not in tests/parts/skips.py: {reason}"
            # pytest does not count the failure of a test that has this.
            vars(report).pop("wasxfail", None)


@pytest.hookimpl(tryfirst=True)
def pytest_report_teststatus(report: pytest.TestReport) -> tuple[str, str, str] | None:
    """Counts the tests that a time limit has left out separately from other skipped tests."""
    if report.skipped and reason_of(report) == OUT_OF_TIME:
        return OUT_OF_TIME, "s", "SKIPPED"
    return None


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    judge(report := (yield))
    return report


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    judge(report := (yield))
    return report
