"""The output of inspection and recovery."""

import dataclasses
from pathlib import Path

from coordinator.consensus.disk import LocalDisk
from coordinator.tools.recovery.inspection import inspect
from coordinator.tools.recovery.new_cluster import force_new_cluster
from coordinator.tools.recovery.render import new_cluster_lines, report_lines
from tests.unit.tools.recovery.stage import write_member


def test_all_findings_are_printed(tmp_path: Path) -> None:
    write_member(LocalDisk(tmp_path), snapshot_of=3)
    journal = next(tmp_path.glob("journal-*"))
    with journal.open("ab") as file:
        file.write(b"torn")
    text = "\n".join(report_lines(inspect(tmp_path)))
    for part in ("member    n1, id 1", "n2 at 127.0.0.1:7002, voter", "entries 5 to 7", "term 4"):
        assert part in text
    assert "torn tail: 4 bytes" in text and "3 keys, 1 sessions, digest" in text
    assert ", format 1\n" in text
    assert text.endswith("\nok")


def test_damage_is_printed_last(tmp_path: Path) -> None:
    write_member(LocalDisk(tmp_path), snapshot_of=3)
    snapshot = next(tmp_path.glob("snapshot-*"))
    snapshot.write_bytes(snapshot.read_bytes()[:-1])
    lines = list(report_lines(inspect(tmp_path)))
    assert any(line.endswith(("bytes, damaged", "KiB, damaged")) for line in lines)
    assert lines[-1] == "DAMAGED" and "checksum" in lines[-3]
    assert lines[-2].startswith("advice    The journal has all entries")


def test_a_new_cluster_is_described(tmp_path: Path) -> None:
    write_member(LocalDisk(tmp_path))
    made = force_new_cluster(tmp_path, revision_bump=100)
    text = "\n".join(new_cluster_lines(made, "d"))
    assert text.startswith(f"d holds member n1 of the new cluster {made.cluster_key:x}")
    assert "rose from 6 to 106" in text and "n1 at 127.0.0.1:7001" in text
    assert "warning" not in text
    ahead = dataclasses.replace(made, revision=8 * 10**15)
    assert "fencing tokens may go down" in "\n".join(new_cluster_lines(ahead, "d"))
    assert "was created from the last survivor of another cluster" in "\n".join(
        report_lines(inspect(tmp_path))
    )
