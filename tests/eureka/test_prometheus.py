"""Prometheus finds the instances of the catalog through Consul's, Eureka's and the HTTP API, as the manual sets it."""

import itertools
import json
import re
import ssl
from contextlib import closing
from http.client import HTTPSConnection
from pathlib import Path

import pytest
import yaml

from tests.clients import packages, recipes
from tests.cluster.from_init import FromInit, from_init
from tests.eureka.api import START_S, poll, registration, running
from tests.support import manual
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]

RECIPES = {
    "consul": ("clients/consul.md", "Traefik, Prometheus and consul-template"),
    "eureka": ("clients/eureka.md", "Connect a client"),
    "http": ("operate/monitoring.md", "Prometheus service discovery"),
}
LABELS = {
    "consul": ("__meta_consul_service", "__meta_consul_service_metadata_team"),
    "eureka": ("__meta_eureka_app_name", "__meta_eureka_app_instance_metadata_team"),
    "http": ("__meta_coordinator_service", "__meta_coordinator_metadata_team"),
}


def job(name: str, address: str) -> dict[str, object]:
    text = re.search(rf"{name}_sd_configs: \[(.+?)\]", manual.section(*RECIPES[name]))[1]
    entry = yaml.safe_load(re.sub(r"10\.0\.0\.9:\d+", address, text).replace("http:", "https:"))
    tls, scheme = map(yaml.safe_load, manual.spans(recipes.login("Prometheus")))
    entry |= tls | (scheme if name == "consul" else {})
    copied = zip(("service", "team"), LABELS[name], strict=True)
    return {
        "job_name": name,
        f"{name}_sd_configs": [entry],
        "relabel_configs": [{"source_labels": [v], "target_label": k} for k, v in copied],
    }


def register_orders(cluster: FromInit, port: int) -> None:
    """Registers an instance through Eureka's API."""
    fields = {"port": {"$": port, "@enabled": "true"}, "leaseInfo": {"durationInSecs": 900}}
    body = registration("ORDERS", "o:1", hostName="127.0.0.1", metadata={"team": "a"}, **fields)
    authority, *own = cluster.environment().values()
    context = ssl.create_default_context(cafile=authority)
    context.load_cert_chain(*own)
    with closing(HTTPSConnection(cluster.endpoints[0], context=context)) as connection:
        headers = {"Content-Type": "application/json"}
        connection.request("POST", "/eureka/apps/ORDERS", json.dumps(body), headers)
        assert connection.getresponse().status == 204


def test_targets_follow_the_catalog(tmp_path: Path) -> None:
    program = packages.conda("prometheus=2.34.0", name="prometheus") / "prometheus"
    # The instances are Prometheus itself, which has metrics.
    (port,) = find_free_ports(1)
    web, teams = f"127.0.0.1:{port}", map(str, itertools.count())
    seen: set[tuple[str, ...]] = set()

    def scrapes(**services: str) -> bool:
        reply = poll(web, "/api/v1/targets")
        seen.clear()
        for target in reply.json["data"]["activeTargets"] if reply else ():
            job, service, team = map(target["labels"].get, ("job", "service", "team"))
            at = target["discoveredLabels"]["__address__"]
            seen.add((job, target["health"], at, service.lower(), team))
        return seen == {(job, "up", web, *each) for job in RECIPES for each in services.items()}

    def progress() -> None:
        team = next(teams)
        with root.register("stock", "127.0.0.1", port, metadata={"team": team}, ttl_s=60):
            wait_until(lambda: scrapes(orders="a", stock=team), START_S, lambda: str(seen), 0.5)

    with (
        from_init(tmp_path) as cluster,
        cluster.connect() as root,
        cluster.balancer() as address,
        recipes.one_address(cluster, "consul") as consul,
        root.register("hidden", "127.0.0.1", port, ttl_s=60),
    ):
        (grant,) = manual.spans(manual.section(*RECIPES["http"]), "--")
        folder = cluster.add_user("prometheus", f"{grant} orders", f"{grant} stock")
        jobs = [job(name, consul if name == "consul" else address) for name in RECIPES]
        config = {"global": {"scrape_interval": "2s"}, "scrape_configs": jobs}
        (folder / "prometheus.yml").write_text(json.dumps(config))
        register_orders(cluster, port)
        with running([str(program), f"--web.listen-address={web}"], folder / "log"):
            recipes.lose_each_node(cluster, recipes.BALANCED_OUTAGE_S, progress)
            wait_until(lambda: scrapes(orders="a"), START_S, lambda: str(seen), 0.5)
