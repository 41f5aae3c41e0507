"""The data folder, the backup and the export of every release open, and give the answers that this release gave."""

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

from scripts.environment import ROOT
from tests.old_data.node import HERE, running, unpack
from tests.old_data.questions import ONLY_OF_FOLDER, answers, imported
from tests.support.ports import NOWHERE

RECORDINGS = sorted(path.parent for path in HERE.glob("*/expected.json"))
each_release = pytest.mark.parametrize("recording", RECORDINGS, ids=lambda path: path.name)


def differences(was, now, place=""):
    """Yields what is gone or changed. An object may have new fields."""
    if isinstance(was, dict) and isinstance(now, dict):
        for name in was:
            yield from differences(was[name], now.get(name, "missing"), f"{place}/{name}")
    elif isinstance(was, list) and isinstance(now, list) and len(was) == len(now):
        for number, pair in enumerate(zip(was, now, strict=True)):
            yield from differences(*pair, f"{place}/{number}")
    elif was != now:
        yield f"{place} was {was!r}, and is {now!r}"


def check_folder(recording: Path, scratch: Path) -> None:
    expected = json.loads((recording / "expected.json").read_bytes())
    wanted = expected["answers"]
    with running(unpack(recording, scratch), expected["time_s"], expected["login"]) as node:
        found = answers(node, wanted)
        assert not list(differences(wanted, found))
        assert found["keys"] == wanted["keys"]
        if "imported" in expected:
            assert imported(node, recording / "export.jsonl") == expected["imported"]


def check_backup(recording: Path, scratch: Path) -> None:
    expected = json.loads((recording / "expected.json").read_bytes())
    wanted = {
        name: each for name, each in expected["answers"].items() if name not in ONLY_OF_FOLDER
    }
    # The backups of the first two releases were not taken from exactly the recorded folder.
    wanted |= expected.get("answers_of_backup", {})
    restore = (sys.executable, "-m", "coordinator", "restore", recording / "backup.snapshot")
    place = ("--data-dir", scratch / "n1", "--name", "n1", "--peer-address", NOWHERE)
    subprocess.run([*restore, *place], check=True)
    with running(scratch / "n1", expected["time_s"], expected["login"]) as node:
        found = answers(node, wanted)
        assert not list(differences(wanted, found))
        assert found["keys"] == wanted["keys"]


@pytest.mark.ci
@each_release
def test_a_data_folder_opens_and_its_export_is_imported(recording, tmp_path):
    check_folder(recording, tmp_path)


@pytest.mark.ci
@each_release
def test_a_backup_is_restored(recording, tmp_path):
    check_backup(recording, tmp_path)


@pytest.mark.ci
@pytest.mark.timeout(400)
def test_this_version_can_be_recorded(tmp_path):
    recording = tmp_path / "recording"
    subprocess.run([sys.executable, "-m", "tests.old_data.record", recording], cwd=ROOT, check=True)
    check_folder(recording, tmp_path / "folder")
    check_backup(recording, tmp_path / "backup")


def test_each_release_of_the_changelog_has_a_recording():
    released = re.findall(r"^## (\d+\.\d+\.\d+)", (ROOT / "CHANGELOG.md").read_text(), re.M)
    assert released and set(released) <= {path.name for path in RECORDINGS}
