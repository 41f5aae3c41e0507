"""Published client libraries of etcd while the leader is killed. Each runs in a separate process."""

import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from coordinator_client.testing.nodes import Nodes
from tests.clients.packages import go, npm, python_with
from tests.cluster.from_init import from_init
from tests.support import manual

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]

PROGRAMS = Path(__file__).parent / "clients"
KEYS = [f"/k/w{number:02}" for number in range(20)]


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Nodes]:
    with Nodes(tmp_path / "cluster", 3) as cluster:
        yield cluster


def run(nodes: Nodes, command: list[str], **more: str) -> list[dict[str, Any]]:
    """Runs a program, and kills the leader when it is half finished. Returns its output."""
    process = subprocess.Popen(
        command,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        env={**os.environ, **more},
    )
    assert process.stdin is not None and process.stdout is not None
    output = []
    try:
        for line in process.stdout:
            output.append(json.loads(line))
            if "half" in output[-1]:
                nodes.leader().kill()
                process.stdin.write("\n")
                process.stdin.flush()
        assert process.wait(60) == 0
    finally:
        process.kill()
        process.wait()
        process.stdin.close()
        process.stdout.close()
    return output


def expect(output: list[dict[str, Any]]) -> None:
    """Checks the output that all programs have in common."""
    values = {name: value for fields in output for name, value in fields.items()}
    assert values["got"] == "1" and values["txn"] is True and values["read"] == "2"
    assert values["granted"] == 30 and values["keys"] == ["/k/l"] and values["gone"] is True
    assert values["locked"] is True
    # A write with an unknown outcome may have been made twice.
    seen = list(dict.fromkeys(values["seen"]))
    assert seen == KEYS[: len(seen)] and len(values["seen"]) == 20


def a_follower(nodes: Nodes) -> str:
    """Returns the endpoint of a node that keeps running, for clients that accept only one."""
    leader = nodes.leader()
    return next(node.endpoint for node in nodes if node is not leader)


def test_etcd3_of_python(nodes: Nodes) -> None:
    command = [python_with("etcd3"), str(PROGRAMS / "program_etcd3.py"), a_follower(nodes)]
    # The library's generated code is too old for protobuf's fast parser.
    expect(run(nodes, command, PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION="python"))


def test_aetcd(nodes: Nodes) -> None:
    command = [python_with("aetcd"), str(PROGRAMS / "program_aetcd.py"), a_follower(nodes)]
    expect(run(nodes, command))


def test_etcd3_of_npm(nodes: Nodes) -> None:
    folder = npm("etcd3", name="npm")
    # Node searches for packages next to the program.
    program = shutil.copy(PROGRAMS / "program_npm.js", folder)
    expect(run(nodes, ["node", str(program), ",".join(nodes.endpoints)]))


def test_etcd3_of_npm_uses_tls_to_ip_addresses_as_the_manual_says(tmp_path: Path) -> None:
    program = npm("etcd3", name="npm") / "secure_npm.js"
    lines = manual.section("reference/logins.md", "Node.js").splitlines()
    options = "".join(line for line in lines if line.startswith("    "))
    source = (PROGRAMS / program.name).read_text()
    program.write_text(source.replace("/* the manual's options */", options))
    with from_init(tmp_path) as cluster:
        folder = cluster.add_user("shop", "--app shop")
        command = ["node", program, ",".join(f"https://{each}" for each in cluster.endpoints)]
        ran = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=120)
    assert ran.stdout == "hello\n", ran.stderr


def test_etcd3_py(nodes: Nodes) -> None:
    python = python_with("etcd3-py")
    output = run(nodes, [python, str(PROGRAMS / "program_etcd3py.py"), a_follower(nodes)])
    assert {"compacted": "2"} in output
    expect(output)


def test_the_client_for_go(nodes: Nodes) -> None:
    output = run(nodes, [go(PROGRAMS / "program_go.go"), ",".join(nodes.endpoints)])
    assert {"compacted": "2"} in output and {"streamed": ["/k/a", "2", 2, True]} in output
    expect(output)
