"""Deliveries to webhooks, whose receiver runs in the caller."""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from benchmarks.operations.checks import done, has, sized
from benchmarks.operations.world import API, HOST, TIMEOUT_S, World


class _Receiver(ThreadingHTTPServer):
    request_queue_size = 1_024
    revisions = threading.Semaphore(0)
    """It is released for each revision that arrives."""

    def handle_error(self, *_: object) -> None:
        """Ignores the connections that break when the node is killed."""


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
        for _ in body.get("events", ()):
            _Receiver.revisions.release()


def run(w: World, n: int) -> None:
    receiver = w.enter_context(_Receiver((HOST, 0), _Handler))
    threading.Thread(target=receiver.serve_forever, daemon=True).start()
    w.callback(receiver.shutdown)
    for i in range(n):
        w.lib.create_webhook(f"http://{HOST}:{receiver.server_port}/{i}", prefix="/w/")

    def delivered(keys: int) -> bool:
        w.fill("/w/", keys)
        revisions = n * len(list(w.batches(keys)))
        return all(receiver.revisions.acquire(timeout=TIMEOUT_S) for _ in range(revisions))

    w.time("deliver", lambda: delivered(1), bool, n)
    w.time("deliver.100_keys", lambda: delivered(100), bool, 100 * n)
    w.time("lib.put_elsewhere", lambda: w.lib.put("/elsewhere", w.value), done)
    w.time("lib.webhooks", w.lib.webhooks, sized(n), n)
    w.get("dashboard.webhooks", f"{API}/webhooks", has('"url"', n), n)
