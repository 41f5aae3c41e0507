"""The folder and the ports of a local cluster."""

import socket
from pathlib import Path

import pytest

from coordinator.consensus.folder import IDENTITY
from coordinator.tools.localcluster import layout
from coordinator.tools.localcluster.launch import serve_arguments
from coordinator.tools.localcluster.layout import ClusterError, default_folder, find_base_port


def test_the_default_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv(layout.FOLDER_VARIABLE, raising=False)
    assert default_folder() == layout.CHECKOUT / ".cluster"

    monkeypatch.setattr(layout, "CHECKOUT", tmp_path / "site-packages")
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("XDG_STATE_HOME", raising=False)
    assert default_folder() == tmp_path / ".local/state/coordinator/cluster"
    monkeypatch.setenv("XDG_STATE_HOME", "relative/ones/do/not/count")
    assert default_folder() == tmp_path / ".local/state/coordinator/cluster"
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    assert default_folder() == tmp_path / "state/coordinator/cluster"

    monkeypatch.setenv(layout.FOLDER_VARIABLE, "here")
    assert default_folder() == Path("here")


def test_a_base_port_is_one_from_which_all_are_free() -> None:
    with socket.socket() as taken:
        taken.bind((layout.HOST, 0))
        taken.listen()
        port = taken.getsockname()[1]
        # This is the peer port of the second node.
        with pytest.raises(ClusterError, match="no free ports"):
            find_base_port(2, [port - 11])
        with pytest.raises(ClusterError, match="no free ports"):
            find_base_port(2, [])


def test_a_first_node_that_lost_its_data_does_not_found_a_second_cluster(tmp_path: Path) -> None:
    nodes, launch = layout.plan_nodes(tmp_path, 3, 2379), layout.Launch(joined=["n2", "n3"])

    def joins() -> bool:
        return any(each.startswith("--join") for each in serve_arguments(nodes[0], nodes, launch))

    assert not joins()
    for node, expected in ((nodes[1], True), (nodes[0], False)):
        Path(node.data_dir).mkdir()
        Path(node.data_dir, IDENTITY).touch()
        assert joins() == expected
