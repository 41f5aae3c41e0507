"""Runs a real Prometheus with the settings from the manual. Only addresses and intervals differ."""

import json
import re
import shutil
import signal
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import urlencode

import yaml

from tests.clients import packages
from tests.eureka.api import poll, running
from tests.monitoring.rules import FOLDER, RULES
from tests.support import manual
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until

WINDOW = "15s"


def hurried(rule: dict) -> dict:
    """Returns a copy of a rule that fires at once, and looks back only for `WINDOW`, so that it soon resolves."""
    expression = re.sub(r"(\[|offset )\d+[mh]", rf"\g<1>{WINDOW}", rule["expr"])
    name = rule["alert"].replace("Coordinator", "Hurried")
    return rule | {"alert": name, "expr": expression, "for": "0s"}


class Prometheus(ExitStack):
    """Evaluates the shipped rules, and a `hurried` copy of each. `folder` has the certificates."""

    def __init__(self, folder: Path, targets: Sequence[str], interval_s: int) -> None:
        super().__init__()
        self._folder, self._targets, self._interval_s = folder, targets, interval_s
        self._address = f"127.0.0.1:{find_free_ports(1)[0]}"

    def start(self) -> None:
        program = packages.conda("prometheus=2.34.0", name="prometheus") / "prometheus"
        shutil.copy(FOLDER / "alerts.yml", self._folder)
        group = {"name": "hurried", "rules": [*map(hurried, RULES.values())]}
        (self._folder / "hurried.yml").write_text(json.dumps({"groups": [group]}))
        self._configure(self._targets)
        command = [str(program), f"--web.listen-address={self._address}"]
        self._process = self.enter_context(running(command, self._folder / "prometheus.log"))
        wait_until(lambda: (reply := poll(self._address, "/-/ready")) and reply.status == 200, 60)
        wait_until(
            lambda: (
                len(self.query("up == 1")) == len(self._targets)
                and "TargetsMissing" not in self.alerts()
            ),
            60,
            lambda: str(self._get("targets")),
            0.5,
        )

    def _configure(self, targets: Sequence[str]) -> None:
        text = manual.section("operate/monitoring.md", "Prometheus and Grafana")
        settings = yaml.safe_load("\n".join(re.findall(r"(?m)^    (.*)", text)))
        settings["global"] = dict.fromkeys(settings["global"], f"{self._interval_s}s")
        settings["rule_files"].append("hurried.yml")
        settings["scrape_configs"][0]["static_configs"][0]["targets"] = targets
        (self._folder / "prometheus.yml").write_text(json.dumps(settings))

    def scrape(self, targets: Sequence[str]) -> None:
        self._configure(targets)
        self._process.send_signal(signal.SIGHUP)

    def _get(self, path: str) -> dict:
        return poll(self._address, f"/api/v1/{path}").json["data"]

    def query(self, expression: str) -> list[dict]:
        return self._get(f"query?{urlencode({'query': expression})}")["result"]

    def alerts(self, prefix: str = "Coordinator") -> dict[str, list[dict]]:
        """Returns the pending and firing alerts, by the rest of their names. Fails if a rule can't be evaluated."""
        rules = [rule for group in self._get("rules")["groups"] for rule in group["rules"]]
        assert not [rule for rule in rules if rule["health"] == "err"]
        return {
            rule["name"].removeprefix(prefix): rule["alerts"]
            for rule in rules
            if rule["name"].startswith(prefix) and rule["alerts"]
        }
