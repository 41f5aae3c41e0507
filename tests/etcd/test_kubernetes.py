"""The API server and the controllers of Kubernetes, with three nodes in place of etcd."""

import json
import random
import subprocess
from base64 import b64encode
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest

from coordinator_client.testing.nodes import Nodes
from tests.clients.kubernetes import Kubernetes, control_plane
from tests.cluster.harness import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]

CHANGES = 30


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Nodes]:
    with Nodes(tmp_path / "cluster", 3) as nodes:
        yield nodes


@pytest.fixture
def kubernetes(tmp_path: Path, nodes: Nodes) -> Iterator[Kubernetes]:
    with control_plane(tmp_path, nodes.endpoints) as kubernetes:
        yield kubernetes


def test_its_control_plane_works_while_the_leader_is_killed(
    kubernetes: Kubernetes, nodes: Nodes
) -> None:
    kubectl = kubernetes.kubectl
    kubectl("create", "deployment", "web", "--image=web", "--replicas=5")
    # The controllers learn of the deployment, and create its pods.
    wait_until(
        lambda: kubectl("get", "pods", "--no-headers").count("Pending") == 5, 60, kubernetes.logs
    )

    kubectl("create", "configmap", "settings", "--from-literal=number=0")
    columns = "custom-columns=NUMBER:.data.number"
    watching = kubernetes.command(
        "get", "configmap", "settings", "--watch", "--no-headers", "-o", columns
    )
    with subprocess.Popen(watching, stdout=subprocess.PIPE, text=True) as watch:
        assert watch.stdout is not None
        seen = [watch.stdout.readline()]
        for number in range(1, CHANGES + 1):
            if number == CHANGES // 3:
                nodes.leader().kill()
            kubectl(
                "patch",
                "configmap",
                "settings",
                "-p",
                json.dumps({"data": {"number": str(number)}}),
            )
        seen += [watch.stdout.readline() for _ in range(CHANGES)]
        watch.kill()
    assert [int(line) for line in seen] == list(range(CHANGES + 1))

    kubectl("create", "namespace", "team")
    many = [
        {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": f"c{number}", "namespace": "team"},
        }
        for number in range(300)
    ]
    kubectl("create", "-f", "-", given="\n".join(map(json.dumps, many)))
    listed = kubectl("get", "configmaps", "-n", "team", "-o", "name", "--chunk-size=70").split()
    assert {f"configmap/c{number}" for number in range(300)} < set(listed)
    # The controllers delete everything in the namespace first.
    kubectl("delete", "namespace", "team", "--wait")
    assert "team" not in kubectl("get", "namespaces", "-o", "name")


def test_its_api_server_restarts_with_200_mb_of_secrets(kubernetes: Kubernetes) -> None:
    kubectl, rng = kubernetes.kubectl, random.Random(1)
    values = {f"s{number:03}": b64encode(rng.randbytes(500_000)).decode() for number in range(400)}
    url = f"https://127.0.0.1:{kubernetes.port}/api/v1/namespaces/default/secrets"
    headers = {"Authorization": "Bearer secret"}
    with httpx.Client(headers=headers, verify=False, trust_env=False, timeout=120) as client:
        for name, value in values.items():
            secret = {"metadata": {"name": name}, "data": {"value": value}}
            client.post(url, json=secret).raise_for_status()

    with kubernetes.restarted_api():
        listed = kubectl("get", "secrets", "--no-headers").splitlines()
        assert [line.split()[0] for line in listed] == list(values)
        assert kubectl("get", "secret", "s399", "-o", "jsonpath={.data.value}") == values["s399"]
        kubectl("create", "secret", "generic", "later")
