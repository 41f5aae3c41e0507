"""Tests the published OFREP (OpenFeature) providers for Python, Node.js and browsers against a node."""

import json
import os
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest

from coordinator.tools.localcluster.layout import Node
from coordinator_client import Client, connect
from tests.clients.packages import npm, python_with

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]

PROGRAMS = Path(__file__).parent / "programs"
RULE = {"if": [{"==": [{"var": "country"}, "DE"]}, "on"]}
FLAGS: dict[str, dict[str, Any]] = {
    "rule": {"variants": {"on": True, "off": False}, "defaultVariant": "off", "targeting": RULE},
    "a/b c": {"variants": {"v": "text"}, "defaultVariant": "v"},
    "float": {"variants": {"v": 1.0}, "defaultVariant": "v"},
    "integer": {"variants": {"v": 10}, "defaultVariant": "v"},
    "object": {"variants": {"v": {"a": [1, None]}}, "defaultVariant": "v"},
    "disabled": {"state": "DISABLED", "variants": {"on": False}, "defaultVariant": "on"},
}


@pytest.fixture
def client(node: Node) -> Any:
    with connect(node.client) as client:
        for name, definition in FLAGS.items():
            client.put(f"/flags/{name}", json.dumps(definition))
        yield client


def run(*command: str, node: Node) -> Any:
    environment = os.environ | {"NODE": f"http://{node.client}"}
    ran = subprocess.run(command, capture_output=True, text=True, timeout=60, env=environment)
    assert ran.returncode == 0, ran.stderr
    return json.loads(ran.stdout)


def test_python(node: Node, client: Client) -> None:
    python = python_with("openfeature-provider-ofrep")
    assert run(python, str(PROGRAMS / "ofrep.py"), node=node) == {
        "rule": [True, "TARGETING_MATCH"],
        "rule_without_user": [False, "DEFAULT"],
        "a/b c": ["text", "STATIC"],
        "float": [1.0, "STATIC"],
        "integer": [10, "STATIC"],
        "object": [{"a": [1, None]}, "STATIC"],
        "disabled": [True, "DISABLED"],
        "missing": ["x", "FLAG_NOT_FOUND"],
        "wrong_type": ["x", "TYPE_MISMATCH"],
    }


def test_node(node: Node, client: Client) -> None:
    folder = npm("@openfeature/ofrep-provider", "@openfeature/server-sdk", name="ofrep-provider")
    program = shutil.copy(PROGRAMS / "ofrep_server.mjs", folder)
    assert run("node", program, node=node) == {
        "rule": [True, "TARGETING_MATCH"],
        "rule_without_user": [False, "DEFAULT"],
        "float": [1, "STATIC"],
        "integer": [10, "STATIC"],
        "object": [{"a": [1, None]}, "STATIC"],
        "missing": ["x", "FLAG_NOT_FOUND"],
        "wrong_type": ["x", "TYPE_MISMATCH"],
    }


def test_a_page_sees_changes_at_once(node: Node, client: Client) -> None:
    packages = ("@openfeature/ofrep-web-provider", "@openfeature/web-sdk", "eventsource")
    folder = npm(*packages, name="ofrep-web-provider")
    program = shutil.copy(PROGRAMS / "ofrep_web.mjs", folder)
    expected = {
        "rule": [True, "TARGETING_MATCH"],
        "float": [1, "STATIC"],
        "object": [{"a": [1, None]}, "STATIC"],
        "disabled": [True, "DISABLED"],
        "missing": ["x", "FLAG_NOT_FOUND"],
    }
    with subprocess.Popen(
        ["node", program],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        env=os.environ | {"NODE": f"http://{node.client}"},
    ) as page:
        assert page.stdin is not None and page.stdout is not None
        try:
            assert json.loads(page.stdout.readline()) == expected
            client.put("/flags/float", json.dumps({"variants": {"v": 2.5}, "defaultVariant": "v"}))
            assert json.loads(page.stdout.readline()) == expected | {"float": [2.5, "STATIC"]}
            # The page switches to another user, but still sends the ETag of the earlier values.
            page.stdin.write("\n")
            page.stdin.flush()
            assert json.loads(page.stdout.readline())["rule"] == [False, "DEFAULT"]
        finally:
            page.kill()
