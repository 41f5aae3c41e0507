import os
import select
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from coordinator_client.testing import NodeError, Nodes
from coordinator_client.testing.nodes import find_free_ports
from tests.support.exits import end_of

pytestmark = pytest.mark.xdist_group("testing")


def test_ports_are_free_and_different() -> None:
    assert len(set(find_free_ports(20))) == 20


def test_a_cluster_without_nodes_is_refused(tmp_path: Path) -> None:
    with pytest.raises(NodeError, match="at least one"):
        Nodes(tmp_path, 0)


def test_without_the_server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("importlib.util.find_spec", lambda name: None)
    with pytest.raises(NodeError, match="the server is not installed"):
        Nodes(tmp_path)


@pytest.mark.ci
def test_data_survives_restarts_of_nodes(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path, 1)
    with nodes as (node,):
        with nodes.connect() as client:
            client.put("/k", "v")
        node.stop()
        assert not node.running
        assert "does not run" in repr(node)
        nodes.start()
        with nodes.connect() as client:
            assert client.get("/k") is not None
        node.pause()
        assert "paused" in repr(node)
        nodes.recover()
        nodes.clear()
        with nodes.connect() as client:
            assert client.get("/k") is None
        pid = node.pid
    assert pid is not None and not node.running
    with pytest.raises(ProcessLookupError):
        os.kill(pid, 0)


@pytest.mark.ci
def test_a_node_that_can_not_start_reports_the_reason(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path, 1)
    nodes._plan(1)
    nodes[0].configure(["--name=n1", "--client-address=nowhere"])
    with pytest.raises(NodeError, match=r"(?s)n1 ended with code 2:.*nowhere"):
        nodes.start()


@pytest.mark.ci
@pytest.mark.skipif(sys.platform != "linux", reason="children do not end with their parent")
def test_nodes_end_with_a_killed_program(tmp_path: Path) -> None:
    program = (
        "import sys, time, pathlib\n"
        "from coordinator_client.testing import Nodes\n"
        "nodes = Nodes(pathlib.Path(sys.argv[1]), 1).start()\n"
        "print(nodes[0].pid, flush=True)\n"
        "time.sleep(60)\n"
    )
    with subprocess.Popen(
        [sys.executable, "-c", program, str(tmp_path)], stdout=subprocess.PIPE
    ) as started:
        assert started.stdout is not None
        pid = int(started.stdout.readline())
        end = end_of(pid)
        started.send_signal(signal.SIGKILL)
    try:
        assert select.select([end], [], [], 10)[0]
    finally:
        os.close(end)


@pytest.mark.ci
def test_another_cluster_that_takes_a_chosen_port_is_not_used(tmp_path, monkeypatch):
    with Nodes(tmp_path / "other", 1) as other:
        taken = int(other[0].endpoint.rpartition(":")[2])
        draws = iter([[taken, *find_free_ports(1)]])
        monkeypatch.setattr(
            "coordinator_client.testing.nodes.find_free_ports",
            lambda count: next(draws, None) or find_free_ports(count),
        )
        with Nodes(tmp_path / "own", 1) as own:
            assert own.endpoints != other.endpoints


@pytest.mark.ci
def test_another_cluster_on_a_freed_port_is_left_alone(tmp_path: Path, monkeypatch) -> None:
    shared, *peers = find_free_ports(3)
    draws = iter([shared, each] for each in peers)
    monkeypatch.setattr("coordinator_client.testing.nodes.find_free_ports", lambda _: next(draws))
    with Nodes(tmp_path / "a", 1) as first:
        first[0].kill()
        with Nodes(tmp_path / "b", 1) as second, second.connect(timeout_s=20) as client:
            client.put("/mine")
            for step in (first.clear, first.recover, first.wait_ready, first.start, first.leader):
                with pytest.raises(NodeError, match="can't listen"):
                    step()
            assert client.get("/mine")
