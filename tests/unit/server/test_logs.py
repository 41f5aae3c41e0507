"""Logs as text and as JSON."""

import json
import os
import subprocess
import sys

import pytest

PROGRAM = """
import logging
import structlog
from coordinator.server import logs
logs.configure("warning", "{form}")
log = structlog.get_logger()
log.info("quiet")
log.warning("told", name="a\\n\\x1b[2J\\u202eb")
logging.getLogger("coordinator.consensus").info("quiet")
logging.getLogger("coordinator.consensus").warning("from the library")
try:
    1 / 0
except ZeroDivisionError:
    log.exception("loud", number=3)
"""


@pytest.mark.ci
@pytest.mark.parametrize("form", ["text", "json"])
def test_each_format_respects_the_level(form: str) -> None:
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM.format(form=form)],
        capture_output=True,
        text=True,
        check=True,
        timeout=30,
    )
    assert not done.stdout
    assert "quiet" not in done.stderr
    assert "ZeroDivisionError" in done.stderr
    assert "from the library" in done.stderr
    reported = next(line for line in done.stderr.splitlines() if "told" in line)
    assert reported.isprintable() and "u202eb" in reported, "it stays one line"
    if form == "json":
        _, library, record = (json.loads(line) for line in done.stderr.splitlines())
        assert library["event"] == "from the library" and library["level"] == "warning"
        assert record["event"] == "loud" and record["number"] == 3 and record["level"] == "error"


def test_a_log_without_a_reader_is_no_error():
    reader, writer = os.pipe()
    os.close(reader)
    program = PROGRAM.format(form="text") + "print('goes on')"
    done = subprocess.run(
        [sys.executable, "-c", program],
        stdout=subprocess.PIPE,
        stderr=writer,
        text=True,
        timeout=30,
    )
    os.close(writer)
    assert (done.returncode, done.stdout) == (0, "goes on\n")


def test_a_log_that_outlives_its_module_ends_without_an_error():
    # Python clears the modules that are still in use at its exit, the earliest import last.
    keep = "import os, sys; sys.kept = logs, os; os.kept = logs.LossyStream(sys.stderr)"
    program = PROGRAM.format(form="json") + keep
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, timeout=30)
    assert done.returncode == 0 and all(map(json.loads, done.stderr.splitlines()))
