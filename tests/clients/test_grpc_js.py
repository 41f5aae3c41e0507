"""The gRPC library of Node.js: calls, streams, deadlines, cancellation, metadata, errors and sizes."""

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from coordinator.tools.localcluster.layout import Node
from tests.clients.packages import npm

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]

ROOT = Path(__file__).resolve().parents[2]
PROGRAMS = Path(__file__).parent / "programs"


def test_all_steps(hosted_node: Node, tmp_path: Path) -> None:
    folder = npm("@grpc/grpc-js", "@grpc/proto-loader", name="grpc-js")
    # Node searches for packages next to the program.
    program = Path(shutil.copy(PROGRAMS / "grpc_js.js", folder))
    protos = shutil.copytree(ROOT / "proto", tmp_path / "protos")
    shutil.copy(PROGRAMS / "services.proto", protos)
    ran = subprocess.run(
        ["node", str(program), hosted_node.client, str(protos)],
        capture_output=True,
        text=True,
        timeout=300,
    )
    assert ran.returncode == 0, ran.stderr
    steps_ = [json.loads(line) for line in ran.stdout.splitlines()]
    failures = [f"{each['step']}: {each['failed']}" for each in steps_ if each["failed"]]
    assert not failures, "\n".join(failures)
    steps = re.findall(r"^  async (\w+)\(\) \{$", program.read_text(), re.MULTILINE)
    assert steps and [each["step"] for each in steps_] == steps
