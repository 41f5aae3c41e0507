import errno
import os
import sys
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from coordinator.consensus.folder import (
    FORMAT_VERSION,
    IDENTITY,
    Identity,
    MemberFolder,
    Storage,
    read_identity,
    replace_content,
    unusable,
)
from coordinator.consensus.interface import Peer
from coordinator.consensus.journal import Journal
from coordinator.consensus.journal_end import END
from coordinator.consensus.member_set import member_set_of
from coordinator.consensus.segments import PREFIX
from coordinator.consensus.settings import EngineSettings
from coordinator.consensus.snapshots import Description, SnapshotStore
from coordinator.errors import ConfigError, DamageError, FatalError
from tests.unit.consensus.faults import FaultDisk
from tests.unit.consensus.stage import make_peers

MEMBERS = member_set_of((Peer(7, "n7", "127.0.0.1:7"), Peer(8, "n8", "127.0.0.1:8")))
SYNC = "coordinator.consensus.disk._sync_all" if sys.platform == "darwin" else "os.fsync"
OWNER = Identity(
    format=FORMAT_VERSION,
    cluster_key=(1 << 64) - 1,
    member_id=7,
    name="n7",
    member_set=MEMBERS,
)


@pytest.fixture
def folder(tmp_path: Path) -> Iterator[MemberFolder]:
    opened = MemberFolder(tmp_path / "deep" / "folder")
    yield opened
    opened.release()


def test_a_new_folder_is_made_and_claimed(folder: MemberFolder) -> None:
    assert not folder.check(OWNER)
    folder.claim(OWNER)
    assert folder.check(OWNER)


def test_new_folders_are_synced_from_the_top_down(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each parent folder is synced before the next folder is created."""
    synced: list[tuple[Path, list[Path]]] = []

    def note(descriptor: int) -> None:
        opened, folders = os.fstat(descriptor), (tmp_path, *tmp_path.rglob("*"))
        (where,) = (each for each in folders if os.path.samestat(each.stat(), opened))
        synced.append((where.relative_to(tmp_path), sorted(tmp_path.rglob("*"))))

    monkeypatch.setattr(SYNC, note)
    one, two, three = tmp_path / "one", tmp_path / "one/two", tmp_path / "one/two/three"
    MemberFolder(three).release()
    assert synced == [
        (Path(), [one]),
        (Path("one"), [one, two]),
        (Path("one/two"), [one, two, three]),
    ]
    assert three.stat().st_mode & 0o077 == 0
    synced.clear()
    MemberFolder(three).release()
    assert not synced


def test_two_processes_can_not_share_a_folder(folder: MemberFolder) -> None:
    with pytest.raises(ConfigError, match="in use by another process"):
        MemberFolder(folder.path)
    folder.release()
    MemberFolder(folder.path).release()


@pytest.mark.parametrize(
    ("stranger", "complaint"),
    [
        (Identity(FORMAT_VERSION, 5, 7, "n7", MEMBERS), "another cluster"),
        (
            Identity(FORMAT_VERSION, OWNER.cluster_key, 8, "n8", MEMBERS),
            "belongs to member 'n7'",
        ),
    ],
)
def test_a_folder_of_another_member_is_refused(
    folder: MemberFolder, stranger: Identity, complaint: str
) -> None:
    folder.claim(OWNER)
    with pytest.raises(ConfigError, match=complaint):
        folder.check(stranger)


def test_the_initial_member_set_is_kept(folder: MemberFolder) -> None:
    folder.claim(OWNER)
    later = msgspec.structs.replace(OWNER, member_set=member_set_of(MEMBERS.peers[:1]))
    assert folder.check(later) == OWNER
    assert read_identity(folder.path) == OWNER
    assert read_identity(folder.path / "elsewhere") is None


def test_another_format_is_refused(folder: MemberFolder) -> None:
    (folder.path / IDENTITY).write_bytes(b'{"format": 1, "cluster_key": 1}')
    with pytest.raises(ConfigError, match="has format 1; this program reads format 2"):
        folder.check(OWNER)


@pytest.mark.parametrize(
    "content",
    [
        b"",
        b"null",
        b'{"format": 1',
        b'{"\xff": 1}',
        b'{"format": 2, "cluster_key": 1, "member_id": 1, "name": "n\xff", "configuration": [[]]}',
        b'{"format": 2, "cluster_key": 1, "member_id": 1, "name": "\\ud800", "configuration": [[]]}',
        b'{"format": 2, "cluster_key": 1, "member_id": 1, "name": "n", "configuration": [[[]]]}',
        b'{"format": 2, "cluster_key": 1, "member_id": 1, "name": "n", "configuration": [[], []]}',
        b'{"format": ' + b"[" * 100_000,
    ],
)
def test_an_unreadable_identity_is_damage(folder: MemberFolder, content: bytes) -> None:
    (folder.path / IDENTITY).write_bytes(content)
    with pytest.raises(DamageError, match=IDENTITY):
        folder.check(OWNER)


def test_storing_the_owner_again_after_a_crash(folder: MemberFolder) -> None:
    (folder.path / (IDENTITY + ".new")).write_bytes(b"half")
    folder.claim(OWNER)
    assert folder.check(OWNER)


def test_a_file_in_the_way_is_a_config_error(tmp_path: Path) -> None:
    (tmp_path / "file").write_bytes(b"")
    with pytest.raises(ConfigError, match="can't use the data folder"):
        MemberFolder(tmp_path / "file")


def test_a_failing_disk_is_not_a_config_error(tmp_path: Path) -> None:
    assert isinstance(unusable(tmp_path, OSError(errno.EIO, "broken")), FatalError)
    assert isinstance(unusable(tmp_path, OSError(errno.EACCES, "denied")), ConfigError)


def test_a_new_folder_that_may_not_be_on_disk_is_created_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The next start would treat it as durable, and a power failure could remove it together with a vote."""
    path = tmp_path / "data"

    def fail(descriptor: int) -> None:
        raise OSError(errno.EIO, "Input/output error")

    with monkeypatch.context() as patch, pytest.raises(ConfigError, match="Input/output error"):
        patch.setattr(SYNC, fail)
        MemberFolder(path)
    assert not path.exists()
    MemberFolder(path).release()


def make_settings(folder: Path, name: str = "n1", cluster_key: int = 5) -> EngineSettings:
    return EngineSettings(
        name=name,
        peers=make_peers(3),
        cluster_key=cluster_key,
        data_dir=folder,
        client_address="",
    )


def used(folder: Path, first_index: int = 1) -> FaultDisk:
    """A folder with a few entries, a term and a snapshot of entry 5."""
    disk = FaultDisk()
    storage = Storage(make_settings(folder), disk)
    for index in range(first_index, 11):
        storage.journal.append(b"\0", index, 1)
    storage.journal.set_state(1, 1)
    storage.snapshots.write(Description(5, 1, member_set_of(make_peers(3))), [b"state"])
    storage.finish_recovery()
    storage.release()
    return disk


def test_a_folder_is_recovered_after_a_restart(tmp_path: Path) -> None:
    disk = used(tmp_path)
    storage = Storage(make_settings(tmp_path), disk)
    assert storage.journal.last_index == 10
    assert storage.newest is not None
    assert storage.newest.index == 5
    storage.release()
    storage.release()


def test_a_crash_before_the_owner_is_stored_does_no_harm(tmp_path: Path) -> None:
    disk = FaultDisk()
    storage = Storage(make_settings(tmp_path), disk)
    storage.journal.append(b"\1", 1, 0)
    storage.journal.sync()
    storage.release()
    storage = Storage(make_settings(tmp_path), disk)
    storage.finish_recovery()
    storage.release()
    assert IDENTITY in disk.names()


def test_a_lost_journal_is_damage(tmp_path: Path) -> None:
    disk = used(tmp_path)
    for name in disk.names():
        if name.startswith(PREFIX) or name == END:
            disk.remove(name)
    with pytest.raises(DamageError, match="its files are missing"):
        Storage(make_settings(tmp_path), disk)


def test_a_lost_identity_is_damage(tmp_path: Path) -> None:
    disk = used(tmp_path)
    disk.remove(IDENTITY)
    with pytest.raises(DamageError, match=IDENTITY):
        Storage(make_settings(tmp_path), disk)


def test_a_lost_snapshot_is_damage(tmp_path: Path) -> None:
    disk = used(tmp_path, first_index=4)
    disk.remove("snapshot-0000000000000005")
    with pytest.raises(DamageError, match="begins at entry 4, after the newest snapshot"):
        Storage(make_settings(tmp_path), disk)


def test_a_damaged_snapshot_never_leads_to_an_empty_state(tmp_path: Path) -> None:
    disk = used(tmp_path, first_index=4)
    (name,) = [name for name in disk.names() if name.startswith("snapshot-")]
    disk.flip(name, 20)
    with pytest.raises(DamageError, match=name):
        Storage(make_settings(tmp_path), disk)


@pytest.mark.parametrize("changes", [{"name": "n2"}, {"cluster_key": 6}])
def test_a_refused_folder_is_unlocked(tmp_path: Path, changes: dict[str, str | int]) -> None:
    disk = used(tmp_path)
    with pytest.raises(ConfigError):
        Storage(make_settings(tmp_path, **changes), disk)  # type: ignore[arg-type]  # one of each
    Storage(make_settings(tmp_path), disk).release()


def test_an_unreadable_folder_is_a_config_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk = used(tmp_path)

    def fail(*_: object) -> bytes:
        raise PermissionError(13, "Permission denied")

    monkeypatch.setattr(disk, "read", fail)
    with pytest.raises(ConfigError, match="Permission denied"):
        Storage(make_settings(tmp_path), disk)


def test_the_real_folder_is_used_and_locked_by_default(tmp_path: Path) -> None:
    storage = Storage(make_settings(tmp_path))
    storage.journal.append(b"\1", 1, 0)
    storage.finish_recovery()
    assert (tmp_path / IDENTITY).exists()
    with pytest.raises(ConfigError, match="in use by another process"):
        Storage(make_settings(tmp_path))
    storage.release()
    Storage(make_settings(tmp_path)).release()


CONFIGURATION = member_set_of((Peer(1, "a", "h:1"),))


def identity(key: int) -> Identity:
    return Identity(FORMAT_VERSION, key, 1, "a", CONFIGURATION, "forced")


def test_replacing_the_content_of_a_folder() -> None:
    disk = FaultDisk()
    for key, index in ((5, 40), (6, 30), (7, 30)):
        description = Description(index, 3, CONFIGURATION)
        slices = [b"state", b"%d" % key]
        replace_content(disk, identity(key), description, slices, term=9, opening=b"\x01")
        store, journal = SnapshotStore(disk), Journal(disk, 1 << 20)
        newest = store.newest()
        assert newest is not None and newest.description == description
        assert list(store.slices(newest)) == slices
        assert [(e.content, e.index, e.term) for e in journal.entries] == [(b"\x01", index, 3)]
        assert (journal.term, journal.vote, journal.commit_index) == (9, 0, index)
        assert read_identity(Path("nowhere"), disk) == identity(key)
        assert len(disk.names()) == 3
