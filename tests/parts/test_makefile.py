"""What the Makefile would install."""

import os
import shutil
import subprocess

import pytest

from tests.parts.commands import ROOT


@pytest.fixture
def clone(tmp_path):
    """A clone whose installer only prints its pins and arguments."""
    folder = tmp_path / "a clone"
    programs = (".venv/bin/pip", ".venv/bin/coordinator", "scripts/pip-install")
    for name in (*programs, "pyproject.toml", "client/pyproject.toml", "tests/pins/newest.txt"):
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text('#!/bin/sh\necho "$PIP_CONSTRAINT" "$@"\n')
        (folder / name).chmod(0o755)
    shutil.copy(ROOT / "Makefile", folder)
    return folder


def make(folder, *arguments):
    command = ["make", *arguments]
    done = subprocess.run(
        command, cwd=folder, env={"PATH": os.environ["PATH"]}, capture_output=True, text=True
    )
    return done.stdout + done.stderr


def test_only_developers_get_the_tools_and_the_pins(clone):
    assert make(clone, "run") == " .venv --no-compile -e .[examples]\n cluster start\n"
    assert make(clone, "install") == "tests/pins/newest.txt .venv -e ./client[cli] -e .[dev]\n"
    assert make(clone, "run") == " cluster start\n"


@pytest.mark.parametrize("relocate", [shutil.move, shutil.copytree])
def test_a_clone_in_another_folder_says_what_to_do(clone, relocate):
    make(clone, "run")
    printed = make(relocate(clone, clone.with_name("other")), "run")
    assert "rm -rf .venv" in printed and "cluster start" not in printed


def test_an_older_python_is_refused_with_the_cure(clone):
    shutil.rmtree(clone / ".venv")
    (python := clone / "python").write_text(
        '#!/bin/sh\n[ "$1" = --version ] && echo Python 3.14.8\n'
    )
    python.chmod(0o755)
    printed = make(clone, "PYTHON=./python", "run")
    assert "Python 3.14.8 is too old: Coordinator needs Python 3.15" in printed
    assert "PYTHON=python3.15" in printed and not (clone / ".venv").exists()


def test_an_environment_of_an_older_python_is_refused_with_the_cure(clone):
    (clone / ".venv/lib/python3.11").mkdir(parents=True)
    printed = make(clone, "run")
    assert "needs Python 3.15" in printed and "rm -rf .venv " in printed
    assert "cluster start" not in printed
