"""Runs three nodes, an agent and a program for each client library under churn, and measures their memory."""

import contextlib
import json
import os
import signal
import sys
import threading
import uuid
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from ipaddress import IPv4Address
from pathlib import Path
from subprocess import PIPE, Popen
from typing import NamedTuple

import pytest

from benchmarks.comparison.usage import resident_mib
from coordinator.tools.localcluster import certificates, launch
from coordinator_common.certificates.tls import VARIABLES
from tests.cluster.harness import Cluster
from tests.consul.processes import Processes
from tests.faults import census, lasting_client
from tests.faults.churn import AT_AGENTS, VISITS, WAIT_S, WITH_AUTHENTICATION, Target
from tests.support.loopback import need_addresses
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until

SETTINGS = {
    "LIMITS_HISTORY_REVISIONS_MAX": 100,
    "LIMITS_JOURNAL_SIZE_BYTES_MAX": 128 * 1024,
    "LIMITS_ENCODINGS_SIZE_BYTES_MAX": 2048,
    "LIMITS_ARCHIVE_SIZE_BYTES_MAX": 4096,
    "LIMITS_AUDIT_ENTRIES_PER_MIN_MAX": census.SMALL,
    "LIMITS_LOGINS_PER_S_MAX": 100,
    "TIMING_DIGEST_CHECK_MS": 2000,
    "TIMING_GUARD_WINDOW_MS": 1000,
    # Long timeouts prevent elections, which would make a visit fail.
    "TIMING_ELECTION_TIMEOUT_MS_MIN": 4000,
    "TIMING_ELECTION_TIMEOUT_MS_MAX": 6000,
    "WEBHOOK_NETWORKS": "127.0.0.1/32",
    "REFRESH_NETWORKS": "127.0.0.1/32",
}
"""The settings of the nodes. They lower the configurable limits; `census.BOUNDS` lowers the other limits."""
FIRST_SOURCE = IPv4Address("127.1.0.1")
"""The first client address. Each round uses a new address, as a new pod would."""


class Memory(NamedTuple):
    references: Counter[str]
    resident_mib: float


class Receiver(BaseHTTPRequestHandler):
    """Accepts the requests of checks and webhooks."""

    def do_GET(self) -> None:
        with contextlib.suppress(ConnectionError):
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            self.send_response_only(204)
            self.end_headers()

    def do_POST(self) -> None:
        self.do_GET()


class ChurnedCluster:
    def __init__(self, stack: contextlib.ExitStack, folder: Path, secure: bool) -> None:
        """Starts all processes, which end with `stack`. `secure` turns on TLS and authentication."""
        need_addresses(str(FIRST_SOURCE))
        self._stack, self._folder = stack, folder
        self._visits = VISITS + WITH_AUTHENTICATION if secure else VISITS
        self._targets: dict[str, Target] = {}
        self._pids: dict[str, int] = {}
        self._programs: dict[str, Popen[str]] = {}
        self._start_nodes(secure)
        self._client = stack.enter_context(self._targets["leader"].client())
        token = self._enable_authentication() if secure else ""
        for kind, role in (("blocking", "leader"), ("asyncio", "follower")):
            address = self._targets[role].addresses["client"]
            command = [sys.executable, "-P", lasting_client.__file__, kind, address]
            program = stack.enter_context(Popen(command, stdin=PIPE, stdout=PIPE, text=True))
            stack.callback(program.kill)
            self._programs[f"{kind}-client"] = program
        self._start_agent(token)

    def _start_receiver(self) -> str:
        server = self._stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Receiver))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self._stack.callback(server.shutdown)
        return f"http://127.0.0.1:{server.server_port}"

    def _start_nodes(self, secure: bool) -> None:
        receiver = self._start_receiver()
        patch = self._stack.enter_context(pytest.MonkeyPatch.context())
        for name, value in SETTINGS.items():
            patch.setenv(f"COORDINATOR_{name}", str(value))
        patch.setenv("CENSUS", str(self._folder))
        patch.setattr(launch, "server_command", lambda: census.COMMAND)
        cluster = Cluster(self._folder / "cluster", launch.spawn)
        self._stack.callback(cluster.close)
        cluster.start(tls=secure, wait=False)
        tls = certificates.client_tls(cluster.path) if secure else None
        if tls:
            for field in ("ca_file", "cert_file", "key_file"):
                patch.setenv(VARIABLES[field], str(getattr(tls, field)))
        cluster.wait_accounts()
        leader = cluster.leader(WAIT_S) - 1
        for role, node in (
            ("leader", cluster.nodes[leader]),
            ("follower", cluster.nodes[leader - 1]),
        ):
            self._targets[role] = Target(node.addresses, receiver, tls)
            self._pids[role] = node.pid

    def _enable_authentication(self) -> str:
        """Creates the users, enables authentication, and returns an API token of root."""
        self._client.add_role("root")
        for user in ("root", "dns", certificates.USER):
            self._client.add_user(user, "a password")
            self._client.grant_role(user, "root")
        self._client.create_api_token("root", secret=(token := str(uuid.uuid4())))
        self._client.enable_auth()
        return token

    def _start_agent(self, token: str) -> None:
        node, (http, dns) = self._targets["follower"], find_free_ports(2)
        options = (
            f"--nodes={node.addresses['consul']} --ttl={WAIT_S} -node=host -data-dir=data "
            f"-advertise=127.0.0.1 -http-port={http} -dns-port={dns}"
        )
        processes = self._stack.enter_context(Processes(self._folder / "agent"))
        self._pids["agent"] = processes.start(
            "agent", *census.COMMAND, "agent", *options.split()
        ).pid
        wait_until(lambda: "is ready" in processes.log("agent"), WAIT_S)
        addresses = {"consul": f"127.0.0.1:{http}", "dns": f"127.0.0.1:{dns}"}
        self._targets["agent"] = Target(addresses, node.receiver, token=token)

    def churn(self, rounds: range, roles: tuple[str, ...]) -> None:
        """In each round, visits every interface of the processes with these roles, and lets both programs work.

        Returns when the nodes have removed what the clients have left.
        """

        def repeat(visit) -> None:
            for number in rounds:
                for role in roles:
                    if role != "agent" or visit in AT_AGENTS:
                        at = replace(self._targets[role], source=str(FIRST_SOURCE + number))
                        visit(at, f"{visit.__name__}-{role}-{number:05}")

        def drive(role: str) -> None:
            for number in rounds:
                self._ask(role, f"{role}-{number:05}")

        def left() -> list:
            services = set(self._client.services()) - {"consul-nodes"}  # The agent's host stays.
            return [*services, *self._client.range("/flags-evaluated/", prefix=True).kvs]

        with ThreadPoolExecutor(len(self._visits) + len(self._programs)) as threads:
            driven = threads.map(drive, self._programs)
            list(threads.map(repeat, self._visits))
            list(driven)
        wait_until(lambda: not left(), WAIT_S, lambda: f"left: {left()}")

    def memory(self) -> dict[str, Memory]:
        """Returns the memory of each process, by its role."""
        roles = [*self._pids, *self._programs]
        with ThreadPoolExecutor(2) as threads:
            return dict(zip(roles, threads.map(self._memory_of, roles), strict=True))

    def _memory_of(self, role: str) -> Memory:
        if role in self._programs:
            pid, counts = self._programs[role].pid, self._ask(role, "")
        else:
            pid = self._pids[role]
            file = self._folder / str(pid)
            file.unlink(missing_ok=True)
            os.kill(pid, signal.SIGUSR2)
            wait_until(file.exists, WAIT_S, lambda: f"the {role} reports nothing")
            counts = file.read_text()
        return Memory(Counter(json.loads(counts)), resident_mib(pid))

    def _ask(self, role: str, line: str) -> str:
        program = self._programs[role]
        print(line, file=program.stdin, flush=True)
        answer = program.stdout.readline()
        assert answer, f"the {role} has ended"
        return answer
