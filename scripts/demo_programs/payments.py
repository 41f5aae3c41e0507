"""One instance of the payment service. It listens on a free port and registers it."""

import signal
import socketserver
import sys
from types import FrameType

import coordinator_client
from scripts.demo_programs.events import report

TTL_S = 3.0
DISCONNECT_GRACE_S = 0.5


class Payment(socketserver.StreamRequestHandler):
    """Reads the name of an order, one line, and answers which instance paid it."""

    def handle(self) -> None:
        order = self.rfile.readline(100).strip()
        self.wfile.write(order + b" is paid by " + sys.argv[1].encode() + b"\n")


def end(number: int, frame: FrameType | None) -> None:
    raise SystemExit


def main(name: str, endpoints: str) -> None:
    signal.signal(signal.SIGTERM, end)
    with (
        socketserver.ThreadingTCPServer(("127.0.0.1", 0), Payment) as server,
        coordinator_client.connect(endpoints) as client,
        client.register(
            "payments",
            "127.0.0.1",
            server.server_address[1],
            id=name,
            ttl_s=TTL_S,
            disconnect_grace_s=DISCONNECT_GRACE_S,
        ) as registration,
    ):
        report(f"registered at {registration.instance.endpoint}, through node {client.endpoint}")
        server.serve_forever()


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2])
