"""Examines the installations of Coordinator on a machine, and the command by which a systemd unit runs one.

Unless they say otherwise, the functions raise ConfigError.
"""

import json
import os
import pwd
import re
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from coordinator.errors import ConfigError

HIDDEN_FROM_SERVICE = ("/home", "/root", "/run/user", "/tmp", "/var/tmp")
"""The folders that the unit's ProtectHome and PrivateTmp hide from the service."""

_NOBODY = 65534
_START = re.compile(r"^ExecStart=(.+?) serve\b", re.MULTILINE)
_PYTHON = re.compile(r'"([^"\\%]+)" -P -m coordinator')
_QUESTION = """
import json, sys
from coordinator import __path__, __version__
print(__version__, flush=True)
from coordinator import cli
from coordinator.state.model import VERSION
try:
    cli.load({}, file=sys.argv[1], sections=cli.SECTIONS)
    refusal = ""
except cli.ConfigError as error:
    refusal = str(error)
print(json.dumps([VERSION, __path__[0], refusal]))
"""
"""A script that describes an installation. The version comes first, as the rest may fail in an old release."""
_OLDEST = (0, 8)
"""The first two numbers of the oldest release that can run in a cluster with this one."""


@dataclass(frozen=True)
class Release:
    """The version of an installed release, and the newest data format that it knows."""

    version: str
    format_max: int


def run(*command: str | Path, **options: Any) -> subprocess.CompletedProcess[str]:
    """Runs a command without input, and collects its output as text. Raises OSError."""
    return subprocess.run(
        command,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        errors="replace",
        **options,
    )


def examine(python: Path, settings: Path) -> Release:
    """Returns the release installed for the interpreter `python`, and checks that it accepts the settings file."""
    try:
        variables = {k: v for k, v in os.environ.items() if not k.startswith("COORDINATOR_")}
        done = run(python, "-P", "-c", _QUESTION, settings, env=variables)
    except OSError as error:
        raise ConfigError(
            f"can't run {python}: {error.strerror}; name a virtual environment with Coordinator"
        ) from None
    version, _, answer = done.stdout.partition("\n")
    if (numbers := re.match(r"(\d+)\.(\d+)", version)) and tuple(
        map(int, numbers.groups())
    ) < _OLDEST:
        raise ConfigError(
            f"{python} has version {version}, which can't run in a cluster with this version: "
            f"name an environment with {_OLDEST[0]}.{_OLDEST[1]}.0 or later"
        )
    if done.returncode:
        reason = done.stderr.strip().rpartition("\n")[2]
        raise ConfigError(f"{python} can't run Coordinator: {reason}")
    format_max, package, refusal = json.loads(answer)
    check_visible(package)
    if refusal:
        raise ConfigError(f"version {version} refuses the settings: {refusal}; change them first")
    return Release(version, format_max)


def check_visible(*paths: str) -> None:
    """Raises ConfigError if the unit's sandbox hides any of these paths from the service."""
    for path in paths:
        if any(Path(path).is_relative_to(hidden) for hidden in HIDDEN_FROM_SERVICE):
            raise ConfigError(
                f"the service may not read {path}: install Coordinator and its Python for all users, as below /opt"
            )


def check_readable(python: Path, user: str) -> None:
    """Raises ConfigError if the service, which runs as `user`, could not load Coordinator with this interpreter.

    Root can run an installation that was made with a strict umask, so only a trial as that user shows the fault.
    """
    try:
        account = pwd.getpwnam(user)
        uid, gid, groups = account.pw_uid, account.pw_gid, os.getgrouplist(user, account.pw_gid)
    except KeyError:
        # The first installation creates the user only after all checks have passed.
        uid, gid, groups = _NOBODY, _NOBODY, []
    try:
        trial = "import sys, coordinator.cli; print(sys.base_prefix)"
        done = run(python, "-P", "-c", trial, user=uid, group=gid, extra_groups=groups, cwd="/")
    except PermissionError:
        done = None
    if done is None or done.returncode:
        raise ConfigError(
            f"the service's user can't run Coordinator with {python}: install Coordinator and its Python for all "
            "users, as below /opt and with `umask 022`"
        )
    # An environment made with `venv --copies` has no link to the Python whose library it uses.
    check_visible(done.stdout.strip())


def program_of(python: str) -> str:
    """Returns the command for a unit's ExecStart that runs Coordinator with the interpreter `python`."""
    check_visible(python, os.path.realpath(python))
    quoted = python.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%")
    return f'"{quoted}" -P -m coordinator'


def program_in(unit: str) -> str:
    """Returns the part of a unit's ExecStart before `serve`, or an empty string if there is no such line."""
    return found[1] if (found := _START.search(unit)) else ""


def python_in(unit: str) -> Path | None:
    """Returns the interpreter in a unit's ExecStart, if it exists and `program_of` wrote that line; otherwise None."""
    found = _PYTHON.fullmatch(program_in(unit))
    return Path(found[1]) if found and os.path.exists(found[1]) else None


def with_program(unit: str, program: str) -> str:
    """Returns the text of a unit with `program` as the command in its ExecStart."""
    return _START.sub(lambda _: f"ExecStart={program} serve", unit)
