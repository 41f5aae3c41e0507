"""A whole node in this process takes backups, and survives a folder that it can't use."""

import contextlib
import errno
import json
import os
import shutil
import stat
import threading
from types import SimpleNamespace

import httpx
import pytest
from prometheus_client.parser import text_string_to_metric_families

from coordinator.consensus.disk import LocalDisk
from coordinator.consensus.snapshots import SnapshotStore
from coordinator.errors import RequestError, Status
from coordinator.features.backups import schedule, trial
from coordinator.features.backups.folder import BackupFolder
from coordinator.features.backups.settings import BackupSettings
from coordinator.node.health.clock import ClusterClock
from coordinator.server.bootstrap import find_initial_cluster
from coordinator.server.server import Server
from coordinator.settings.core import MIB, Settings
from coordinator.state.commands import Put, Write
from coordinator.tools.recovery.stored_state import open_snapshot
from tests.support.ports import find_free_ports
from tests.support.waiting import idle, soon, until

WAIT_S = 30
IN_A_PROCESS = trial.Trial.run


class Stage:
    """A node whose backups are scheduled by a clock that the test sets."""

    def __init__(self, tmp_path):
        self.folder = tmp_path / "backups"
        self.folder.mkdir()
        self.now_s = 1_800_000_000
        clients, peers = (f"127.0.0.1:{port}" for port in find_free_ports(2))
        self.settings = Settings(
            data_dir=str(tmp_path / "data"), client_address=clients, peer_address=peers
        ).having(BackupSettings(str(self.folder), backup_files_min=2, backup_days_min=0))

    @contextlib.asynccontextmanager
    async def running(self):
        server = Server(self.settings, await find_initial_cluster(self.settings))
        self.node, self.status = server.node, server.node.measures.backups
        await server.start()
        try:
            yield
        finally:
            await server.stop()

    async def put(self, value):
        await self.node.propose(Write(Put(b"/k", value)), soon(WAIT_S))

    async def saved(self):
        await until(lambda: self.status.newest_s == self.now_s and not self.status.error, WAIT_S)

    def files(self):
        return sorted(self.folder.glob("*.snapshot"))

    def values(self):
        return [getattr(open_snapshot(f).load().get(b"/k"), "value", None) for f in self.files()]

    async def metrics(self):
        async with httpx.AsyncClient(trust_env=False, timeout=WAIT_S) as http:
            answer = await http.get(f"http://{self.settings.client_address}/metrics")
        return {
            sample.name.removeprefix("coordinator_backup_"): sample.value
            for family in text_string_to_metric_families(answer.text)
            for sample in family.samples
            if sample.name.startswith("coordinator_backup_")
        }


@pytest.fixture
def stage(tmp_path, monkeypatch):
    stage = Stage(tmp_path)
    monkeypatch.setattr(ClusterClock, "now_s", lambda _: stage.now_s)
    for name in ("LOOK_S", "PAUSE_S_MIN", "PAUSE_S_MAX"):
        monkeypatch.setattr(schedule, name, 0.02)
    # Check backups in this process, because starting a process for each backup would be slow.
    monkeypatch.setattr(trial.Trial, "run", lambda _, file, size_bytes: trial.load(file) or "")
    return stage


@pytest.mark.ci
async def test_backups_are_taken_when_due_and_old_ones_go(stage, reported):
    async with stage.running():
        await stage.saved()
        for value in (b"1", b"2"):
            await stage.put(value)
            stage.now_s += 3600
            await stage.saved()
        await until(lambda: len(stage.files()) == 2, WAIT_S)
        assert stage.values() == [b"1", b"2"]
        assert {stat.S_IMODE(file.stat().st_mode) for file in stage.files()} == {0o600}
        assert await stage.metrics() == {
            "timestamp_seconds": stage.now_s,
            "interval_seconds": 3600,
            "failing": 0,
        }
    entry = json.loads((stage.folder.parent / "data/audit.log").read_text().splitlines()[0])
    assert (entry["user"], entry["action"]) == ("system", "save snapshot")
    # A restart takes no backup unless one is due, and removes an unfinished file.
    before = stage.files()
    (stage.folder / f".n1-{stage.node.state.cluster_id:016x}.part").write_text("of a crash")
    stage.now_s += 5
    async with stage.running():
        await stage.put(b"3")
        await until(lambda: stage.status.newest_s == stage.now_s - 5, WAIT_S)
        await idle(0.1)
        assert stage.files() == before
        stage.now_s += 3600
        await stage.saved()
        await until(lambda: len(list(stage.folder.iterdir())) == 2, WAIT_S)
        assert stage.values() == [b"2", b"3"]
    assert reported() == ["backups"]


def writes_fail(number):
    def cause(stage, patch):
        def add(folder, content):
            real(folder, content[:10])
            raise OSError(number, os.strerror(number))

        real = BackupFolder.add
        patch.setattr(BackupFolder, "add", add)

    return cause


def damages_writes(stage, patch):
    real = BackupFolder.add
    patch.setattr(BackupFolder, "add", lambda folder, content: real(folder, b"?" + content[1:]))


def loses_the_end_of_the_state(stage, patch):
    """Truncates the state in a backup, in such a way that the checksum is still correct."""

    def read_back(folder):
        file = real(folder)
        store = SnapshotStore(LocalDisk(stage.folder.parent))
        whole = open_snapshot(file)
        content = b"".join(whole.store.slices(whole.snapshot))
        written = store.write(whole.snapshot.description, [content[:-1]])
        (stage.folder.parent / written.name).replace(file)
        return open_snapshot(file).path

    real = BackupFolder.read_back
    patch.setattr(BackupFolder, "read_back", read_back)
    patch.setattr(trial.Trial, "run", IN_A_PROCESS)


def has_room_only_for_the_node(stage, patch):
    patch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(total=10**12, free=150 * MIB))


@pytest.mark.ci
@pytest.mark.parametrize(
    ("cause", "advice"),
    [
        (writes_fail(errno.ENOSPC), "free space there"),
        (writes_fail(errno.EROFS), "ReadWritePaths"),
        (writes_fail(errno.EACCES), "its owner"),
        (damages_writes, "was damaged"),
        (loses_the_end_of_the_state, "could not be loaded"),
        (has_room_only_for_the_node, "free space there"),
    ],
)
async def test_a_failure_says_what_to_do_and_loses_nothing(stage, monkeypatch, cause, advice):
    async with stage.running():
        await stage.saved()
        await stage.put(b"1")
        stage.now_s += 3600
        await stage.saved()
        with monkeypatch.context() as patch:
            cause(stage, patch)
            stage.now_s += 3600
            await until(lambda: stage.status.error, WAIT_S)
            assert advice in stage.status.error and str(stage.folder) in stage.status.error
            await until(lambda: not list(stage.folder.glob(".*")), WAIT_S)
            assert stage.values() == [None, b"1"]
            await stage.put(b"2")
            assert (await stage.metrics())["failing"] == 1
        await stage.saved()


@pytest.mark.ci
async def test_without_memory_to_load_a_backup_it_is_kept_and_reported(stage, monkeypatch):
    monkeypatch.setattr(trial.Trial, "run", IN_A_PROCESS)
    monkeypatch.setattr(trial, "free_memory_bytes", lambda: MIB)
    async with stage.running():
        await until(lambda: stage.status.error, WAIT_S)
        assert "iB of free memory" in stage.status.error and len(stage.files()) == 1
        monkeypatch.setattr(trial, "free_memory_bytes", lambda: None)
        stage.now_s += 3600
        await stage.saved()


@pytest.mark.ci
def test_a_file_that_vanishes_before_it_is_loaded_is_an_error_of_the_disk(tmp_path, capfd):
    with pytest.raises(FileNotFoundError):
        trial.Trial().run(tmp_path / "gone", 0)
    assert not capfd.readouterr().err


@pytest.mark.ci
async def test_a_missing_folder_is_not_created(stage):
    """The folder may be on a disk that is not mounted."""
    stage.folder.rmdir()
    async with stage.running():
        await until(lambda: stage.status.error, WAIT_S)
        assert "create or mount it" in stage.status.error and not stage.folder.exists()
        await stage.put(b"1")
        stage.folder.mkdir()
        await stage.saved()
        assert stage.values() == [b"1"]


@pytest.mark.ci
async def test_a_member_that_is_cut_off_takes_none(stage, monkeypatch):
    refused = []

    async def read(**options):
        refused.append(options)
        raise RequestError(Status.UNAVAILABLE, "NO_LEADER", "no leader")

    async with stage.running():
        await stage.saved()
        monkeypatch.setattr(stage.node, "read", read)
        stage.now_s += 3600
        await until(lambda: len(refused) > 2, WAIT_S)
        assert len(stage.files()) == 1 and not refused[0]["local"]


@pytest.mark.ci
async def test_the_event_loop_never_touches_the_folder(stage, monkeypatch):
    threads = set()

    def noting(real):
        def method(disk, *arguments):
            if disk.folder == stage.folder:
                threads.add(threading.current_thread())
            return real(disk, *arguments)

        return method

    for name in ("names", "read", "append", "sync", "rename", "remove", "sync_folder"):
        monkeypatch.setattr(LocalDisk, name, noting(getattr(LocalDisk, name)))
    async with stage.running():
        await stage.saved()
    assert threads and threading.current_thread() not in threads
