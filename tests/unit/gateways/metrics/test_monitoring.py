"""The dashboard and the alerts only use metrics that a node has, and each alert fires in Prometheus's own tool."""

import asyncio
import re
import subprocess
from pathlib import Path

import httpx
import pytest
import yaml
from prometheus_client.parser import text_string_to_metric_families

from coordinator.server.bootstrap import find_initial_cluster
from coordinator.server.server import Server
from coordinator.settings.core import Settings
from tests.clients import packages
from tests.monitoring.rules import FOLDER, PANELS, RULES
from tests.support.ports import find_free_ports

NAME = re.compile(r"\b(?:coordinator|etcd|grpc_server|process)_[a-z0-9_]+")
CASES = FOLDER / "alerts_test.yml"


async def read_metrics(folder: Path) -> dict[str, str]:
    """Returns the names of a node's samples, each with the description of its metric."""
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
        names[shown] = family.documentation
        if family.type == "histogram":
            names |= {
                f"{shown}_{part}": family.documentation for part in ("bucket", "count", "sum")
            }
    return names


@pytest.fixture(scope="module")
def metrics(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    return asyncio.run(read_metrics(tmp_path_factory.mktemp("metrics")))


@pytest.mark.ci
def test_every_query_uses_metrics_that_exist(metrics: dict[str, str]) -> None:
    queries = [*PANELS, *((name, rule["expr"]) for name, rule in RULES.items())]
    assert len(queries) > 50
    for title, query in queries:
        used = NAME.findall(query)
        assert used or "up{" in query, title
        assert not set(used) - metrics.keys(), title


def test_every_alert_has_a_case_with_real_metrics(metrics: dict[str, str]) -> None:
    fired, silent = set(), set()
    for case in yaml.safe_load(CASES.read_text())["tests"]:
        for each in case["alert_rule_test"]:
            (fired if each.get("exp_alerts") else silent).add(each["alertname"])
        for each in case["input_series"]:
            name, _, labels = each["series"].partition("{")
            assert name in metrics or name == "up", each
            # A new node has no samples of many metrics, but their descriptions name the labels.
            for label in set(re.findall(r"(\w+)=", labels)) - {"job", "instance", "le"}:
                assert f"`{label}`" in metrics[name] or "same labels" in metrics[name], each
    assert fired == silent == {rule["alert"] for rule in RULES.values()}, (
        f"add a case to {CASES.name}"
    )


@pytest.mark.ci
@pytest.mark.timeout(900)
def test_promtool_fires_the_alerts() -> None:
    promtool = packages.promtool()
    for command in (("check", "rules", FOLDER / "alerts.yml"), ("test", "rules", CASES)):
        done = subprocess.run([promtool, *command], capture_output=True, text=True)
        assert done.returncode == 0, done.stdout + done.stderr
