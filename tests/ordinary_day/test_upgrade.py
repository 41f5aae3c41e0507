"""The upgrade's day is too long for every merge, so this test checks that the old release can at least load it."""

import os
import subprocess
import sys

import pytest

from scripts.environment import ROOT
from tests.faults import releases
from tests.ordinary_day.upgrade import OLD_COMMIT


@pytest.mark.ci
def test_the_old_release_can_import_the_day(tmp_path):
    if (old := releases.unpack(OLD_COMMIT, tmp_path / "old")) is None:
        pytest.skip(f"the history does not contain {OLD_COMMIT}")
    path = os.pathsep.join((releases.environment(old)["PYTHONPATH"], str(ROOT)))
    command = [sys.executable, "-c", "import tests.ordinary_day.test_ordinary_day"]
    subprocess.run(command, cwd=old, env=os.environ | {"PYTHONPATH": path}, check=True)
