"""Writes the reference pages. With --check, it changes nothing, and fails if a page is outdated."""

import argparse
import sys

from scripts.environment import ROOT
from scripts.reference import (
    MARK,
    agent_settings,
    commands,
    doctor,
    http_api,
    metrics,
    python_api,
    settings,
)
from scripts.reference.running_node import fetch

FOLDER = ROOT / "docs/reference"


def generate() -> dict[str, list[str]]:
    """Returns the generated paragraphs of each page, by its path from `FOLDER`."""
    description, figures = fetch("/api/v1/openapi.json", "/metrics")
    return {
        "agent-settings.md": [*agent_settings.describe()],
        "coordctl.md": [*commands.describe_coordctl()],
        "coordinator.md": [*commands.describe_coordinator()],
        "counterparts.md": [*commands.describe_counterparts()],
        "http-api.md": [*http_api.describe(description)],
        "metrics.md": [*metrics.describe(figures)],
        **python_api.describe(),
        "settings.md": [*settings.describe()],
        "../operate/monitoring.md": [*doctor.describe()],
    }


def main() -> None:
    """Runs the program."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true")
    check = parser.parse_args().check
    outdated = []
    for name, paragraphs in generate().items():
        page = (FOLDER / name).resolve()
        old = page.read_text(encoding="utf-8")
        introduction = old[: old.index(MARK)]
        new = introduction + MARK + "".join(f"\n{text}\n" for text in paragraphs if text)
        if new != old and check:
            outdated.append(str(page.relative_to(ROOT)))
        elif new != old:
            page.write_text(new, encoding="utf-8")
    if outdated:
        sys.exit(f"These pages differ from the code; run `make gen`: {', '.join(outdated)}")


if __name__ == "__main__":
    main()
