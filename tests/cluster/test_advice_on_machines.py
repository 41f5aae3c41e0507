"""An operator follows the commands that refusals name, on simulated machines."""

import contextlib
import re
import shlex

import pytest

from tests.cluster.machines import network
from tests.cluster.servers import CURRENT, server
from tests.cluster.simulated_operator import Operator

pytestmark = [pytest.mark.full, pytest.mark.timeout(1200)]

COORDCTL = f"""
coordctl() {{ {CURRENT}/bin/python -Pc 'from coordinator_client.cli import main; main()' --timeout 60 "$@"; }}
"""
"""Defines `coordctl`, which the simulated machines lack."""


def on(n, script):
    return f"ssh root@10.0.0.{n} {shlex.quote(script)}"


def install(n, options=""):
    return f"tar -cC setup/n{n} . | " + on(n, f"coordinator systemd install {options} -")


def advised(operator, script, piece):
    """Runs a script, which must be refused with `piece`. Returns the command that the refusal names."""
    said = operator.run(f"if ({script}) 2>&1; then exit 1; fi")
    assert piece in said
    return re.search("`(coord.*?)`", said)[1]


def start_node(operator, command):
    start = f"setsid {command} </dev/null >/var/node.log 2>&1 &"
    wait = "until grep -s serving /var/node.log; do kill -0 $! || exit; sleep 0.2; done"
    operator.run(on(1, f"trap 'cat /var/node.log' EXIT; {start} {wait}"))


@pytest.fixture
def operator(tmp_path):
    with contextlib.ExitStack() as running:
        *machines, desk = running.enter_context(network(4))
        operator = Operator(desk, tmp_path)
        for machine in machines:
            running.enter_context(server(machine, operator.programs))
        yield operator


def test_members(operator):
    run = operator.run
    run("coordinator init 10.0.0.1 10.0.0.2 10.0.0.3")
    run("coordctl context set own --context setup/admin; coordctl context use own")
    switch = on(1, f"coordinator systemd switch {CURRENT}")
    run("tar -cC setup/n1 . | " + on(1, advised(operator, switch, "no node is installed") + " -"))
    run(f"{install(2)}; {install(3)}; coordctl put /a 1; {switch}")

    stop, rejoin = on(3, "systemctl stop coordinator"), install(3, "--rejoin")
    for mishap, call, piece in (
        (on(3, "rm -r /var/lib/coordinator/data"), install(3), "has lost its data"),
        ("true", rejoin, "is still a voter"),
        ("coordctl member remove n3", rejoin, "is no member"),
    ):
        run(f"{stop}; {mishap}")
        run(advised(operator, call, piece))
        run(rejoin)
        operator.wait_voters(3)

    uninstall = on(3, "coordinator systemd uninstall")
    run("cp -r setup/n3 kept")
    run(advised(operator, uninstall, "is still a member"))
    run(f"{uninstall}; mv kept setup/n3")
    add = "coordinator setup add n3=10.0.0.4"
    run(advised(operator, add, "is for another host"))
    run(add)


def test_no_systemd(operator):
    operator.run("coordinator init 10.0.0.1")
    send = "tar -cC setup/n1 . | "
    call = send + on(1, f"PATH={CURRENT}/bin coordinator systemd install -")
    serve = advised(operator, call, "has no systemd")
    operator.run(send + on(1, "mkdir -p /etc/coordinator; tar -xC /etc/coordinator"))
    start_node(operator, serve)
    operator.run("coordctl --context setup/admin put /a 1")


def test_first_login(operator):
    serve = "coordinator serve --data-dir /var/lib/node --client-address 0.0.0.0:2379 --login-required --insecure"
    start_node(operator, serve)
    operator.run(
        on(
            1,
            f"{COORDCTL}echo secret | coordctl user add root; coordctl user grant root root",
        )
    )
    call = "coordctl --endpoints 10.0.0.1:2379 --user root:secret put /a 2"
    operator.run(
        on(1, COORDCTL + advised(operator, call, "only serves clients on its own machine"))
    )
    operator.run(call)
