"""The library under OpenTelemetry's real launcher, with the instrumentations that it gets by default."""

import os
import subprocess
import sysconfig
from pathlib import Path

import pytest

from tests.clients.packages import python_with

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]

PROGRAM = Path(__file__).parent / "programs" / "launched.py"
ROOT = Path(__file__).parents[2]
STEPS = 17


@pytest.mark.parametrize("own_spans", ["with", "without"])
def test_calls_work_and_each_attempt_has_one_client_span(node, own_spans):
    python = Path(python_with("opentelemetry-distro"))
    # The launcher's own release of OpenTelemetry must come before that of the tests.
    (separate,) = python.parents[1].glob("lib/*/site-packages")
    paths = (separate, ROOT, ROOT / "client", sysconfig.get_path("purelib"))
    variables = {f"OTEL_{each}_EXPORTER": "none" for each in ("TRACES", "METRICS", "LOGS")}
    done = subprocess.run(
        [python.with_name("opentelemetry-instrument"), python, PROGRAM, node.client, own_spans],
        env=os.environ | variables | {"PYTHONPATH": os.pathsep.join(map(str, paths))},
        capture_output=True,
        text=True,
        timeout=120,
    )
    assert (done.returncode, len(done.stdout.splitlines())) == (0, STEPS), done.stdout + done.stderr
    assert "Traceback" not in done.stderr
