"""Eureka's API on real nodes: deltas across nodes and restarts, probes, and reads without a majority."""

import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from tests.cluster.conftest import run_cluster
from tests.cluster.harness import Cluster
from tests.eureka.api import JSON, Copy, ask, instances_in, poll, registration
from tests.support.waiting import wait_until

pytestmark = pytest.mark.full


def test_all_nodes_give_the_same_replies(cluster: Cluster) -> None:
    cluster.wait_accounts()
    one, two, three = addresses = [node.gateways["eureka"] for node in cluster.nodes]
    for id in "abc":
        assert ask(one, "POST", "/eureka/apps/WEB", registration("WEB", id)).status == 204
    copy = Copy(ask(one, "GET", "/eureka/apps", headers=JSON).json)
    cluster.kill(3)
    cluster.wait_ready()
    assert ask(two, "PUT", "/eureka/apps/WEB/a").status == 200
    assert ask(two, "DELETE", "/eureka/apps/WEB/b").status == 200
    assert ask(one, "POST", "/eureka/apps/WEB", registration("WEB", "d")).status == 204
    assert ask(two, "PUT", "/eureka/apps/WEB/c/status?value=OUT_OF_SERVICE").status == 200
    cluster.restart(3)
    cluster.wait_digests_equal()
    for path in ("/eureka/apps", "/eureka/apps/delta"):
        wait_until(lambda path=path: poll(three, path))
        assert len({ask(address, "GET", path).body for address in addresses}) == 1
    copy.apply(ask(three, "GET", "/eureka/apps/delta", headers=JSON).json)
    assert {id for _, id in copy.instances} == {"a", "c", "d"}

    cluster.kill(1)
    cluster.kill(2)
    assert instances_in(ask(three, "GET", "/eureka/apps", headers=JSON).json) == copy.instances
    assert ask(three, "PUT", "/eureka/apps/WEB/a").status in (503, 504), "clients try another node"


@pytest.fixture
def probing(tmp_path: Path, request, monkeypatch) -> Iterator[Cluster]:
    monkeypatch.setenv("COORDINATOR_EUREKA_PROBES", "true")
    yield from run_cluster(tmp_path / "cluster", request)


def test_a_crashed_instance_is_down_long_before_its_lease_ends(probing: Cluster) -> None:
    probed = threading.Semaphore(0)

    class NoHealthEndpoint(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_error(404)
            probed.release()

    def status() -> str:
        return poll(address, "/eureka/apps/WEB/a").json["instance"]["status"]

    address = probing.endpoints[0]
    with HTTPServer(("127.0.0.1", 0), NoHealthEndpoint) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}/health"
        body = registration("WEB", "a", healthCheckUrl=url, leaseInfo={"durationInSecs": 3_600})
        assert ask(address, "POST", "/eureka/apps/WEB", body).status == 204
        for _ in range(3):
            assert probed.acquire(timeout=60)
            assert status() == "UP"
        server.shutdown()
    wait_until(lambda: status() == "DOWN", 60)
    assert ask(address, "PUT", "/eureka/apps/WEB/a").status == 200
