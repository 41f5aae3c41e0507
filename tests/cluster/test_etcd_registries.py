"""Unmodified services that register in etcd are called by a Python program and found with `dig`."""

import json
import subprocess
import time
from contextlib import ExitStack

import pytest
from grpc_health.v1.health_pb2 import HealthCheckRequest, HealthCheckResponse
from grpc_health.v1.health_pb2_grpc import HealthStub

from coordinator_client import connect, grpc_channel
from scripts.environment import ROOT
from tests.clients.packages import GO_CLIENT_VERSION, go, need
from tests.cluster.dns_clients import DOMAIN, dig
from tests.cluster.harness import Cluster
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(1_200)]

MODULES = (
    "github.com/zeromicro/go-zero/zrpc@v1.11.0 github.com/go-kit/kit/sd/etcdv3@v0.13.0 "
    f"go.etcd.io/etcd/client/v3/naming/endpoints@{GO_CLIENT_VERSION}"
)
FRAMEWORKS = {
    "pay-rpc": ("go-zero", {"layout": "address", "prefix": "pay.rpc/"}),
    "orders": ("endpoints", {"layout": "endpoints", "prefix": "grpc/orders/"}),
    "stock": ("go-kit", {"layout": "address", "prefix": "/kit/"}),
}
"""The frameworks, by the name of the service that each registers."""
TTL_S = 10
LATE_S = 10
"""How long an instance may outlive its TTL on a busy machine."""


def test_services_are_found_through_a_killed_leader_until_their_ttl(cluster: Cluster) -> None:
    need("dig")
    program = go(ROOT / "tests/etcd/clients/registrant.go", "go-registries", MODULES)
    ports = dict(zip(FRAMEWORKS, find_free_ports(len(FRAMEWORKS)), strict=True))
    leader = cluster.leader()
    survivor = leader % 3 + 1

    def in_dns(service: str) -> list[int]:
        records = dig(cluster, survivor, f"_{service}._tcp.service.{DOMAIN}", "SRV").data()
        return [int(each.split()[2]) for each in records]

    with ExitStack() as stack:
        client = stack.enter_context(connect(cluster.endpoints, timeout_s=30))
        processes, stubs = [], []
        for service, (framework, entry) in FRAMEWORKS.items():
            client.put(f"/system/registries/{service}", json.dumps(entry))
            command = [program, framework, f"127.0.0.1:{ports[service]}", *cluster.endpoints]
            processes.append(stack.enter_context(subprocess.Popen(command)))
            stack.callback(processes[-1].kill)
            view = stack.enter_context(client.discover(service))
            stubs.append(HealthStub(stack.enter_context(grpc_channel(view))))

        def all_are_reached() -> None:
            for stub in stubs:
                reply = stub.Check(HealthCheckRequest(), timeout=60, wait_for_ready=True)
                assert reply.status == HealthCheckResponse.SERVING
            wait_until(lambda: all(in_dns(name) == [port] for name, port in ports.items()))

        all_are_reached()
        before = {service: client.instances(service) for service in FRAMEWORKS}
        cluster.kill(leader)
        ends_at = time.monotonic() + 2 * TTL_S
        wait_until(lambda: all_are_reached() or time.monotonic() > ends_at, 120, poll_s=1)
        assert before == {service: client.instances(service) for service in FRAMEWORKS}

        for process in processes:
            process.kill()
        assert all(map(in_dns, FRAMEWORKS))
        wait_until(lambda: not any(map(in_dns, FRAMEWORKS)), TTL_S + LATE_S, poll_s=0.5)
        assert not any(map(client.instances, FRAMEWORKS))
