"""Creates a webhook, and receives a change through it. Only requests with a valid signature are accepted.

The nodes must allow this machine: start them with COORDINATOR_WEBHOOK_NETWORKS=127.0.0.0/8 in their environment.
It prints

    put /shop/price 12
"""

import base64
import hashlib
import hmac
import json
import os
import threading
import time
from collections.abc import Callable
from email.message import Message
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any
from urllib.request import Request, urlopen

API = f"http://{os.environ['COORDINATOR_ENDPOINTS'].split(',')[0]}/api/v1"


def is_authentic(secret: str, headers: Message, body: bytes) -> bool:
    """Returns whether Coordinator sent this, not more than five minutes ago."""
    id, timestamp = headers["webhook-id"], headers["webhook-timestamp"]
    key = base64.b64decode(secret.removeprefix("whsec_"))
    signed = hmac.digest(key, f"{id}.{timestamp}.".encode() + body, hashlib.sha256)
    expected = "v1," + base64.b64encode(signed).decode()
    recent = abs(time.time() - int(timestamp)) < 300
    return recent and hmac.compare_digest(expected, headers["webhook-signature"])


class Changes:
    """Passes each change to `process` once, however requests are repeated or cut."""

    def __init__(self, process: Callable[[Any], None], reload: Callable[[], None]) -> None:
        self.process, self.reload = process, reload
        self.done = 0  # All changes up to this revision are processed.
        self.seen: set[tuple[int, str, str]] = set()  # These later changes are processed, too.
        self.lock = threading.Lock()  # A repeat can arrive while a slow request is still running.

    def receive(self, body: Any) -> None:
        with self.lock:
            if body["type"] == "compacted":
                self.reload()
            for event in body["events"]:
                for change in event["changes"]:
                    name = event["revision"], change.get("key"), change.get("key_base64")
                    if event["revision"] > self.done and name not in self.seen:
                        self.process(change)
                        self.seen.add(name)
            self.done = max(self.done, body["revision"])
            self.seen = {name for name in self.seen if name[0] > self.done}


def show(change: Any) -> None:
    received.append(change)
    print(change["type"], change["key"], change.get("value"))


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        authentic = is_authentic(webhook["secret"], self.headers, body)
        if authentic:
            changes.receive(json.loads(body))
        self.send_response(204 if authentic else 401)
        self.end_headers()

    def log_message(self, *args: object) -> None:
        pass


received: list[object] = []
changes = Changes(show, reload=lambda: print("changes were lost: read the keys again"))
server = HTTPServer(("127.0.0.1", 0), Receiver)
wanted = {"url": f"http://127.0.0.1:{server.server_port}/", "prefix": "/shop/"}
with urlopen(Request(f"{API}/webhooks", json.dumps(wanted).encode())) as reply:
    webhook = json.load(reply)

urlopen(Request(f"{API}/keys/shop/price", b"12", method="PUT")).close()
while not received:  # other programs may connect, too
    server.handle_request()
urlopen(Request(f"{API}/webhooks/{webhook['id']}", method="DELETE")).close()
