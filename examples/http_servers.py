"""Calls HTTP servers with httpx while one of them is killed and another one shuts down. No call fails.

    python examples/http_servers.py

It prints

    called api-1, api-2, api-3
    api-1 was killed
    called api-2, api-3
    api-2 drained and ended
    called api-3
"""

import os
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Self

import httpx

import coordinator_client
from coordinator_client import ServiceView

ENDPOINTS = os.environ.get("COORDINATOR_ENDPOINTS", "127.0.0.1:2379")
SERVICE = "api"
CALLERS = 2


def serve(id: str) -> None:
    """Runs one server. It drains and ends on SIGTERM. It also ends when its standard input is closed."""

    class Who(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.send_header("Content-Length", str(len(id)))
            self.end_headers()
            self.wfile.write(id.encode())

        def log_message(self, *args: object) -> None:
            pass

    def stop_with_parent() -> None:
        os.read(sys.stdin.fileno(), 1)
        server.shutdown()

    coordinator_client.drain_on_sigterm()
    server = ThreadingHTTPServer(("127.0.0.1", 0), Who)
    threading.Thread(target=stop_with_parent, daemon=True).start()
    with coordinator_client.connect(ENDPOINTS) as client:
        port = server.server_port
        # `drain_s=1`: for a second after it starts to drain, it still answers callers that have not noticed this yet.
        with client.register(SERVICE, "127.0.0.1", port, id=id, drain_s=1, disconnect_grace_s=0.2):
            # This loop wakes up twice a second. A main thread that waits without a time limit could miss SIGTERM.
            server.serve_forever()


class Callers:
    """Threads that send one request after the other. A thread ends if a request fails."""

    def __init__(self, http: httpx.Client) -> None:
        self.http = http
        self.answered: set[str] = set()
        self.news = threading.Condition()
        self.stopping = False
        self.threads = [threading.Thread(target=self.run, daemon=True) for _ in range(CALLERS)]

    def __enter__(self) -> Self:
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *exc: object) -> None:
        self.stopping = True
        for thread in self.threads:
            thread.join()

    def run(self) -> None:
        while not self.stopping:
            answer = self.http.get(f"http://{SERVICE}/").raise_for_status().text
            with self.news:
                self.answered.add(answer)
                self.news.notify()

    def show(self, *ids: str) -> None:
        """Waits until exactly these servers answer."""
        with self.news:
            self.answered.clear()
            while self.answered != set(ids):
                if not self.answered <= set(ids):
                    self.answered.clear()
                if not self.news.wait(10):
                    raise RuntimeError("no server answers")
            assert all(thread.is_alive() for thread in self.threads), "a call failed"
        print("called", ", ".join(ids))


def wait_for(view: ServiceView, *ids: str) -> None:
    """Waits until a view shows exactly these instances."""
    changes = view.changes()
    while {instance.id for instance in view.instances()} != set(ids):
        changes.next(timeout_s=30)


def main() -> None:
    servers: dict[str, subprocess.Popen[bytes]] = {}
    try:
        for id in ("api-1", "api-2", "api-3"):
            command = [sys.executable, __file__, id]
            servers[id] = subprocess.Popen(command, stdin=subprocess.PIPE)
        with (
            coordinator_client.connect(ENDPOINTS) as client,
            client.discover(SERVICE, healthy=True, allow_stale=True) as view,
        ):
            wait_for(view, *servers)
            http = httpx.Client(transport=coordinator_client.http_transport(view))
            with http, Callers(http) as callers:
                callers.show("api-1", "api-2", "api-3")

                servers["api-1"].kill()
                wait_for(view, "api-2", "api-3")
                print("api-1 was killed")
                callers.show("api-2", "api-3")

                servers["api-2"].terminate()
                servers["api-2"].wait()
                print("api-2 drained and ended")
                callers.show("api-3")
    finally:
        for server in servers.values():
            server.kill()
            server.communicate()


if __name__ == "__main__":
    if len(sys.argv) > 1:
        serve(sys.argv[1])
    else:
        main()
