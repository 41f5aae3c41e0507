"""The servers of docs/guides/deploy-a-service.md are replaced by SIGTERM under load, and no POST fails."""

from __future__ import annotations

import contextlib
import signal
from collections import Counter
from urllib.request import urlopen

import httpx
import pytest

from coordinator_client import connect, http_transport
from coordinator_client._services.instances import service_prefix
from tests.cluster.test_sigterm import ORDERLY, removals
from tests.support.guides import files_of, repeating, save, started
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until

FILES = files_of("deploy-a-service.md") | {
    "payments_wsgi.py": """
def app(request, start_response):
    request["wsgi.input"].read()
    start_response("204 No Content", [])
    return []
""",
    "payments_asgi.py": """
async def app(scope, receive, send):
    if scope["type"] == "http":
        await receive()
        await send({"type": "http.response.start", "status": 204})
        await send({"type": "http.response.body"})
""",
}
SERVERS = {
    "blocking": "python payments.py",
    "asyncio": "python payments_aio.py",
    "gunicorn": "sh start-gunicorn.sh",
    "uvicorn": "sh start-uvicorn.sh",
    "lifespan": "uvicorn --port 8000 payments_lifespan:app",
}
WAIT_S_MAX = 60


def running(command, folder, cluster, files=FILES, port=None):
    """Runs a server in a new folder, at a free port instead of the guide's."""
    port = str(port or find_free_ports(1)[0])
    folder.mkdir()
    save({name: text.replace("8000", port) for name, text in files.items()}, folder)
    return started(command.replace("8000", port), folder, cluster)


@contextlib.contextmanager
def load(view):
    """Sends POSTs over persistent connections, without retries. Yields the number of answers from each server."""
    answered, balancer = Counter(), view.balancer()

    def call_plainly():
        with balancer.pick() as call:
            urlopen(f"http://{call.endpoint}/pay", b"9.99", WAIT_S_MAX).close()
        answered[call.endpoint] += 1

    def call_with_httpx():
        http.post("http://payments/pay", content=b"9.99").raise_for_status()

    with (
        httpx.Client(transport=http_transport(view), timeout=WAIT_S_MAX) as http,
        repeating(*(call_plainly, call_with_httpx) * 2),
    ):
        yield answered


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
