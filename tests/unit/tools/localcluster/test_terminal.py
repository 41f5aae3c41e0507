"""The commands that `coordinator cluster` suggests."""

import sys
from pathlib import Path

import pytest

from coordinator.tools.localcluster.terminal import command

COORDCTL = ("coordctl", "coordinator_client.cli")


@pytest.fixture
def installed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A command in the active virtual environment."""
    path = tmp_path / "env" / "bin" / "coordctl"
    path.parent.mkdir(parents=True)
    path.touch(0o755)
    monkeypatch.setattr(sys, "executable", str(path.parent / "python"))
    monkeypatch.setattr(sys, "prefix", str(tmp_path / "env"))
    monkeypatch.setenv("PATH", str(path.parent))
    monkeypatch.chdir(tmp_path)
    return path


def test_a_command_of_a_virtual_environment_is_named_with_its_path(installed: Path) -> None:
    assert command(*COORDCTL) == "env/bin/coordctl"


def test_a_command_that_is_linked_from_the_path_is_named_alone(
    installed: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    links = tmp_path / "bin"
    links.mkdir()
    (links / "coordctl").symlink_to(installed)
    monkeypatch.setenv("PATH", f"{links}:{installed.parent}")
    assert command(*COORDCTL) == "coordctl"


def test_without_the_command_its_module_is_named(installed: Path) -> None:
    installed.unlink()
    assert command(*COORDCTL) == "env/bin/python -m coordinator_client.cli"
