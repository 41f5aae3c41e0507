"""A Python service and a Spring service call each other. One uses Coordinator's library, the other Eureka's client.

    cd examples/eureka    # needs Java 25 and Maven 3.10
    mvn --quiet dependency:copy-dependencies
    javac -cp 'target/dependency/*' -d target Orders.java
    java -cp 'target/dependency/*:target' orders.Orders &
    python stock.py

It prints

    Python calls orders at 127.0.0.1
    Spring ordered 1 of 12 apples from Python
"""

import os
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import httpx

import coordinator_client

ENDPOINTS = os.environ.get("COORDINATOR_ENDPOINTS", "127.0.0.1:2379")
TIMEOUT_S = 120


class Stock(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        body = b"12 apples from Python"
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *args: object) -> None:
        pass


def order(http: httpx.Client) -> str:
    """Calls the Spring service, which calls this one. It fails until Eureka's client has fetched the registry."""
    deadline = time.monotonic() + TIMEOUT_S
    while (response := http.get("http://orders/order")).is_error and time.monotonic() < deadline:
        time.sleep(0.5)
    return response.raise_for_status().text


def main() -> None:
    with (
        ThreadingHTTPServer(("127.0.0.1", 0), Stock) as server,
        coordinator_client.connect(ENDPOINTS) as client,
        client.register("stock", "127.0.0.1", server.server_port),
        client.discover("orders", healthy=True) as orders,
    ):
        threading.Thread(target=server.serve_forever, daemon=True).start()
        changes = orders.changes()
        while not orders.instances():
            changes.next(timeout_s=TIMEOUT_S)
        print(f"Python calls orders at {orders.instances()[0].address}")
        transport = coordinator_client.http_transport(orders)
        with httpx.Client(transport=transport, timeout=TIMEOUT_S) as http:
            print(order(http))
        server.shutdown()


if __name__ == "__main__":
    main()
