"""The dashboard and the alerts only use metrics that a node has."""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest
from prometheus_client.parser import text_string_to_metric_families

from coordinator.server.bootstrap import find_initial_cluster
from coordinator.server.server import Server
from coordinator.settings.core import Settings
from tests.ports import find_free_ports

ROOT = Path(__file__).resolve().parents[4]
MONITORING = ROOT / "examples" / "monitoring"
NAME = re.compile(r"\b(?:coordinator|etcd|grpc_server|process)_[a-z0-9_]+")


async def read_metrics(folder: Path) -> dict[str, str]:
    """Returns the names of a node's samples, each with that of its metric as users know it."""
    client, peer = find_free_ports(2)
    config = Settings(
        data_dir=str(folder),
        client_address=f"127.0.0.1:{client}",
        peer_address=f"127.0.0.1:{peer}",
    )
    server = Server(config, await find_initial_cluster(config))
    await server.start()
    try:
        async with httpx.AsyncClient(trust_env=False) as http:
            answer = await http.get(f"http://127.0.0.1:{client}/metrics")
    finally:
        await server.stop()
    names = {}
    for family in text_string_to_metric_families(answer.text):
        shown = family.name + ("_total" if family.type == "counter" else "")
        names[shown] = shown
        if family.type == "histogram":
            names |= {f"{shown}_{part}": shown for part in ("bucket", "count", "sum")}
    return names


@pytest.fixture(scope="module")
def metrics(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    return asyncio.run(read_metrics(tmp_path_factory.mktemp("metrics")))


def expressions() -> Iterator[tuple[str, str]]:
    """Yields the queries of the dashboard and of the alerts, with their names."""
    dashboard = json.loads((MONITORING / "dashboard.json").read_text())
    for panel in dashboard["panels"]:
        for target in panel.get("targets", ()):
            yield panel["title"], target["expr"]
    alerts = (MONITORING / "alerts.yml").read_text()
    for alert in alerts.split("- alert: ")[1:]:
        yield alert.split()[0], alert.partition("expr:")[2].partition("labels:")[0]


def test_every_query_uses_metrics_that_exist(metrics: dict[str, str]) -> None:
    queries = list(expressions())
    assert len(queries) > 50
    for title, query in queries:
        used = NAME.findall(query)
        assert used or "up{" in query, title
        assert not set(used) - metrics.keys(), title
