"""A real Consul as a separate process, and a plain client of its HTTP API."""

import http.client
import json
import os
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.clients import packages
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until

VERSION = "1.7.3"
TIMEOUT_S = 60.0


@dataclass(frozen=True)
class Reply:
    """A response that was read to its end."""

    status: int
    headers: Any
    body: bytes

    @property
    def json(self) -> Any:
        return json.loads(self.body)

    @property
    def text(self) -> str:
        return self.body.decode()

    @property
    def index(self) -> int:
        return int(self.headers["X-Consul-Index"])


@dataclass(frozen=True)
class Api:
    """Consul's API at an address."""

    address: str
    dns: str = ""
    token: str = ""

    def ask(self, method: str, path: str, body: Any = None, **headers: str) -> Reply:
        """Sends a request for a path below `/v1/`; `_` in the name of a header stands for `-`."""
        data = body if isinstance(body, bytes | None) else json.dumps(body).encode()
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        if self.token:
            named.setdefault("X-Consul-Token", self.token)
        connection = http.client.HTTPConnection(self.address, timeout=TIMEOUT_S)
        try:
            connection.request(method, f"/v1/{path}", data, named)
            answer = connection.getresponse()
            return Reply(answer.status, answer.headers, answer.read())
        finally:
            connection.close()

    def get(self, path: str, **headers: str) -> Reply:
        return self.ask("GET", path, **headers)

    def put(self, path: str, body: Any = None, **headers: str) -> Reply:
        return self.ask("PUT", path, body, **headers)


def consul_program() -> str:
    """Returns the path of the command `consul`. Skips the test if it can't be installed."""
    return str(packages.conda(f"consul={VERSION}", name="consul") / "consul")


def environment(address):
    return {**os.environ, "CONSUL_HTTP_ADDR": address}


def consul(address, *arguments, given=None, status=0):
    """Runs the command `consul` as a client of an address; returns its output."""
    done = subprocess.run(
        [consul_program(), *arguments],
        env=environment(address),
        input=given,
        capture_output=True,
        text=True,
        timeout=120,
    )
    assert done.returncode == status, done.stderr
    return done.stdout


@contextmanager
def real_consul(
    folder: Path, more: str = "", token: str = "", options: Sequence[str] = ()
) -> Iterator[Api]:
    """Runs one Consul server in memory, on loopback. `more` is additional configuration, in HCL.

    If `token` is given, ACLs deny all requests without that token, and the yielded client sends it.
    """
    if token:
        more += (
            f' acl{{enabled=true default_policy="deny" tokens{{master="{token}" agent="{token}"}}}}'
        )
    web, dns, server, gossip = find_free_ports(4)
    ports = f"http={web} dns={dns} server={server} serf_lan={gossip} serf_wan=-1 grpc=-1"
    command = [consul_program(), "agent", "-dev", "-bind", "127.0.0.1", "-node", "ip-127-0-0-1"]
    command += ["-hcl", f'disable_update_check=true log_level="warn" ports{{{ports}}} {more}']
    folder.mkdir(parents=True, exist_ok=True)
    api = Api(f"127.0.0.1:{web}", f"127.0.0.1:{dns}", token)

    def serves() -> bool:
        try:
            found = api.get("health/node/ip-127-0-0-1")
        except OSError:
            return False
        return found.status == 200 and bool(found.json)

    with (
        (folder / "log").open("wb") as log,
        subprocess.Popen([*command, *options], cwd=folder, stdout=log, stderr=log) as process,
    ):
        try:
            wait_until(serves, TIMEOUT_S, lambda: (folder / "log").read_text())
            yield api
        finally:
            process.kill()
