"""Examines the installations of Coordinator on a machine, and the command by which a systemd unit runs one.

All functions raise ConfigError.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
from dataclasses import dataclass
from pathlib import Path

from coordinator.errors import ConfigError

HIDDEN_FROM_SERVICE = ("/home", "/root", "/run/user", "/tmp", "/var/tmp")
"""By ProtectHome and PrivateTmp in the unit."""

_START = re.compile(r"^ExecStart=(.+?) serve\b", re.MULTILINE)
_PYTHON = re.compile(r'"([^"\\%]+)" -P -m coordinator')
_QUESTION = """
import json, os, sys
from coordinator import __path__, __version__, cli
from coordinator.state import model
try:
    cli.load({}, file=sys.argv[1], **({"sections": cli.SECTIONS} if hasattr(cli, "SECTIONS") else {}))
    refusal = ""
except cli.ConfigError as error:
    refusal = str(error)
modules = "server/readiness", "certificates/revoked_by_cluster", "signals"
has = [os.path.exists(f"{__path__[0]}/{name}.py") for name in modules]
print(json.dumps([__version__, getattr(model, "VERSION", 1), *has, __path__[0], refusal]))
"""
"""Uses only what every release has. They can't be told apart by their numbers: two are called 0.1.0."""


@dataclass(frozen=True)
class Release:
    """What an installation says of itself."""

    version: str
    format_max: int
    notifies: bool
    """Whether it tells systemd when it is ready."""
    revokes: bool
    """Whether it refuses the certificates of `coordctl cert revoke`."""
    reloads: bool
    """Whether SIGHUP reloads its certificates, instead of killing it."""


def examine(python: Path, settings: Path) -> Release:
    """Asks the installation of a Python, which must accept a file of settings."""
    try:
        done = subprocess.run(
            [python, "-P", "-c", _QUESTION, settings],
            env={k: v for k, v in os.environ.items() if not k.startswith("COORDINATOR_")},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
        )
    except OSError as error:
        raise ConfigError(
            f"can't run {python}: {error.strerror}; name a virtual environment with Coordinator"
        ) from None
    if done.returncode:
        reason = done.stderr.strip().rpartition("\n")[2]
        raise ConfigError(f"{python} can't run Coordinator: {reason}")
    version, format_max, notifies, revokes, reloads, package, refusal = json.loads(done.stdout)
    check_visible(package)
    if refusal:
        raise ConfigError(f"version {version} refuses the settings: {refusal}; change them first")
    return Release(version, format_max, notifies, revokes, reloads)


def check_visible(*paths: str) -> None:
    """Refuses what the sandbox hides."""
    for path in paths:
        if any(Path(path).is_relative_to(hidden) for hidden in HIDDEN_FROM_SERVICE):
            raise ConfigError(
                f"the service may not read {path}: install Coordinator and its Python for all users, as below /opt"
            )


def program_of(python: str) -> str:
    """Returns the command in a unit that runs the installation of a Python."""
    check_visible(python, os.path.realpath(python))
    quoted = python.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%")
    return f'"{quoted}" -P -m coordinator'


def program_in(unit: str) -> str:
    """Returns the command with which a unit serves; empty: it has none."""
    return found[1] if (found := _START.search(unit)) else ""


def python_in(unit: str) -> Path | None:
    """Returns the Python that a unit runs, if that exists and `program_of` has put it there."""
    found = _PYTHON.fullmatch(program_in(unit))
    return Path(found[1]) if found and os.path.exists(found[1]) else None


def with_program(unit: str, program: str) -> str:
    """Returns a unit that serves with another command."""
    return _START.sub(lambda _: f"ExecStart={program} serve", unit)
