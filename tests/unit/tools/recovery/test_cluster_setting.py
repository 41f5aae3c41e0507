"""A restore refuses outdated member settings that would split the cluster, but accepts an explicit choice."""

import shlex

import pytest
from click.testing import CliRunner

from coordinator.cli import main
from coordinator.consensus.disk import LocalDisk
from coordinator.consensus.folder import read_identity
from coordinator.consensus.interface import Peer
from coordinator.consensus.member_set import member_set_of
from coordinator.server.bootstrap import member_id
from coordinator.settings.core import Member, Settings
from coordinator.tools.recovery.cluster_setting import StaleSetting
from coordinator.tools.recovery.new_cluster import force_as, restore_as
from tests.unit.tools.recovery.stage import write_member, write_snapshot


def at(n):
    return f"127.0.0.1:{7000 + n}"


def listed(*numbers):
    return ",".join(f"n{n}={at(n)}" for n in numbers)


def cluster(*numbers):
    return f'cluster = "{listed(*numbers)}"'


def members(first, joined=(), learners=(), removed=()):
    peers = [Peer(member_id("coordinator", f"n{n}"), f"n{n}", at(n)) for n in first]
    peers += [Peer(n, f"n{n}", at(n), n in joined) for n in (*joined, *learners)]
    return member_set_of(tuple(peers), tuple(member_id("coordinator", f"n{n}") for n in removed))


JOIN = 'join = "127.0.0.1:1"'
ONE, THREE = members([1]), members([1, 2, 3])
GROWN, FIVE = members([1], [2, 3]), members([1, 2, 3], [4, 5])


@pytest.fixture
def restore(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def run(backup, n, settings, *options, code=0):
        file = write_snapshot(LocalDisk(tmp_path), 1, backup).name
        if settings is not None:
            own = "" if "peer_address" in settings else f'peer_address = "{at(n)}"'
            text = f'name = "n{n}"\ndata_dir = "n{n}"\n{own}\n{settings}'
            (tmp_path / f"n{n}.toml").write_text(text)
            options = ("--config", f"n{n}.toml", *options)
        done = CliRunner().invoke(main, ["restore", file, *options])
        assert done.exit_code == code, done.output
        assert not code or not (tmp_path / f"n{n}").exists()
        return done.output

    return run


@pytest.mark.parametrize(
    ("backup", "n", "settings", "reason"),
    [
        (GROWN, 1, "", "n1 has no setting `cluster`"),
        (GROWN, 2, JOIN, "n2 has no setting `cluster`"),
        (GROWN, 1, cluster(1), "lacks n2, n3"),
        (THREE, 1, "", "n1 has no setting `cluster`"),
        (FIVE, 1, cluster(1, 2, 3), "lacks n4, n5"),
        (FIVE, 4, cluster(1, 4) + "\nrejoin = true", "lacks n2, n3, n5"),
        (members([1, 2], removed=[3]), 1, cluster(1, 2, 3), "still has n3"),
        (member_set_of(THREE.peers, (4, 5)), 1, cluster(1, 2, 3, 4, 5), "still has n4, n5"),
        (THREE, 3, cluster(1, 2, 3).replace("7003", "9"), "an earlier address of n3"),
        (ONE, 2, JOIN, "restore only n1, and then add n2"),
        (ONE, 2, cluster(1, 2, 3) + "\nrejoin = true", "n2, n3 joined later"),
        (members([1, 2, 3], learners=[4]), 4, JOIN, "restore only n1, n2, n3"),
    ],
)
def test_stale_settings_are_refused(restore, backup, n, settings, reason):
    assert reason in restore(backup, n, settings, code=2)


def test_the_advised_commands_give_one_cluster(restore, tmp_path):
    for n, settings in ((1, ""), (2, JOIN), (3, JOIN)):
        advised = restore(GROWN, n, settings, "--bump-revision", "7", code=2).split("run `")[1]
        words = shlex.split(advised.partition("`")[0])
        assert words[-4:] == ["--bump-revision", "7", "--cluster", listed(1, 2, 3)]
        assert CliRunner().invoke(main, words[1:]).exit_code == 0
    assert len({read_identity(tmp_path / f"n{n}").cluster_key for n in (1, 2, 3)}) == 1


@pytest.mark.parametrize(
    ("backup", "settings", "warning"),
    [
        (ONE, "", ""),
        (members([1], learners=[2]), "", ""),
        (GROWN, cluster(1, 2, 3), ""),
        (members([1, 2, 3], learners=[4]), cluster(1, 2, 3), ""),
        (THREE, cluster(1, 2, 3, 4, 5), "also has n4, n5"),
        (FIVE, 'peer_address = "127.0.0.1:9"', ""),
        (FIVE, 'peer_address = "127.0.0.1:9"\ncluster = "n1=a:1,n2=b:1"', ""),
        (THREE, cluster(1), "the new cluster lacks n2, n3"),
        (THREE, cluster(1, 2, 3).replace("7003", "9"), "n3 was last at 127.0.0.1:7003"),
    ],
)
def test_current_or_chosen_settings_are_accepted(restore, backup, settings, warning):
    said = restore(backup, 1, settings)
    assert warning in said and bool(warning) == any(each in said for each in ("lacks", "must be"))


def test_the_command_line_chooses_the_members(restore, monkeypatch):
    def flags(n):
        return "--name", f"n{n}", "--data-dir", f"n{n}", "--peer-address", at(n)

    assert "lacks n2, n3" in restore(GROWN, 1, None, *flags(1))
    assert "--cluster" in restore(GROWN, 2, None, *flags(2), code=2)
    monkeypatch.setenv("COORDINATOR_CLUSTER", listed(1, 2))
    assert "lacks n3" in restore(GROWN, 2, None, *flags(2), code=2)
    assert "lacks n1, n3" in restore(GROWN, 2, None, *flags(2), "--cluster", listed(2))


def test_a_data_folder_that_is_newer_than_the_backup_decides(tmp_path):
    (data := tmp_path / "data").mkdir()
    write_member(LocalDisk(data), last=5)

    def restore(keys, backup, *numbers):
        file = tmp_path / write_snapshot(LocalDisk(tmp_path), keys, backup).name
        wanted = tuple(Member(f"n{n}", at(n)) for n in numbers)
        restore_as(Settings(data_dir=str(data), cluster=wanted), file, 1, tmp_path / f"new-{keys}")

    with pytest.raises(StaleSetting, match="lacks n2, n3"):
        restore(1, members([], [1]), 1)
    restore(2, members([], [1, 2, 3, 4, 5]), 1, 2, 3)
    with pytest.raises(StaleSetting, match="lacks n4, n5"):
        restore(9, members([], [1, 2, 3, 4, 5]), 1, 2, 3)


def test_a_survivor_keeps_its_address_in_spite_of_a_stale_setting(tmp_path):
    write_member(LocalDisk(tmp_path))
    stale = (Member("n1", "127.0.0.1:9"),)
    forced = force_as(Settings(data_dir=str(tmp_path), peer_address=at(1), cluster=stale))
    assert [each.address for each in forced.members] == [at(1)]
