"""With SKIPS_FAIL=1, a skipped test fails, unless its reason is listed here. `.ci/run` sets it if CI=true."""

from __future__ import annotations

import os
from collections.abc import Generator

import pytest

from tests.faults import releases
from tests.parts import history

OUT_OF_TIME = "the time for this slice is used up"
REASONS = (
    OUT_OF_TIME,
    # The other gRPC server is tested with it.
    "grpcio's server ",
    # A defect of grpcio that depends on which tests the process has run before.
    "gRPC made all children crash",
    # No installation can provide these.
    "there is no IPv6",
    "can't create a network namespace",
    "can't create namespaces",
    "can't run containers",
)
"""The beginnings of reasons."""
WITHOUT_HISTORY = "the history "
"""Only allowed in a clone without the first release, such as a shallow one."""


def allowed(reason: str) -> bool:
    if reason.startswith(WITHOUT_HISTORY):
        return not history.git("cat-file", "-t", releases.FIRST)
    return reason.startswith(REASONS)


def judge(report: pytest.TestReport | pytest.CollectReport) -> None:
    if report.skipped and os.environ.get("SKIPS_FAIL"):
        text = report.longrepr[2] if isinstance(report.longrepr, tuple) else "expected to fail"
        reason = text.removeprefix("Skipped: ")
        if not allowed(reason):
            report.outcome = "failed"
            report.longrepr = f"Skipped for a reason that is not in tests/parts/skips.py: {reason}"
            # pytest does not count the failure of a test that has this.
            vars(report).pop("wasxfail", None)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    judge(report := (yield))
    return report


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    judge(report := (yield))
    return report
