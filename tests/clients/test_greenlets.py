"""The blocking client works with gevent and eventlet, whether it is imported before or after monkey patching."""

from __future__ import annotations

import os
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

from tests.clients.packages import python_with

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]

PROGRAM = Path(__file__).parent / "programs" / "green_threads.py"
CLIENT = Path(__file__).parents[2] / "client"


@pytest.mark.parametrize("patched", ["before", "after"])
@pytest.mark.parametrize("library", ["gevent", "eventlet"])
def test_greenlets_share_a_client(node, library, patched):
    python = sys.executable if library == "gevent" else python_with(library)
    paths = os.pathsep.join((str(CLIENT), sysconfig.get_path("purelib")))
    done = subprocess.run(
        [python, PROGRAM, node.client, library, patched],
        env=os.environ | {"PYTHONPATH": paths},
        capture_output=True,
        text=True,
        timeout=120,
    )
    assert (done.returncode, done.stdout) == (0, "counted 12, saw 12, lost True\n"), done.stderr
    assert "Traceback" not in done.stderr
