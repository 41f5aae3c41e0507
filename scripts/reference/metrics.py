"""Describes the metrics that a node serves, and the alerts in examples/monitoring."""

from collections.abc import Iterator

import yaml
from prometheus_client.parser import text_string_to_metric_families

from scripts.environment import ROOT
from scripts.reference.markdown import inline, table

SECTIONS = {"Coordinator's metrics": ("coordinator_",), "etcd's metrics": ("etcd_", "grpc_")}
"""The name prefixes of each section's metrics.

The standard process metrics are left out, because they depend on the operating system.
"""


def describe(figures: str) -> Iterator[str]:
    """Yields the paragraphs; `figures` is the reply to /metrics."""
    rows = sorted(
        (family.name + "_total" * (family.type == "counter"), family.type, family.documentation)
        for family in text_string_to_metric_families(figures)
    )
    for title, prefixes in SECTIONS.items():
        yield f"## {title}"
        yield table(
            ("metric", "type", "meaning"),
            (
                (f"`{name}`", kind, inline(text))
                for name, kind, text in rows
                if name.startswith(prefixes)
            ),
        )
    groups = yaml.safe_load((ROOT / "examples/monitoring/alerts.yml").read_bytes())["groups"]
    yield "## Alerts"
    yield table(
        ("alert", "severity", "condition", "for"),
        (
            (
                f"`{rule['alert']}`",
                rule["labels"]["severity"],
                inline(f"`{rule['expr']}`"),
                rule.get("for", ""),
            )
            for group in groups
            for rule in group["rules"]
        ),
    )
