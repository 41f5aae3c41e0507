"""`serve --force-new-cluster` converts the data folder only once, even if the flag is left in a unit file."""

import shutil

import pytest

from coordinator.consensus.disk import LocalDisk
from coordinator.consensus.folder import Storage, read_identity
from coordinator.consensus.settings import EngineSettings
from coordinator.errors import ConfigError
from coordinator.settings.core import Member, Settings
from coordinator.tools.recovery.force_flag import force_once
from coordinator.tools.recovery.new_cluster import restore
from tests.unit.tools.recovery.folders import write_backup
from tests.unit.tools.recovery.stage import PEERS, entries, write_member


def converts(folder, **settings):
    before = read_identity(folder)
    force_once(Settings(data_dir=str(folder), **settings))
    return read_identity(folder) != before


def join(folder):
    folder.mkdir(exist_ok=True)
    write_member(LocalDisk(folder))


def restore_to(folder):
    backup = write_backup(folder.parent / "backup", entries(2))
    restore(backup, folder, "n1", [Member(p.name, p.address) for p in PEERS], token="t")


def start_without_flag(folder):
    identity = read_identity(folder)
    peers, key = identity.member_set.peers, identity.cluster_key
    storage = Storage(EngineSettings("n1", peers, key, folder, ""))
    storage.finish_recovery()
    storage.release()


def empty_mount_point(folder):
    """Empties a data folder and the hidden files of its parent, which a container would not keep either."""
    for file in (*folder.glob("[!.]*"), *folder.parent.glob(".*")):
        file.unlink()


@pytest.mark.parametrize("empty", [shutil.rmtree, empty_mount_point])
@pytest.mark.parametrize("fill", [join, restore_to])
def test_a_flag_that_was_used_spares_every_later_content(tmp_path, empty, fill):
    join(folder := tmp_path / "data")
    assert converts(folder) and not converts(folder)
    empty(folder)
    assert not converts(folder)
    fill(folder)
    start_without_flag(folder)
    assert not converts(folder)


def test_a_unit_file_on_a_new_machine_converts_nothing(tmp_path):
    restore_to(restored := tmp_path / "restored")
    assert not converts(restored)
    start_without_flag(restored)
    assert not converts(restored)
    joined = tmp_path / "joined"
    assert not converts(joined, join=("127.0.0.1:1",))
    join(joined)
    assert not converts(joined)


def test_the_first_use_converts_a_restored_folder_that_has_run(tmp_path):
    restore_to(folder := tmp_path / "data")
    start_without_flag(folder)
    assert converts(folder)


def test_a_start_without_the_volume_does_not_use_the_flag_up(tmp_path):
    with pytest.raises(ConfigError, match="holds no member"):
        converts(folder := tmp_path / "data")
    assert not converts(folder, join=("127.0.0.1:1",))
    shutil.rmtree(folder)
    join(folder)
    assert converts(folder)
