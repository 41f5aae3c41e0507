"""Fetches the descriptions that a running node serves about itself, for the reference pages."""

import contextlib
import tempfile
import time
from pathlib import Path

import httpx

from coordinator_client.testing.nodes import Node, find_free_ports
from scripts.reference.settings import SETTINGS

START_TIMEOUT_S = 60


def fetch(*paths: str) -> list[str]:
    """Starts a node with all its listeners enabled, and returns its reply to a GET of each path."""
    flags = [setting.flag for setting in SETTINGS if setting.listening]
    ports = find_free_ports(len(flags))
    addresses = {flag: f"127.0.0.1:{port}" for flag, port in zip(flags, ports, strict=True)}
    client, peer = addresses["--client-address"], addresses["--peer-address"]
    with (
        tempfile.TemporaryDirectory() as folder,
        httpx.Client(base_url=f"http://{client}", trust_env=False, timeout=START_TIMEOUT_S) as http,
    ):
        node = Node("n1", Path(folder, "n1"), client, peer)
        node.configure([f"--data-dir={node.folder}", *map("=".join, addresses.items())])
        node.start()
        try:
            _wait_ready(node, http)
            return [http.get(path).raise_for_status().text for path in paths]
        finally:
            node.kill()


def _wait_ready(node: Node, http: httpx.Client) -> None:
    deadline = time.monotonic() + START_TIMEOUT_S
    while time.monotonic() < deadline:
        node.check()
        with contextlib.suppress(httpx.TransportError):
            # This metric is the last to appear: the node must first measure its disk.
            if http.get("/readyz").is_success and "_disk_free_bytes" in http.get("/metrics").text:
                return
        time.sleep(0.05)
    raise TimeoutError(f"the node did not start:\n{node.log}")
