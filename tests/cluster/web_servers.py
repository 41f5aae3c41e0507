"""Starts the web servers that register themselves, and sends them requests."""

import contextlib
from collections import Counter
from urllib.request import urlopen

import httpx

from coordinator_client import http_transport
from tests.support.guides import files_of, repeating, save, started
from tests.support.ports import find_free_ports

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
