"""Helpers for tests in which `coordctl` runs a command."""

import contextlib
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from coordinator_client import Client
from tests.unit.client.stage import StageThread

RUN = "import sys; from coordctl.processes.child import Child; sys.exit(Child(sys.argv[1:]).run())"
linux_only = pytest.mark.skipif(
    sys.platform != "linux", reason="other systems have nothing like it"
)
DETACHED = "setsid sh -c 'echo ready; echo $$; exec sleep 60'"
"""A command that runs in its own session, as under `su -c`."""


def exists(pid: int) -> bool:
    return Path("/proc", str(pid)).exists()


SHOW = ("--", "sh", "-c", 'echo "$COORDINATOR_LOCK_FENCE $COORDINATOR_LOCK_KEY"; read line; exit 7')


@contextlib.contextmanager
def locking(stage: StageThread, *arguments: str) -> Iterator[subprocess.Popen[str]]:
    program = (sys.executable, "-m", "coordinator_client.cli", "--endpoints", stage.addresses)
    pipe = subprocess.PIPE
    with subprocess.Popen(
        [*program, "lock", "job", *arguments],
        stdin=pipe,
        stdout=pipe,
        stderr=pipe,
        text=True,
        start_new_session=True,
    ) as running:
        try:
            yield running
        finally:
            running.kill()


def contenders(client: Client):
    return client.range("/locks/job/", prefix=True).kvs
