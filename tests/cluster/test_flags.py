"""Rollouts of feature flags on real nodes, some of which are killed."""

import contextlib
import json
import random
import socket
import subprocess
import sys
import time
from typing import Any
from urllib.request import Request, urlopen

import pytest

from coordinator_client import Flags, TcpCheck, TtlCheck, connect
from tests.cluster.harness import Cluster, wait_until

USERS = [f"user-{number}" for number in range(500)]
STEP_S = 1.5


def definition(**rollout: Any) -> str:
    variants = {"on": True, "off": False}
    rollout = {"variant": "on", "percent": 1} | rollout
    return json.dumps({"variants": variants, "defaultVariant": "off", "rollout": rollout})


class Observers:
    """Evaluates the flag in programs, and over HTTP on any running node.

    Once the flag is on for a user, it must stay on.
    """

    def __init__(self, cluster: Cluster, views: list[Flags]) -> None:
        self._cluster = cluster
        self._views = views
        self._seen = [set[str]() for _ in views]
        self._seen_by_http = set[str]()

    def look(self) -> int:
        """Returns the number of programs in which the flag is on for all users."""
        for view, before in zip(self._views, self._seen, strict=True):
            now = {user for user in USERS if view.get("checkout", False, user)}
            assert before <= now
            before |= now
        for user in random.sample(USERS, 5):
            self._ask(user)
        return sum(len(seen) == len(USERS) for seen in self._seen)

    def _ask(self, user: str) -> None:
        node = random.choice(self._cluster.nodes)
        body = json.dumps({"context": {"targetingKey": user}}).encode()
        # A node may be down.
        with contextlib.suppress(OSError):
            with urlopen(
                Request(f"http://{node.client}/ofrep/v1/evaluate/flags/checkout", body), timeout=5
            ) as reply:
                on = json.load(reply)["value"]
            assert on or user not in self._seen_by_http
            if on:
                self._seen_by_http.add(user)


@pytest.mark.full
def test_a_rollout_continues_while_nodes_are_killed(cluster: Cluster) -> None:
    steps = [{"percent": percent, "after_s": STEP_S} for percent in (10, 50, 100)]
    with (
        connect(cluster.endpoints) as client,
        connect(cluster.endpoints[::-1]) as other,
        client.flags() as flags,
        other.flags() as others,
    ):
        client.put("/flags/checkout", definition(steps=steps))
        observers = Observers(cluster, [flags, others])
        for node in (1, 2, 3):
            began = time.monotonic()
            cluster.kill(node)
            while time.monotonic() - began < STEP_S:
                observers.look()
            cluster.restart(node)
        wait_until(lambda: observers.look() == 2, 30, lambda: f"not on: {flags}")
        written = client.history("/flags/checkout")
        shares = [json.loads(each.kv.value)["rollout"]["percent"] for each in written]
        assert shares == [100, 50, 10, 1]
        assert [each.author for each in written[:3]] == ["system"] * 3


def test_a_rollout_ends_within_a_second_when_a_service_fails(shared_cluster: Cluster) -> None:
    with connect(shared_cluster.endpoints) as client, client.flags() as flags:
        with client.register("shop", "127.0.0.1", 80, id="a"):
            with client.register("shop", "127.0.0.1", 81, id="b"):
                gate = {"service": "shop", "healthy_min": 2}
                client.put("/flags/checkout", definition(percent=100, gates=[gate]))
                wait_until(lambda: flags.get("checkout", False), 10, lambda: "not on")
                began = time.monotonic()
            wait_until(lambda: not flags.get("checkout", False), 10, lambda: "still on")
            assert time.monotonic() - began < 1
        client.delete("/flags/checkout")


CRASHING = """
import os, sys
from coordinator_client import connect
connect(sys.argv[1:], timeout_s=60).register("shop", "127.0.0.1", 90, ttl_s=5).open()
os._exit(1)
"""


@pytest.mark.ci
def test_a_gate_spares_a_deployment_and_stops_crashes_while_a_node_is_down(cluster):
    with connect(cluster.endpoints, timeout_s=60) as client:

        def stopped():
            return json.loads(client.get("/flags/checkout").value)["rollout"].get("stopped")

        def healthy(count):
            wait_until(lambda: sum(i.healthy for i in client.instances("shop")) == count, 60, str)

        for n in range(4):
            client.put(f"/services/shop/instances/{n}", '{"address": "127.0.0.1", "port": 80}')
        gate = {"service": "shop", "healthy_percent_min": 90}
        client.put("/flags/checkout", definition(gates=[gate]))
        checks = {"port": TcpCheck(interval_s=1), "ready": TtlCheck(ttl_s=60)}
        for drain_s in 0, 0, 0.5:
            with socket.create_server(("127.0.0.1", 0)) as server:
                place = server.getsockname()
                with client.register("shop", *place, checks=checks, drain_s=drain_s) as new:
                    new.report("ready", "passing")
                    healthy(5)
        cluster.kill(1)
        for _ in range(2):
            healthy(4)
            assert not stopped()
            subprocess.run([sys.executable, "-c", CRASHING, *cluster.endpoints], timeout=90)
        healthy(4)
        assert not stopped()
        with client.register("shop", "127.0.0.1", 81, status="starting"):
            wait_until(stopped, 90, lambda: "the rollout goes on")
        assert stopped().startswith("4 of 5")
