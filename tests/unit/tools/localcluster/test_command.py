"""The command `coordinator cluster`."""

import pytest
from click.testing import CliRunner

from coordinator.tools.localcluster.command import cluster
from coordinator_common import standard_streams


@pytest.mark.parametrize("terminal", [False, True])
def test_only_a_terminal_is_told_that_there_is_nothing_to_stop(tmp_path, monkeypatch, terminal):
    monkeypatch.setattr(standard_streams, "errors_on_terminal", lambda: terminal)
    done = CliRunner().invoke(cluster, ["stop", "--data-dir", str(tmp_path / "none")])
    assert done.exit_code == 0 and ("there is no cluster" in done.stderr) == terminal
