"""The servers of docs/guides/deploy-a-service.md are replaced by SIGTERM under load, and no POST fails."""

import contextlib
import signal

import pytest

from coordinator_client import connect
from coordinator_client._services.instances import service_prefix
from tests.cluster.removals import ORDERLY, removals
from tests.cluster.web_servers import SERVERS, WAIT_S_MAX, load, running
from tests.support.waiting import wait_until


@pytest.mark.parametrize(
    "kind",
    [
        # Under coordctl, uvicorn takes the same steps as gunicorn.
        pytest.param(kind, marks=pytest.mark.full if kind == "uvicorn" else pytest.mark.ci)
        for kind in SERVERS
    ],
)
def test_no_post_fails_and_no_exit_is_a_crash(shared_cluster, tmp_path, kind):
    with (
        connect(shared_cluster.endpoints, timeout_s=WAIT_S_MAX) as client,
        client.discover("payments") as view,
        client.watch(service_prefix("payments"), prefix=True) as watch,
        running(SERVERS[kind], tmp_path / "old", shared_cluster) as old,
        contextlib.ExitStack() as later,
    ):
        wait_until(lambda: [each for each in view.instances() if each.healthy], WAIT_S_MAX)
        with load(view) as answered:
            new = later.enter_context(running(SERVERS[kind], tmp_path / "new", shared_cluster))
            wait_until(lambda: len(answered) == 2, WAIT_S_MAX)
            old.terminate()
            # uvicorn ends by raising the signal again, which systemd counts as success too.
            clean = (0, -signal.SIGTERM) if kind in ("uvicorn", "lifespan") else (0,)
            assert old.wait(WAIT_S_MAX) in clean
        new.terminate()
        assert new.wait(WAIT_S_MAX) in clean
        assert removals(watch, 2) == [ORDERLY] * 2
