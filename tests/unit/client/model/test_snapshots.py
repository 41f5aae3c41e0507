"""A snapshot file is either complete and checked, or not created."""

import hashlib
import os
from pathlib import Path

import pytest

from coordinator_client._model import snapshots
from coordinator_client.pb import cluster_pb2

BODY = bytes(range(200)) * 5
CONTENT = BODY + b"\xc0End" + hashlib.blake2b(BODY, digest_size=16).digest()


def receive(path: Path, content: bytes, piece: int, size: int = len(CONTENT)) -> None:
    about = cluster_pb2.SnapshotAbout(size_bytes=size, revision=7)
    incoming = snapshots.IncomingSnapshot(path, about)
    for offset in range(0, len(content), piece):
        incoming.add(content[offset : offset + piece])
    saved = incoming.finish()
    assert (saved.path, saved.revision, saved.size_bytes) == (str(path), 7, size)
    assert saved.checksum == CONTENT[-16:].hex()


@pytest.mark.parametrize("piece", [1, 7, 20, 21, 999, 5_000])
def test_pieces_of_any_size_are_joined(tmp_path: Path, piece: int) -> None:
    receive(tmp_path / "f", CONTENT, piece)
    assert (tmp_path / "f").read_bytes() == CONTENT
    assert [path.name for path in tmp_path.iterdir()] == ["f"]


@pytest.mark.ci
def test_damage_leaves_the_existing_file_unchanged(tmp_path: Path) -> None:
    (tmp_path / "f").write_bytes(b"before")
    broken = [
        CONTENT[:i] + bytes((CONTENT[i] ^ 1,)) + CONTENT[i + 1 :] for i in range(len(CONTENT))
    ]
    for content in (*broken, CONTENT[:-1], CONTENT + b"x", b""):
        with pytest.raises(snapshots.SnapshotDamaged):
            receive(tmp_path / "f", content, 300)
    assert (tmp_path / "f").read_bytes() == b"before"
    assert [path.name for path in tmp_path.iterdir()] == ["f"]


def test_a_snapshot_only_replaces_files(tmp_path):
    pipe, link = tmp_path / "pipe", tmp_path / "link"
    os.mkfifo(pipe)
    link.symlink_to(pipe)
    for special in (pipe, link, tmp_path):
        with pytest.raises(OSError, match="no regular file"):
            snapshots.check_target(special)
    snapshots.check_target(tmp_path / "new")


def test_only_the_owner_can_ever_read_a_snapshot(tmp_path):
    target, part = tmp_path / "f", tmp_path / "f.part"
    for old in (target, part):
        old.write_bytes(b"before")
        old.chmod(0o666)
    with part.open("rb") as opened_earlier:
        about = cluster_pb2.SnapshotAbout(size_bytes=len(CONTENT))
        incoming = snapshots.IncomingSnapshot(target, about)
        assert part.stat().st_mode & 0o777 == 0o600
        incoming.add(CONTENT)
        incoming.finish()
        assert opened_earlier.read() == b"before"
    assert target.stat().st_mode & 0o777 == 0o600
