"""A client behind a load balancer moves away from a faulty node, and stays within the limits of proxies."""

import contextlib
import time

import pytest

import coordinator_client
from tests.cluster.harness import Cluster
from tests.cluster.proxies import FILES, proxy
from tests.support.waiting import wait_until

RECOVERY_S = 5.0


def follow_first(cluster: Cluster) -> None:
    """Makes sure that the first node does not lead, so that harming it causes no election."""
    if cluster.leader() == 1:
        with coordinator_client.connect(cluster.endpoints) as client:
            client.transfer_leadership("n2")


@pytest.mark.full
@pytest.mark.parametrize("kind", FILES)
def test_calls_leave_a_node_that_hangs(cluster: Cluster, tmp_path, kind: str) -> None:
    follow_first(cluster)
    with (
        proxy(kind, cluster, tmp_path) as address,
        coordinator_client.connect(address, timeout_s=RECOVERY_S) as client,
    ):
        assert client.get("/a") is None
        cluster.pause(1)
        assert client.get("/a") is None
        client.put("/a", "1")
        assert client.get("/a").value == b"1"


@pytest.mark.full
@pytest.mark.parametrize("kind", FILES)
def test_a_cache_leaves_a_node_that_hangs(cluster: Cluster, tmp_path, kind: str) -> None:
    follow_first(cluster)
    with (
        proxy(kind, cluster, tmp_path) as address,
        coordinator_client.connect(address) as client,
        coordinator_client.connect(cluster.endpoints[1:]) as other,
        client.cache("/c/") as cache,
    ):
        cluster.pause(1)
        paused_s = time.monotonic()
        other.put("/c/a", "1")
        wait_until(lambda: cache.get("/c/a") is not None)
        assert time.monotonic() - paused_s < RECOVERY_S and not cache.stale


@pytest.mark.full
@pytest.mark.parametrize("kind", ["nginx", "haproxy-tcp"])
def test_a_subscription_leaves_a_node_that_hangs(cluster: Cluster, tmp_path, kind: str) -> None:
    follow_first(cluster)
    with (
        proxy(kind, cluster, tmp_path) as address,
        coordinator_client.connect(address) as client,
        coordinator_client.connect(cluster.endpoints[1:]) as other,
        client.subscribe("news") as messages,
    ):
        cluster.pause(1)
        with pytest.raises(coordinator_client.DeadlineExceeded):
            messages.next(RECOVERY_S)
        assert messages.interruptions == 1
        other.publish("news", "hello")
        assert messages.next(10).text == "hello"


@pytest.mark.full
@pytest.mark.parametrize("kind", ["nginx", "haproxy-http"])
def test_the_default_limits_of_a_proxy(shared_cluster: Cluster, tmp_path, kind: str) -> None:
    with (
        proxy(kind, shared_cluster, tmp_path) as address,
        # Without numbered writes, a write that a proxy interrupts is not repeated.
        coordinator_client.connect(address, numbered_writes=False) as client,
        contextlib.ExitStack() as stack,
    ):
        for _ in range(40):
            client.put("/large", bytes(200_000))
        subscriptions = [stack.enter_context(client.subscribe("many")) for _ in range(150)]
        client.publish("many", "hello")
        assert {each.next(10).text for each in subscriptions} == {"hello"}


@pytest.mark.ci
def test_a_cache_is_stale_while_its_node_has_no_majority(cluster: Cluster) -> None:
    with coordinator_client.connect(cluster.endpoints[0]) as client:
        client.put("/c/a", "1")
        with client.cache("/c/") as cache:
            cluster.kill(2)
            cluster.kill(3)
            wait_until(lambda: cache.stale, 30)
            assert cache.get("/c/a").value == b"1"
            cluster.restart(2)
            wait_until(lambda: not cache.stale, 30)
