"""Data in the format of a later release is not reported as damaged, and no recovery proceeds without it."""

import json
import zlib
from pathlib import Path

import pytest

from coordinator.consensus import snapshots
from coordinator.consensus.disk import LocalDisk
from coordinator.consensus.segments import FORMAT_VERSIONS, segment_header
from coordinator.errors import FatalError
from coordinator.state.model import VERSION
from coordinator.state.snapshot import MAGIC
from coordinator.tools.recovery.inspection import compare, inspect
from coordinator.tools.recovery.render import report_lines
from coordinator.tools.recovery.salvage import salvage
from tests.unit.tools.recovery.stage import write_member, write_snapshot

JSON_FILES = ("identity.json", "folders.json", "next.plan.json")
KINDS = (*JSON_FILES, "journal", "snapshot", "state", "backup-snapshot", "backup-state")


def member(path: Path, snapshot_of: int = 2) -> Path:
    path.mkdir()
    write_member(LocalDisk(path), snapshot_of=snapshot_of)
    return path


@pytest.fixture(params=KINDS)
def newer(request, tmp_path, monkeypatch) -> Path:
    """A data folder or a backup with one part in a newer format."""
    kind, folder = request.param, member(tmp_path / "newer", 3)
    (file,) = folder.glob("snapshot-*")
    if kind in JSON_FILES:
        (folder / kind).write_text(json.dumps({"format": 99, "further": "field"}))
    elif kind == "journal":
        segment = max(folder.glob("journal-*"))
        content = bytearray(segment.read_bytes())
        end = len(segment_header(5, 1))
        content[8] = FORMAT_VERSIONS[-1] + 1
        content[end - 4 : end] = zlib.crc32(content[: end - 4]).to_bytes(4, "little")
        segment.write_bytes(content)
    elif kind.endswith("snapshot"):
        with monkeypatch.context() as later:
            later.setattr(snapshots, "FORMAT_VERSION", snapshots.FORMAT_VERSION + 1)
            write_snapshot(LocalDisk(folder), 3)
    else:
        store = snapshots.SnapshotStore(LocalDisk(folder))
        store.write(store.check(file.name).description, [MAGIC + bytes([VERSION + 1]) + b"more"])
    return file.rename(tmp_path / "backup") if kind.startswith("backup") else folder


def test_inspect_names_the_format_and_no_damage(newer):
    report = inspect(newer)
    assert not report.ok and not report.damage and len(report.newer_format) == 1
    text = "\n".join(report_lines(report)).replace(str(newer), "")
    assert text.endswith("the program that wrote it\nNEWER FORMAT") and "damage" not in text


def test_no_plan_is_made_without_it(newer, tmp_path):
    with pytest.raises(FatalError, match="start the version of the program that wrote it"):
        compare([member(tmp_path / "other"), newer])


def test_salvage_refuses_it(newer, tmp_path):
    with pytest.raises(FatalError, match="start the version of the program that wrote it"):
        salvage(
            [newer] if newer.is_dir() else [newer, member(tmp_path / "other")], tmp_path / "saved"
        )
