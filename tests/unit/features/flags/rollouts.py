"""Builds rollouts, and reads the history of flags."""

import json
from typing import Any

from coordinator.state.model import SYSTEM
from tests.unit.features.flags.conftest import Stage

SOON = 0.05


def rollout(percent: float, *steps: float, **fields: Any) -> dict[str, Any]:
    later = [{"percent": step, "after_s": SOON} for step in steps]
    return {"variant": "on", "percent": percent, "steps": later} | fields


def history(stage: Stage, name: str) -> list[tuple[float, bool]]:
    """Returns the shares that a flag had, and whether a node set them."""
    found = []
    for kv, _ in stage.bus.nodes[0].state.versions_of(f"/flags/{name}".encode()):
        assert kv.stamp is not None
        share = json.loads(kv.value)["rollout"].get("percent", 0)
        found.append((share, kv.stamp.author == SYSTEM))
    return found
