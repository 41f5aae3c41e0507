"""The shipped alert rules and panels."""

import json

import yaml

from scripts.environment import ROOT

FOLDER = ROOT / "examples" / "monitoring"
RULES = {
    rule["alert"].removeprefix("Coordinator"): rule
    for group in yaml.safe_load((FOLDER / "alerts.yml").read_text())["groups"]
    for rule in group["rules"]
}
PANELS = [
    (panel["title"], target["expr"])
    for panel in json.loads((FOLDER / "dashboard.json").read_text())["panels"]
    for target in panel.get("targets", ())
]
