"""jetcd and the client for Go keep their locks and watches over many lifetimes of a login's token."""

from __future__ import annotations

import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest

from coordinator_client import DeadlineExceeded, connect
from coordinator_client.testing.nodes import Nodes
from tests.clients.packages import go, java
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]

PROGRAMS = Path(__file__).parent / "clients"
TOKEN_TTL_S = 4
QUIET_S = 22
"""This is longer than a token and the programs' leases last together."""
WAIT_S = 60


def test_programs_outlive_their_token_but_not_their_password(tmp_path: Path, monkeypatch) -> None:
    commands = {
        "go": [go(PROGRAMS / "long_running.go")],
        "java": java(PROGRAMS / "LongRunning.java"),
    }
    monkeypatch.setenv("COORDINATOR_TIMING_TOKEN_TTL_MS", str(TOKEN_TTL_S * 1000))
    with Nodes(tmp_path / "nodes") as nodes, ExitStack() as stack:
        with nodes.connect(timeout_s=WAIT_S) as client:
            client.add_role("ann")
            client.grant_permission("ann", "read-write", "/a/", prefix=True)
            for name in ("root", "ann"):
                client.add_user(name, "top")
                client.grant_role(name, name)
            token = client.create_api_token("root").secret
            client.enable_auth()
        root = stack.enter_context(connect(nodes.endpoints, token=token, timeout_s=WAIT_S))
        for name, command in commands.items():
            output = stack.enter_context((tmp_path / name).open("w"))
            program = subprocess.Popen([*command, nodes[0].endpoint, name], stdout=output)
            stack.callback(stack.enter_context(program).kill)

        def seen(value: str) -> list[str]:
            return [name for name in commands if value in (tmp_path / name).read_text().split()]

        def announce(value: str) -> None:
            root.put("/a/mode", value)
            wait_until(lambda: seen(value) == list(commands), WAIT_S)
            assert len(root.range("/a/locks/", prefix=True).kvs) == len(commands)

        announce("started")
        with root.watch("/a/locks/", prefix=True) as locks:
            with pytest.raises(DeadlineExceeded):
                locks.next(QUIET_S)
            announce("expired")
            for end in nodes[0].kill, nodes[0].stop:
                end()
                nodes[0].start()
                announce(end.__name__)
                with pytest.raises(DeadlineExceeded):
                    locks.next(QUIET_S)
        root.change_password("ann", "new")
        wait_until(lambda: not root.range("/a/locks/", prefix=True).kvs, WAIT_S)
