"""A token or password that is given in the place of a name appears in no log, whatever the interface."""

import base64
import json
import socket
import struct
from pathlib import Path

import pytest

from coordinator.naming import split_address
from coordinator_client import CoordinatorError, connect
from tests.support import imports
from tests.support.bridging import bridging
from tests.support.ports import find_free_ports

pytestmark = pytest.mark.full

MARK = "s3cret"


def exchange(address: str, *requests: bytes) -> bytes:
    """Sends each request after the answer to the one before; returns the last answer."""
    with socket.create_connection(split_address(address), timeout=30) as connection:
        for request in requests:
            connection.sendall(request)
            answer = connection.recv(65_536)
    return answer


def http(line: str, header: str = "Content-Type: application/json", **body: str) -> bytes:
    content = json.dumps(body) if body else ""
    head = f"{line} HTTP/1.1\r\nHost: localhost\r\n{header}\r\nContent-Length: {len(content)}"
    return f"{head}\r\n\r\n{content}".encode()


def basic(path: str) -> bytes:
    """Returns the request of `curl -u TOKEN:`."""
    encoded = base64.b64encode(f"{MARK}-{path}:".encode()).decode()
    return http(f"GET {path}", f"Authorization: Basic {encoded}")


def sized(content: bytes) -> bytes:
    return len(content).to_bytes(4) + content


MALFORMED = http("GET /v1/agent/self", f"X-Consul-Token {MARK}")


def test_a_node_logs_only_the_names_of_its_users(tmp_path, monkeypatch):
    monkeypatch.setenv("COORDINATOR_LOG_LEVEL", "debug")
    with imports.nodes(tmp_path) as cluster:
        (node,) = cluster.nodes
        with connect(node.client) as client:
            client.add_user("root", "right")
            client.grant_role("root", "root")
            for call in (client.delete_user, client.create_api_token):
                with pytest.raises(CoordinatorError):
                    call(f"{MARK}-{call.__name__}")
            client.enable_auth()
        for user in ("root", f"{MARK}-grpc"):
            with (
                pytest.raises(CoordinatorError, match="password is wrong"),
                connect(node.client, user=user, password="wrong", timeout_s=30) as client,
            ):
                client.get("/a")
        session = sized(struct.pack(">iqiq", 0, 0, 30_000, 0) + sized(bytes(16)))
        digest = struct.pack(">iii", -4, 100, 0) + sized(b"digest") + sized(f"{MARK}-zk".encode())
        attempts = [
            (node.http, basic("/api/v1/me")),
            (node.http, basic("/eureka/apps")),
            (node.http, basic("/spring/orders/default")),
            (node.http, http("POST /api/v1/login", user=f"{MARK}-rest", password="x")),
            (node.http, http("POST /v3/auth/authenticate", name=f"{MARK}-etcd", password="x")),
            (node.gateways["consul"], basic("/v1/kv/a")),
            (node.gateways["consul"], http("POST /v1/acl/login", AuthMethod=MARK, BearerToken="x")),
            (node.gateways["redis"], f"AUTH {MARK}-redis x\r\n".encode()),
            (node.gateways["redis"], f"HELLO 3 AUTH {MARK}-hello x\r\n".encode()),
            (node.gateways["zookeeper"], session, sized(digest)),
        ]
        answers = [exchange(*attempt) for attempt in attempts]
        assert b" 400 " in exchange(node.gateways["consul"], MALFORMED)
    audit = (Path(node.data_dir) / "audit.log").read_text()
    assert [line for line in (audit + cluster.log(1)).splitlines() if MARK in line] == []
    logins = [each for each in map(json.loads, audit.splitlines()) if each["event"] == "login"]
    assert {each.get("user") for each in logins} == {"root", None}
    assert sum(each.get("count", 1) for each in logins) == len(attempts) + 2, answers


def test_an_agent_does_not_log_a_malformed_request(tmp_path):
    (port,) = find_free_ports(1)
    with imports.nodes(tmp_path) as cluster:
        command = ["agent", "--nodes", cluster.nodes[0].gateways["consul"], "-advertise=127.0.0.1"]
        command += [f"-data-dir={tmp_path}/agent", f"-http-port={port}", "-dns-port=-1"]
        with bridging(tmp_path / "log", *command) as agent:
            agent.wait_for("the agent is ready")
            assert b" 400 " in exchange(f"127.0.0.1:{port}", MALFORMED)
            assert agent.stop() == 0 and MARK not in agent.said()
