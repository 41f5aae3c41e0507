"""Runs deploy/coordinator-agent.service under a real systemd, with one node on the same guest machine's loopback."""

import json
import shlex

import pytest

from scripts.environment import ROOT
from tests.systemd.guest import Guest, booted

pytestmark = [pytest.mark.full, pytest.mark.timeout(1800)]

UNIT = "coordinator-agent"
SETTINGS = {"node_name": "db1", "data_dir": "/opt/consul", "enable_local_script_checks": True}
SCRIPT = "id -un; ulimit -n; grep -c ' /usr .* ro,' /proc/mounts"


def write(guest: Guest, path: str, text: str) -> None:
    guest.run(f"printf %s {shlex.quote(text)} >{path}")


def show(guest: Guest, name: str) -> str:
    return guest.run(f"systemctl show --value -p {name} {UNIT}").strip()


def get(path: str, port: int = 8500) -> str:
    """Returns a command for a request. The guest has no curl, and Python starts slowly there."""
    request = f"GET {path} HTTP/1.0\\r\\nHost: localhost\\r\\n\\r\\n"
    return f"(exec 3<>/dev/tcp/127.0.0.1/{port} && printf '{request}' >&3 && cat <&3)"


def wait(guest: Guest, command: str, text: str) -> str:
    found = f"{command} | grep {shlex.quote(text)}"
    return guest.run(f"until {found}; do ((SECONDS < 60)); sleep 0.5; done")


@pytest.fixture(scope="module")
def guest(image, tmp_path_factory):
    with booted(image, tmp_path_factory.mktemp("guest")) as guest:
        guest.run("""
            useradd --system --user-group consul
            install -d -o consul -g consul -m 750 /opt/consul /etc/consul.d
            install -d -m 700 /etc/coordinator
            echo COORDINATOR_AGENT_NODES=127.0.0.1:2385 >/etc/coordinator/agent.env
        """)
        unit = (ROOT / f"deploy/{UNIT}.service").read_text()
        write(guest, f"/etc/systemd/system/{UNIT}.service", unit)
        write(guest, "/etc/systemd/system/consul.service", "[Service]\nExecStart=sleep infinity\n")
        write(guest, "/etc/consul.d/consul.json", json.dumps(SETTINGS))
        yield guest


@pytest.fixture(autouse=True)
def logs(guest):
    yield
    assert "Traceback" not in guest.run(f"journalctl -u {UNIT} -u node -o short-monotonic")


def test_it_takes_the_place_of_consul_even_without_a_cluster(guest):
    guest.run(f"systemctl stop {UNIT}; systemctl start consul; systemctl start {UNIT}")
    assert guest.attempt("systemctl is-active consul")[1] == "inactive\n"
    assert "not in the cluster" in guest.run(get("/readyz"))


def test_it_is_restarted_after_a_crash_as_the_same_host(guest):
    identity = guest.run(f"systemctl start {UNIT}; cat /opt/consul/node-id").strip()
    guest.run(f"systemctl kill --signal KILL {UNIT}")
    wait(guest, f"systemctl show -p NRestarts {UNIT}", "=1")
    wait(guest, f"systemctl is-active {UNIT}", "^active")
    assert identity and identity == guest.run("cat /opt/consul/node-id").strip()


def test_a_reload_adds_a_script_check_that_runs_within_the_limits(guest):
    guest.run(f"""
        systemctl start {UNIT}
        systemd-run --unit node -p Type=notify coordinator serve --data-dir /run/node --consul-address 127.0.0.1:2385
    """)
    process = show(guest, "MainPID")
    service = {
        "name": "db",
        "port": 5432,
        "check": {"args": ["sh", "-c", SCRIPT], "interval": "2s"},
    }
    write(guest, "/etc/consul.d/db.json", json.dumps({"service": service}))
    guest.run(f"systemctl reload {UNIT}")
    (check,) = json.loads(wait(guest, get("/v1/health/checks/db", 2385), '"passing"'))
    assert check["Output"].split() == ["consul", "65536", "1"]
    assert show(guest, "MainPID") == process
    guest.run(f"systemctl stop {UNIT}")
    assert (show(guest, "Result"), show(guest, "ExecMainStatus")) == ("success", "0")
    assert '"db1"' in guest.run(get("/v1/catalog/service/db", 2385))
    guest.run("systemctl stop node")


def test_wrong_settings_cause_no_loop_of_restarts(guest):
    write(guest, "/etc/consul.d/wrong.hcl", "service {")
    guest.run(f"systemctl restart {UNIT}", code=1)
    guest.run("rm /etc/consul.d/wrong.hcl")
    assert (show(guest, "SubState"), show(guest, "ExecMainStatus")) == ("failed", "2")
    wait(guest, f"journalctl -u {UNIT}", "wrong.hcl")
