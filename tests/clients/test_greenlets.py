"""The blocking client works with gevent and eventlet, whether it is imported before or after monkey patching."""

import os
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

from tests.clients.packages import python_with
from tests.support.first_environment import create_first_environment

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]

PROGRAM = Path(__file__).parent / "programs" / "green_threads.py"
CLIENT = Path(__file__).parents[2] / "client"


@pytest.mark.parametrize("patched", ["before", "after"])
@pytest.mark.parametrize("library", ["gevent", "eventlet"])
def test_greenlets_share_a_client(node, tmp_path, library, patched):
    python = sys.executable if library == "gevent" else python_with(library)
    # eventlet must not see the developers' packages: it would import httpx2, and log an error while patching that.
    base = create_first_environment(tmp_path).parent
    packages = sysconfig.get_path("purelib", "venv", {"base": str(base)})
    paths = os.pathsep.join((str(CLIENT), packages))
    done = subprocess.run(
        [python, PROGRAM, node.client, library, patched],
        env=os.environ | {"PYTHONPATH": paths},
        capture_output=True,
        text=True,
        timeout=120,
    )
    assert (done.returncode, done.stdout) == (0, "counted 12, saw 12, lost True\n"), done.stderr
    assert "Traceback" not in done.stderr
