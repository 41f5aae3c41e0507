"""Provides the real programs and libraries that the guides name."""

import os
import shlex
import shutil
from pathlib import Path

import pytest

from tests.clients.packages import python_with

USER = "nobody"
WAIT_S = 60


def provide(program: str, folder: Path, first: str = "") -> None:
    """Puts a script into the folder that runs the shell command `first`, and then the program without root's rights."""
    postgres = sorted(Path("/usr/lib/postgresql").glob("*/bin"), reverse=True)
    path = os.pathsep.join([*map(str, postgres), os.defpath, *os.get_exec_path()])
    if shutil.which(program, path=path) is None:
        pytest.skip(f"{program} is not installed")
    as_user = f"setpriv --reuid {USER} --regid $(id -g {USER}) --clear-groups"
    command = f"{as_user} {program}" if os.getuid() == 0 else program
    script = folder / program
    script.write_text(f'#!/bin/sh\nPATH={shlex.quote(path)}\n{first}\nexec {command} "$@"\n')
    script.chmod(0o755)


def library(package: str) -> Path:
    """Installs a pinned package of PyPI, and returns the folder from which it can be imported."""
    [folder] = Path(python_with(package)).parents[1].glob("lib/*/site-packages")
    return folder
