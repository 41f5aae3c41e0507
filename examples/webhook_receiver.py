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
import time
from email.message import Message
from http.server import BaseHTTPRequestHandler, HTTPServer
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


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        authentic = is_authentic(webhook["secret"], self.headers, body)
        if authentic:
            for event in json.loads(body)["events"]:
                for change in event["changes"]:
                    received.append(change)
                    print(change["type"], change["key"], change.get("value"))
        self.send_response(204 if authentic else 401)
        self.end_headers()

    def log_message(self, *args: object) -> None:
        pass


received: list[object] = []
server = HTTPServer(("127.0.0.1", 0), Receiver)
wanted = {"url": f"http://127.0.0.1:{server.server_port}/", "prefix": "/shop/"}
with urlopen(Request(f"{API}/webhooks", json.dumps(wanted).encode())) as reply:
    webhook = json.load(reply)

urlopen(Request(f"{API}/keys/shop/price", b"12", method="PUT")).close()
while not received:  # other programs may connect, too
    server.handle_request()
urlopen(Request(f"{API}/webhooks/{webhook['id']}", method="DELETE")).close()
