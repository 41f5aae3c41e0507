"""A single node on a recorded data folder, and the ways to ask it."""

import base64
import contextlib
import json
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from click.testing import CliRunner
from kazoo.client import KazooClient

from coordctl.commands import root
from coordinator_client import Client, connect
from tests.old_data import at_time
from tests.support.ports import find_free_ports

HERE = Path(__file__).parent
TIMEOUT_S = 60
PASSWORD = "example"
ROOT_TOKEN = "3f0c2a54-6c1b-4f0e-9a57-0d2f6f1c7e11"
READER_TOKEN = "7d1c9b0e-52a3-4c47-8f06-1b9e3a5d6c22"
SETTINGS = """
name = "n1"
client_address = "{0}"
peer_address = "{1}"
zookeeper_address = "{2}"
consul_address = "{3}"
webhook_networks = ["127.0.0.0/8"]
[limits]
journal_size_bytes_max = 1048576
"""


@dataclass(frozen=True)
class Node:
    address: str
    zookeeper_address: str
    consul_address: str
    client: Client

    def coordctl(self, line: str, *more: object, stdin: str | None = None, code: int = 0) -> str:
        shared = ("--endpoints", self.address, "--timeout", TIMEOUT_S, "--user", f"root:{PASSWORD}")
        words = [str(word) for word in (*shared, *line.split(), *more)]
        done = CliRunner(catch_exceptions=False).invoke(root, words, stdin)
        assert done.exit_code == code, done.output
        return done.stdout

    def http(self, method: str, path: str, body: object = None, user: str = "root") -> object:
        """Returns the JSON that the node's own API answers, or the status of a refusal."""
        login = base64.b64encode(f"{user}:{PASSWORD}".encode()).decode()
        try:
            return _call(method, self.address + path, body, {"Authorization": f"Basic {login}"})
        except HTTPError as error:
            with error:
                return error.code

    def consul(
        self, method: str, path: str, body: object = None, token: str = ROOT_TOKEN
    ) -> object:
        return _call(method, f"{self.consul_address}/v1/{path}", body, {"X-Consul-Token": token})

    @contextlib.contextmanager
    def zookeeper(self) -> Iterator[KazooClient]:
        login = [("digest", f"root:{PASSWORD}")]
        client = KazooClient(self.zookeeper_address, timeout=30, auth_data=login)
        client.start(TIMEOUT_S)
        try:
            yield client
        finally:
            client.stop()
            client.close()


def _call(method: str, url: str, body: object, headers: dict[str, str]) -> object:
    if not isinstance(body, str | None):
        body, headers = json.dumps(body), headers | {"Content-Type": "application/json"}
    request = Request(f"http://{url}", body and body.encode(), headers, method=method)
    with urlopen(request, timeout=TIMEOUT_S) as reply:
        text = reply.read().decode()
        return json.loads(text) if "json" in reply.headers.get_content_type() else text


@contextlib.contextmanager
def running(folder: Path, time_s: float, login: bool = True) -> Iterator[Node]:
    """Runs a node whose clock starts at `time_s`. With `login`, its client logs in as root."""
    addresses = [f"127.0.0.1:{port}" for port in find_free_ports(4)]
    settings = folder.parent / "settings.toml"
    settings.write_text(SETTINGS.format(*addresses))
    program = (sys.executable, "-P", at_time.__file__, str(time_s))
    credentials = {"user": "root", "password": PASSWORD} if login else {}
    with subprocess.Popen([*program, "serve", "--config", settings, "--data-dir", folder]) as node:
        try:
            with connect(addresses[0], timeout_s=TIMEOUT_S, **credentials) as client:
                client.get("/")
                yield Node(addresses[0], *addresses[2:], client)
        finally:
            # A node that stops in order may leave only a snapshot, and a recording needs a journal too.
            node.kill()


def unpack(recording: Path, scratch: Path) -> Path:
    """Returns a copy of a recording's data folder."""
    with tarfile.open(recording / "folder.tar.gz") as archive:
        archive.extractall(scratch, filter="data")
    return scratch / "n1"
