"""Unmodified clients work while nodes are killed.

Each program first tries single calls. Then three workers increment the key `counter` and print each number, until the
program's input ends. An increment is a read followed by a write, so only a lock prevents lost updates.
"""

import json
import subprocess
import sys

import pytest

from tests.clients import packages
from tests.consul.conftest import api_of
from tests.consul.programs import GO_CLIENT, PROGRAMS, kill_nodes, node_consul, py_consul
from tests.consul.programs import address as address
from tests.consul.servers import Api, consul, consul_program, environment
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]


def go_client():
    return [packages.go(PROGRAMS / "program.go", "go-consul", GO_CLIENT)]


@pytest.mark.parametrize("program", [py_consul, node_consul, go_client])
def test_library(cluster, address, program, tmp_path):
    command, printed, api = program(), tmp_path / "printed", Api(address)
    api.put("kv/counter", b"0")

    def numbers():
        return [*map(int, printed.read_text().split())]

    def progress():
        wanted = len(numbers()) + 10
        wait_until(lambda: process.poll() is not None or len(numbers()) >= wanted, 120)
        assert process.poll() is None

    with (
        printed.open("w") as output,
        subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=output, env=environment(address)
        ) as process,
    ):
        try:
            kill_nodes(cluster, progress)
            process.stdin.close()
            assert process.wait(120) == 0
        finally:
            process.kill()
    assert numbers() == [*range(1, int(api.get("kv/counter?raw").body) + 1)]


def test_consul_kv(cluster, address):
    numbers = iter(range(100))

    def progress():
        cluster.wait_ready()
        number = str(next(numbers))
        consul(address, "kv", "put", "-flags=3", f"app/{number}", number)
        assert consul(address, "kv", "get", f"app/{number}") == f"{number}\n"

    kill_nodes(cluster, progress)
    exported = consul(address, "kv", "export", "app/")
    assert [(each["key"], each["flags"]) for each in json.loads(exported)] == [
        (f"app/{number}", 3) for number in range(5)
    ]
    consul(address, "kv", "put", "-cas", "-modify-index=1", "app/0", "x", status=1)
    consul(address, "kv", "delete", "-recurse", "app/")
    consul(address, "kv", "get", "app/0", status=1)
    consul(address, "kv", "import", "-", given=exported)
    assert consul(address, "kv", "get", "-keys").split() == ["app/"]
    assert consul(address, "kv", "get", "-recurse", "app/4") == "app/4:4\n"


@pytest.mark.parametrize("holders", [1, 2])
def test_consul_lock(cluster, holders, tmp_path):
    """The node that `consul lock` uses is not killed.

    The command gives up when its connection breaks, as it does when it loses a real agent.
    """
    own = cluster.leader() % 3 + 1
    address = api_of(cluster, own).address
    child = "import os, sys; os.mkdir(sys.argv[1]); sys.stdin.read()"
    started = []

    def holding():
        return [number for number in range(len(started)) if (tmp_path / str(number)).exists()]

    try:
        for number in range(holders + 1):
            command = [consul_program(), "lock", f"-n={holders}", "-pass-stdin", "-shell=false"]
            command += ["job", sys.executable, "-c", child, str(tmp_path / str(number))]
            started.append(
                subprocess.Popen(command, stdin=subprocess.PIPE, env=environment(address))
            )
            wait_until(lambda: len(Api(address).get("session/list").json) == len(started), 60)
            wait_until(lambda: len(holding()) >= min(len(started), holders), 60)
        cluster.kill(cluster.leader())
        cluster.wait_ready()
        assert holding() == [*range(holders)]
        assert [process.poll() for process in started] == [None] * len(started)
        started[0].stdin.close()
        wait_until(lambda: len(holding()) == holders + 1, 60)
        for process in started:
            process.stdin.close()
        assert [process.wait(60) for process in started] == [0] * len(started)
    finally:
        for process in started:
            process.kill()
            process.stdin.close()
            process.wait()
