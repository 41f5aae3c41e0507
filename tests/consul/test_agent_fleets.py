"""Consul's agents and ours produce the same catalog from the same configuration files and programs.

Each of the two fleets runs in its own network, with three servers and two hosts. Consul's default ports are used only
inside these networks.
"""

import json
import shutil
import signal
import sys
import uuid

import dns.message
import dns.query
import pytest

from tests.cluster.machines import network
from tests.consul.agents import CHECK_FIELDS, SERVICE_FIELDS
from tests.consul.processes import COORDINATOR, Processes
from tests.consul.servers import Api, consul, consul_program
from tests.support.certificates import Authority, MemberFiles
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]

SERVERS, HOSTS = ("s1", "s2", "s3"), ("db1", "db2")
LOCAL = "127.0.0.1:8500"
AGENT = """
node_name = "%s"
data_dir = "data-%s"
retry_join = ["10.77.0.1", "10.77.0.2", "10.77.0.3"]
bind_addr = "{{ GetInterfaceIP \\"eth0\\" }}"
retry_interval = "1s"
disable_update_check = true
enable_local_script_checks = true
node_meta { rack = "a" }

services {
  name = "web"
  port = 8080
  tags = ["blue"]
  meta { stage = "live" }
  check {
    http = "http://localhost:8080/"
    interval = "1s"
  }
}
services {
  name = "cache"
  id = "cache-1"
  address = "10.77.0.99"
  weights { passing = 3, warning = 1 }
  checks = [
    { id = "port", name = "Port", tcp = "127.0.0.1:8080", interval = "1s" },
    { id = "full", args = ["sh", "-c", "test ! -e full-%s"], interval = "1s" },
  ]
}
"""


class Fleet:
    """Servers and hosts of one kind."""

    def __init__(self, real, machines, processes):
        self.real, self.processes, self.folder = real, processes, processes.folder
        self.machines = dict(zip(SERVERS + HOSTS, machines, strict=True))
        self.authority = Authority(self.folder)
        for name in SERVERS:
            self.start_server(name)
        for name in HOSTS:
            (self.folder / name).mkdir()
            (self.folder / name / "agent.hcl").write_text(AGENT % (name, name, name))
            self.start_program(name)
            self.start_agent(name)

    def run(self, machine, name, *command):
        return self.processes.start(name, *self.machines[machine].command, *command)

    def run_consul(self, name, *options):
        # Consul takes an unknown name for the prefix of a node's id, and a random id can begin like "db2".
        id = uuid.UUID(int=1 + [*self.machines].index(name))
        self.run(name, name, consul_program(), "agent", f"-node-id={id}", *options)

    def start_server(self, name):
        host = self.machines[name].host
        if self.real:
            options = f"-server -bootstrap-expect=3 -node={name} -bind={host} -data-dir=data-{name}"
            more = (
                "-retry-join=10.77.0.1",
                "-hcl",
                'disable_update_check=true retry_interval="1s" performance{raft_multiplier=2}',
            )
            self.run_consul(name, *options.split(), *more)
            return
        files = MemberFiles(self.folder, name, host)
        files.certify(self.authority)
        files.trust(self.authority)
        members = ",".join(f"{each}={self.machines[each].host}:2380" for each in SERVERS)
        options = (
            f"--name={name} --data-dir=data-{name} --cluster={members} --client-address={host}:2379 "
            f"--peer-address={host}:2380 --consul-address={host}:8500"
        )
        self.run(
            name, name, *COORDINATOR, "serve", *options.split(), *files.options("tls_", "peer_tls_")
        )

    def start_agent(self, name):
        if self.real:
            self.run_consul(name, f"-config-dir={name}")
            return
        certificate, key = self.authority.issue(name)
        given = f"CACERT={self.authority.file}", f"CERT={certificate}", f"KEY={key}"
        variables = (f"COORDINATOR_{each}" for each in given)
        self.run(name, name, "env", *variables, *COORDINATOR, "agent", f"-config-dir={name}")

    def start_program(self, host):
        server = sys.executable, "-m", "http.server", "-b", "127.0.0.1", "-d", host, 8080
        self.run(host, f"web-{host}", *server)

    def ask(self, host, method, path, body=None):
        with self.machines[host].entered():
            reply = Api(LOCAL).ask(method, path, body)
        if reply.status != 200:
            raise OSError(reply.text)
        return reply.json if reply.body else None

    def consul(self, host, *arguments):
        with self.machines[host].entered():
            return consul(LOCAL, *arguments)

    def lock(self, host):
        session = self.ask(host, "PUT", "session/create", {"LockDelay": "1ms"})["ID"]
        assert self.ask(host, "PUT", f"kv/lock?acquire={session}")

    def addresses(self, name):
        with self.machines["db1"].entered():
            answer = dns.query.udp(dns.message.make_query(name, "A"), "127.0.0.1", 20, 8600)
        return sorted(str(record) for records in answer.answer for record in records)

    def view(self):
        """Returns what the programs on db1 see, by names such as `db2 serfHealth`."""
        found = {}
        for host in HOSTS:
            if (listing := self.ask("db1", "GET", f"catalog/node/{host}")) is None:
                continue
            node = listing["Node"]
            found[host] = node["Address"], node["TaggedAddresses"], (node["Meta"] or {}).get("rack")
            for id, service in listing["Services"].items():
                found[f"{host} service {id}"] = [service.get(f) or None for f in SERVICE_FIELDS]
            for check in self.ask("db1", "GET", f"health/node/{host}"):
                # Consul 1.7 has no type for a check that stands by itself in a file.
                check["Type"] *= bool(check["ServiceID"])
                found[f"{host} {check['CheckID']}"] = check["Status"]
                found[f"{host} check {check['CheckID']}"] = [check[f] for f in CHECK_FIELDS]
        found["passing"] = sorted(
            entry["Node"]["Node"] for entry in self.ask("db1", "GET", "health/service/web?passing")
        )
        found["sessions"] = sorted(each["Node"] for each in self.ask("db1", "GET", "session/list"))
        found["local"] = sorted(self.ask("db1", "GET", "agent/checks"))
        return found | {
            name: self.addresses(f"{name}.consul") for name in ("web.service", "db2.node")
        }


def test_the_catalogs_agree_after_each_step(tmp_path):
    consul_program()
    if shutil.which("openssl") is None:
        pytest.skip("openssl is not installed")
    with (
        network(5) as theirs,
        network(5) as ours,
        Processes(tmp_path / "real") as real,
        Processes(tmp_path / "ours") as own,
    ):
        run_steps([Fleet(True, theirs, real), Fleet(False, ours, own)])


def run_steps(fleets):
    def step(name, action, expected):
        """Runs an action, and waits until both fleets show the same, expected result."""
        views = []

        def agree():
            try:
                views[:] = [fleet.view() for fleet in fleets]
            except OSError as error:
                views[:] = [{"error": str(error)}, {}]
            return views[0] == views[1] and all(views[0].get(k) == v for k, v in expected.items())

        def differences():
            keys = sorted({*views[0], *views[1]})
            pairs = {key: [view.get(key) for view in views] for key in keys}
            return f"{name}: { {k: v for k, v in pairs.items() if v[0] != v[1] or k in expected} }"

        for fleet in fleets:
            action(fleet)
        wait_until(agree, 60, differences, poll_s=0.5)

    def register(fleet):
        body = {"Name": "api", "Port": 81, "Check": {"TTL": "20m", "Notes": "by the API"}}
        fleet.ask("db2", "PUT", "agent/service/register", body)
        fleet.ask("db2", "PUT", "agent/check/pass/service:api")
        fleet.lock("db2")

    def reload(fleet):
        check = {"id": "disk", "name": "Disk", "args": ["true"], "interval": "1s"}
        more = {"service": {"name": "added", "port": 82}, "check": check}
        (fleet.folder / "db2" / "more.json").write_text(json.dumps(more))
        fleet.consul("db2", "reload")

    def hang_up(fleet):
        (fleet.folder / "db2" / "more.json").unlink()
        fleet.processes.running["db2"].send_signal(signal.SIGHUP)

    def maintain(*options):
        return lambda fleet: fleet.consul("db2", "maint", *options)

    def come_back(fleet):
        fleet.start_program("db2")
        fleet.start_agent("db2")

    def unplug(fleet):
        fleet.lock("db2")
        fleet.machines["db2"].plug("down")

    def kill_leader(fleet):
        fleet.lock("db2")
        leader = fleet.ask("db1", "GET", "status/leader").partition(":")[0]
        fleet.processes.kill(next(n for n in SERVERS if fleet.machines[n].host == leader))
        (fleet.folder / "full-db2").unlink()

    both, alone = {"passing": ["db1", "db2"]}, {"passing": ["db1"], "web.service": ["10.77.0.4"]}
    dead = alone | {"db2 serfHealth": "critical", "sessions": []}
    step("start", lambda _: None, both | {"db2.node": ["10.77.0.5"], "db2 full": "passing"})
    step("registration", register, {"db2 service:api": "passing", "sessions": ["db2"]})
    step("reload", reload, both | {"db2 disk": "passing"})
    step("SIGHUP", hang_up, both | {"db2 disk": None, "db2 service added": None})
    step("maintenance", maintain("-enable", "-reason=why"), alone)
    step("its end", maintain("-disable"), both)
    step("a failing check", lambda f: (f.folder / "full-db2").touch(), {"db2 full": "warning"})
    step(
        "a killed program", lambda f: f.processes.kill("web-db2"), alone | {"db2 port": "critical"}
    )
    step("a killed agent", lambda f: f.processes.kill("db2"), dead)
    for fleet in fleets:
        members = [line.split() for line in fleet.consul("db1", "members").splitlines()]
        assert [(m[0], m[2], m[3]) for m in members if m[0] in HOSTS] == [
            ("db1", "alive", "client"),
            ("db2", "failed", "client"),
        ]
    step("force-leave", lambda f: f.consul("db1", "force-leave", "db2"), {"db2": None})
    step("a restart", come_back, both | {"db2 full": "warning"})
    step("a lost network", unplug, dead)
    step("its return", lambda fleet: fleet.machines["db2"].plug("up"), both)
    step("a killed server", kill_leader, both | {"db2 full": "passing", "sessions": ["db2"]})
    step("leave", lambda fleet: fleet.consul("db2", "leave"), {"db2": None, "sessions": []})
    assert fleets[1].processes.running["db2"].wait(30) == 0
