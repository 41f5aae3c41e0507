"""Rollouts of feature flags on real nodes, some of which are killed."""

from __future__ import annotations

import contextlib
import json
import random
import time
from typing import Any
from urllib.request import Request, urlopen

import pytest

from coordinator_client import Flags, connect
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
