"""`coordctl audit` on a cluster of real nodes, one of which is down."""

import json
import sys
from pathlib import Path
from typing import Any

import grpc
import pytest
from click.testing import CliRunner, Result

from coordctl.commands import root
from coordinator_client.pb import auth_pb2 as pb
from coordinator_client.pb import common_pb2, kv_pb2
from tests.cluster.harness import Cluster, wait_until
from tests.support.ports import NOWHERE

TO_ORDERS = common_pb2.Selector(key=b"/orders/", prefix=True)


def call(address: str, method: str, request: Any, token: str = "") -> Any:
    """Makes a call; returns the reply, or the status if it was refused."""
    module = sys.modules[type(request).__module__]
    name = type(request).__name__.removesuffix("Request")
    response = getattr(module, f"{name}Response", None) or pb.AuthResponse
    with grpc.insecure_channel(address) as channel:
        stub = channel.unary_unary(
            f"/coordinator.v1.{method}",
            request_serializer=lambda message: message.SerializeToString(),
            response_deserializer=response.FromString,
        )
        try:
            return stub(request, timeout=10, metadata=[("token", token)] if token else None)
        except grpc.RpcError as error:
            return error.code()


def coordctl(endpoints: list[str], *arguments: str, code: int = 0) -> Result:
    runner = CliRunner(env={"COORDINATOR_ENDPOINTS": ",".join(endpoints)}, catch_exceptions=False)
    done = runner.invoke(root, ["audit", *arguments], prog_name="coordctl")
    assert done.exit_code == code, done.output
    return done


@pytest.mark.ci
def test_the_logs_of_all_nodes(cluster: Cluster) -> None:
    one, two, _ = cluster.endpoints
    add_root = pb.AddUserRequest(name="root", password="of-root")
    wait_until(
        lambda: isinstance(call(one, "Auth/AddUser", add_root), pb.AuthResponse),
        15,
        lambda: "the cluster has no users yet",
    )
    for method, request in (
        ("Auth/GrantRole", pb.GrantRoleRequest(user="root", role="root")),
        ("Auth/AddUser", pb.AddUserRequest(name="ann", password="of-ann")),
        ("Auth/Enable", pb.AuthEnableRequest()),
    ):
        assert isinstance(call(two, method, request), pb.AuthResponse)
    wrong = pb.LoginRequest(user="ann", password="wrong")
    assert call(one, "Auth/Login", wrong) is grpc.StatusCode.UNAUTHENTICATED
    ann = call(two, "Auth/Login", pb.LoginRequest(user="ann", password="of-ann")).token
    for _ in range(50):
        read = kv_pb2.RangeRequest(selector=TO_ORDERS)
        assert call(one, "KV/Range", read, ann) is grpc.StatusCode.PERMISSION_DENIED
    boss = call(two, "Auth/Login", pb.LoginRequest(user="root", password="of-root")).token
    assert isinstance(call(one, "Auth/Disable", pb.AuthDisableRequest(), boss), pb.AuthResponse)

    cluster.kill(3)
    found = json.loads(coordctl(cluster.endpoints, "--json", "--since", "1h").stdout)
    assert [missing["node"] for missing in found["unavailable"]] == ["n3"]
    entries = found["entries"]
    assert [entry["time"] for entry in entries] == sorted(entry["time"] for entry in entries)
    assert {entry["client"] for entry in entries} == {"127.0.0.1"}
    seen = [(e["node"], e["event"], e.get("user"), e["result"]) for e in entries]
    assert seen[-8:] == [
        ("n2", "change", None, "OK"),
        ("n2", "change", None, "OK"),
        ("n1", "login", "ann", "LOGIN_FAILED"),
        ("n2", "login", "ann", "OK"),
        ("n1", "denied", "ann", "PERMISSION_DENIED"),
        ("n2", "login", "root", "OK"),
        ("n1", "change", "root", "OK"),
        ("n1", "denied", "ann", "PERMISSION_DENIED"),
    ]
    assert entries[-1]["count"] == 49 and entries[-1]["key"] == "/orders/"

    done = coordctl(cluster.endpoints, "--user", "ann", "--prefix", "/orders/1")
    header, first, repeated = done.stdout.splitlines()
    assert header.split()[:3] == ["TIME", "NODE", "EVENT"]
    assert "read /orders/ to before /orders0" in first and repeated.endswith("49")
    assert "n3 can't be reached" in done.stderr
    for node in cluster.nodes[:2]:
        written = (Path(node.data_dir) / "audit.log").read_text()
        assert "of-" not in written and "argon2" not in written and ann not in written


def test_invalid_searches_are_refused() -> None:
    assert "can't be reached" in coordctl([NOWHERE], code=4).stderr
    for since in ("yesterday", "2x", "99999999d", ""):
        assert "neither a period" in coordctl([NOWHERE], "--since", since, code=2).stderr
