"""Prometheus finds the instances of the catalog through `eureka_sd_configs` and `http_sd_configs`."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from coordinator_client import connect
from tests.clients import packages
from tests.cluster.harness import Cluster
from tests.eureka.api import START_S, ask, poll, registration, running
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]


def job(name: str, url: dict[str, str], service_label: str, team_label: str) -> dict[str, object]:
    copied = {"service": service_label, "team": team_label}
    return {
        "job_name": name,
        f"{name}_sd_configs": [{**url, "refresh_interval": "1s"}],
        "relabel_configs": [{"source_labels": [v], "target_label": k} for k, v in copied.items()],
    }


def test_targets_follow_the_catalog(cluster: Cluster, tmp_path: Path) -> None:
    program = packages.conda("prometheus=2.34.0", name="prometheus") / "prometheus"
    address = cluster.endpoints[0]
    jobs = [
        job(
            "eureka",
            {"server": f"http://{address}/eureka"},
            "__meta_eureka_app_name",
            "__meta_eureka_app_instance_metadata_team",
        ),
        job(
            "http",
            {"url": f"http://{address}/api/v1/prometheus/targets"},
            "__meta_coordinator_service",
            "__meta_coordinator_metadata_team",
        ),
    ]
    config = {"global": {"scrape_interval": "2s"}, "scrape_configs": jobs}
    (tmp_path / "prometheus.yml").write_text(json.dumps(config))
    web = f"127.0.0.1:{find_free_ports(1)[0]}"
    # The instances are nodes, which have metrics.
    first, second = (int(node.http.rpartition(":")[2]) for node in cluster.nodes[:2])
    seen: set[tuple[str, ...]] = set()

    def scrapes(*instances: tuple[str, str, str]) -> bool:
        reply = poll(web, "/api/v1/targets")
        seen.clear()
        for target in reply.json["data"]["activeTargets"] if reply else ():
            job, service, team = map(target["labels"].get, ("job", "service", "team"))
            at = target["discoveredLabels"]["__address__"]
            seen.add((job, target["health"], service.lower(), at, team))
        return seen == {(job, "up", *each) for job in ("eureka", "http") for each in instances}

    orders, stock = ("orders", f"127.0.0.1:{first}", "a"), ("stock", f"127.0.0.1:{second}", "b")
    port = {"$": first, "@enabled": "true"}
    lease = {"durationInSecs": 900}
    body = registration(
        "ORDERS", "o:1", hostName="127.0.0.1", port=port, metadata={"team": "a"}, leaseInfo=lease
    )
    assert ask(address, "POST", "/eureka/apps/ORDERS", body).status == 204
    with (
        running([str(program), f"--web.listen-address={web}"], tmp_path / "log"),
        connect(cluster.endpoints) as client,
    ):
        with client.register("stock", "127.0.0.1", second, metadata={"team": "b"}, ttl=60):
            wait_until(lambda: scrapes(orders, stock), START_S, lambda: str(seen), 0.5)
        wait_until(lambda: scrapes(orders), START_S, lambda: str(seen), 0.5)
