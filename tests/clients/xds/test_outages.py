"""Tests real xDS clients when the first node that they connect to has stale data."""

import asyncio
import re
import select
import socket
import socketserver
import threading
import time
import urllib.request
from contextlib import ExitStack, closing, suppress

import pytest

from coordinator.gateways.xds.resources import LISTENER
from coordinator_client import connect
from tests.clients.xds.programs import WAIT_S, Programs, bootstrap
from tests.cluster.harness import Cluster
from tests.faults.fleet import Fleet
from tests.sick.troubles import TROUBLES
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]

OUTAGE_S = 30
"""After an outage of this length, a client with a growing backoff waits about 20 s between attempts."""
RESOURCE_TIMEOUT_S = 15
"""After this time, grpc-js gives up on a resource that an earlier stream left unanswered."""


@pytest.fixture
def cluster(tmp_path):
    with closing(Cluster(tmp_path / "cluster")) as made:
        made.start(3)
        yield made


def is_stale(endpoint: str) -> bool:
    with urllib.request.urlopen(f"http://{endpoint}/metrics") as response:
        return b"\ncoordinator_stale 1.0\n" in response.read()


def wait_stale(endpoint: str) -> None:
    wait_until(lambda: is_stale(endpoint), WAIT_S)


class Tap:
    """A proxy between one caller and a node.

    Each stream has its own connection, because a stale node closes the connection when it ends a stream.
    """

    def __init__(self, stack: ExitStack, endpoint: str) -> None:
        connections = self._connections = []

        class Relaying(socketserver.BaseRequestHandler):
            def handle(self) -> None:
                with suppress(OSError), socket.create_connection(endpoint.split(":")) as node:
                    sent = {self.request: bytearray(), node: bytearray()}
                    connections.append(sent.values())
                    while data := (source := select.select(sent, [], [])[0][0]).recv(65_536):
                        sent[source] += data
                        (self.request if source is node else node).sendall(data)

        server = stack.enter_context(socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relaying))
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        stack.callback(server.shutdown)
        self.file = bootstrap("--server", f"127.0.0.1:{server.server_address[1]}")

    def streams(self) -> list[str]:
        """Returns the version of the first listeners that each stream delivered, or "" if it delivered none."""
        url = LISTENER.encode()
        # The nonce follows the type, and equals the version.
        nonce = re.escape(url) + rb"\*.([\d.]+)"
        found = [re.search(nonce, bytes(got)) for asked, got in self._connections if url in asked]
        return [each[1].decode() if each else "" for each in found]


def separate_servers(endpoints: list[str]) -> dict:
    return bootstrap("--endpoints", ",".join(endpoints).replace("127.0.0.1", "localhost"))


def replace(programs: Programs, old: str, new: str) -> None:
    programs.add(new)
    programs.unlist(old)


@pytest.mark.parametrize("language", ["python", "js", "go", "java"])
def test_callers_start_without_a_majority_and_become_current(language, cluster):
    first = cluster.endpoints[0]
    with connect(first, timeout_s=WAIT_S) as client, Programs(language, client, "pay") as programs:
        programs.add("a")
        taps = [Tap(programs, first), Tap(programs, first)]
        callers = [programs.caller(taps[0].file)]
        callers[0].reaches("a")
        cluster.kill(2)
        cluster.kill(3)
        ends_at = time.monotonic() + OUTAGE_S
        wait_stale(first)
        callers.append(programs.caller(taps[1].file))
        if language in ("python", "js"):
            callers.append(programs.caller(bootstrap("--endpoints", ",".join(cluster.endpoints))))
        if language == "python":
            callers.append(programs.caller(separate_servers(cluster.endpoints)))
            callers[-1].reaches("a")
        while {each.call() for each in callers} == {"a"} and time.monotonic() < ends_at:
            time.sleep(0.2)
        assert time.monotonic() >= ends_at, "a call has failed"
        wait_until(lambda: all(len(tap.streams()) > 2 for tap in taps), WAIT_S)
        cluster.restart(2)
        wait_until(lambda: not is_stale(first), WAIT_S)
        counts = [len(tap.streams()) for tap in taps]
        replace(programs, "a", "b")
        wait_until(lambda: {each.call() for each in callers} == {"b"}, WAIT_S)
        for tap, count in zip(taps, counts, strict=True):
            versions = tap.streams()
            assert len(versions) <= count + 1, "the open stream or the next one must bring the list"
            assert all(versions), "a stream without a response makes the client's backoff grow"
            if language == "js":
                # The backoff of grpc-js grows regardless. The counter in the version tells the node how long to keep a
                # stream open.
                numbers = [int(each.partition(".")[2]) for each in versions]
                assert numbers == list(range(1, len(versions) + 1))


@pytest.mark.parametrize(
    ("language", "trouble"),
    [(each, "cut-off") for each in ("python", "js", "go", "java")]
    + [(each, "disk-hangs") for each in ("python", "js")],
)
async def test_callers_leave_a_stale_node(language, trouble, tmp_path):
    def begin():
        client = stack.enter_context(connect(fleet.endpoints[1:], timeout_s=WAIT_S))
        programs = stack.enter_context(Programs(language, client, "pay"))
        programs.add("a")
        # Go and Java can't use the list of addresses, and only fall back when they start.
        running = [programs.caller(file)] if language in ("python", "js") else []
        for each in running:
            each.reaches("a")
        return programs, running

    def check(programs, callers):
        replace(programs, "a", "b")
        wait_stale(fleet.endpoints[0])
        replace(programs, "b", "c")
        callers.append(programs.caller(file))
        assert callers[-1].call() in (("a", "b", "c") if trouble == "cut-off" else ("c",))
        began = time.monotonic()
        if language == "python":
            callers.append(programs.caller(separate_servers(fleet.endpoints)))
        for each in callers:
            assert each.reaches("c").keys() <= {"a", "b", "c"}
        print(f"current after {time.monotonic() - began:.1f} s")
        # The callers that fell back to another node keep retrying the first node.
        ends_at = time.monotonic() + RESOURCE_TIMEOUT_S + 1
        while time.monotonic() < ends_at:
            assert {each.call() for each in callers} == {"c"}
            time.sleep(0.1)
        replace(programs, "c", "d")
        for each in callers:
            assert each.reaches("d").keys() <= {"c", "d"}

    async with Fleet(tmp_path, 3, True, {"COORDINATOR_GRPC_HOST": "front"}) as fleet:
        await fleet.start()
        await fleet.wait_leader()
        file = bootstrap("--endpoints", ",".join(fleet.endpoints))
        with ExitStack() as stack:
            begun = await asyncio.to_thread(begin)
            async with TROUBLES[trouble].strike(fleet, 1):
                await asyncio.to_thread(check, *begun)
        assert "Traceback" not in fleet.log_path(1).read_text()
