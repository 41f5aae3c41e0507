"""A small shop with discovery, a setting, a flag and a lock. It runs unchanged on a local cluster and on a secure one.

    python examples/shop.py

It prints

    tea costs 10 EUR for ann
    sending the daily report

Change the setting and the flag, and tea costs 8 CHF:

    coordctl put /config/shop/default.yaml 'currency: CHF'
    coordctl flag put shop.discount
    coordctl flag rollout shop.discount 100

docs/guides/python.md has the commands that create its user in a secure cluster.
"""

import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import httpx

from coordinator_client import Client, Flags, LiveConfig, connect, http_transport

ADDRESS = os.environ.get("SHOP_ADDRESS", "127.0.0.1")
"""Where callers reach this machine."""


@dataclass
class Settings:
    currency: str = "EUR"


@contextmanager
def serve_prices(config: LiveConfig[Settings], flags: Flags) -> Iterator[int]:
    """Runs a web server until the end of the block, and yields its port."""

    class Prices(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            # Both come from memory: a change applies to the next request, and an outage of the cluster does no harm.
            discount = flags.get("shop.discount", False, self.headers["X-User"])
            price = f"{8 if discount else 10} {config.current.currency}".encode()
            self.send_response(200)
            self.send_header("Content-Length", str(len(price)))
            self.end_headers()
            self.wfile.write(price)

        def log_message(self, *args: object) -> None:
            pass

    with ThreadingHTTPServer((ADDRESS, 0), Prices) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


def ask_for_price(client: Client, user: str) -> None:
    """Calls any healthy instance, as another service would. A real caller keeps the view open for all its calls."""
    with client.discover("shop") as view, httpx.Client(transport=http_transport(view)) as http:
        price = http.get("http://shop/tea", headers={"X-User": user}).raise_for_status().text
        print(f"tea costs {price} for {user}")


def send_report(client: Client) -> None:
    """However many instances run, only one at a time is in this block."""
    with client.lock("shop.report"):
        print("sending the daily report")


def main() -> None:
    # Without arguments, `connect` takes the endpoints, the certificates and the user from the environment.
    with (
        connect() as client,
        client.config("shop", into=Settings) as config,
        client.flags() as flags,
        serve_prices(config, flags) as port,
        # Last, so that the instance is only listed while it can answer.
        client.register("shop", ADDRESS, port),
    ):
        ask_for_price(client, "ann")
        send_report(client)


if __name__ == "__main__":
    main()
