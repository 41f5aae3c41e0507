"""A plugin for pytest that records the latest test in a file, which stays readable if the run hangs or crashes."""

from pathlib import Path

FILE = Path(__file__).resolve().with_suffix(".txt")


def pytest_runtest_logstart(nodeid):
    FILE.write_text(f"began {nodeid}")


def pytest_runtest_logreport(report):
    if report.failed and report.when == "call":
        FILE.write_text(f"failed {report.nodeid}")
