"""Runs the programs of docs/guides/follow-a-primary.md, and checks what callers see while primaries fail."""

import contextlib
import json
import os
import runpy
import signal
import sqlite3
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import urlopen

import dns.exception
import dns.message
import dns.query
import pytest

from coordctl.processes import descendants
from coordinator_client import Client, connect
from scripts.environment import ROOT
from tests.cluster.harness import Cluster
from tests.support.doc_blocks import read_blocks
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until

pytestmark = [
    pytest.mark.ci,
    pytest.mark.timeout(300),
    pytest.mark.usefixtures("front_only"),
    pytest.mark.skipif(sys.platform != "linux", reason="finding descendants needs /proc"),
]

SERVICE = "db-primary"
WAIT_S = 60


class Story(contextlib.ExitStack):
    """The guide's candidates and its caller, and an observer that asks every node over HTTP and DNS."""

    def __init__(self, cluster: Cluster, client: Client, folder: Path) -> None:
        super().__init__()
        self.cluster, self.client, self.folder = cluster, client, folder
        for block in read_blocks(ROOT / "docs/guides/follow-a-primary.md"):
            if "file" in block.words:
                # Raise the TTL, so that a paused primary is still listed when the next one registers, however slow the
                # machine is.
                text = block.text.replace(f"register {SERVICE}", f"register {SERVICE} --ttl 120")
                (folder / block.words["file"]).write_text(text)
        self._order = runpy.run_path(str(folder / "order.py"))["order"]
        self.view = self.enter_context(client.discover(SERVICE, healthy=True))
        self.first_revision = client.put("/begin", "").revision
        self.candidates: dict[int, subprocess.Popen[bytes]] = {}
        self.orders: list[str] = []
        self.seen: set[tuple[str, tuple[int, ...]]] = set()
        """Each list of ports that an interface has returned, with the interface's name."""
        self._nodes = list(cluster.nodes)
        done = threading.Event()
        observer = threading.Thread(target=self._observe, args=[done])
        observer.start()
        self.callback(observer.join)
        self.callback(done.set)

    def _observe(self, done: threading.Event) -> None:
        while not done.wait(0.1):
            self.seen.add(("python", tuple(each.port for each in self.view.instances())))
            for node in self._nodes:
                with contextlib.suppress(OSError, dns.exception.Timeout):
                    self.seen.add(("http", ports_over_http(node.client)))
                    self.seen.add(("dns", ports_in_dns(node.addresses["dns"])))

    def add_candidate(self) -> int:
        """Starts a candidate; returns its port once it holds the lock or waits for it."""
        [port] = find_free_ports(1)
        variables = os.environ | {
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
            "COORDINATOR_ENDPOINTS": ",".join(self.cluster.endpoints),
            "port": str(port),
        }
        before = self._lock_keys()
        self.candidates[port] = running = subprocess.Popen(
            ["sh", "candidate.sh"], cwd=self.folder, env=variables, start_new_session=True
        )
        self.callback(running.wait)
        self.callback(self.signal_all, port, signal.SIGKILL)
        wait_until(lambda: self._lock_keys() - before, WAIT_S)
        return port

    def _lock_keys(self) -> set[str]:
        return {kv.name for kv in self.client.range("/locks/db/", prefix=True).kvs}

    def processes(self, port: int) -> list[int]:
        """Returns the ids of all processes of a candidate."""
        running = self.candidates[port]
        if running.poll() is not None:
            return []
        return [running.pid, *(each.id for each in descendants.find(running.pid))]

    def server(self, port: int) -> int:
        """Returns the process id of a candidate's db.py."""
        [pid] = [
            pid
            for pid in self.processes(port)
            if Path(f"/proc/{pid}/cmdline").read_bytes().startswith(b"python\0db.py")
        ]
        return pid

    def signal_all(self, port: int, number: int) -> None:
        for pid in self.processes(port):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    def order(self) -> int:
        """Places an order with the guide's caller, which must not fail; returns the port that stored it."""
        self.orders.append(f"/order-{len(self.orders)}")
        return int(self._order(self.view, self.orders[-1][1:]).rpartition(":")[2])

    def expect_primary(self, port: int) -> None:
        """Waits until this candidate stores the orders, and all interfaces list it."""
        wait_until(lambda: self.order() == port, WAIT_S)
        lists = {(name, (port,)) for name in ("python", "http", "dns")}
        wait_until(lambda: self._lists_of_several() or lists <= self.seen, WAIT_S)
        assert not self._lists_of_several()

    def _lists_of_several(self) -> list[tuple[str, tuple[int, ...]]]:
        return [each for each in self.seen.copy() if len(each[1]) > 1]

    def check(self) -> None:
        """Checks that no list or revision had two primaries, and that no old primary wrote after a later one."""
        assert not self._lists_of_several()
        prefix = f"/services/{SERVICE}/instances/"
        for revision in range(self.first_revision, self.client.put("/end", "").revision):
            assert len(self.client.range(prefix, prefix=True, revision=revision).kvs) <= 1
        with contextlib.closing(sqlite3.connect(self.folder / "orders.db")) as db:
            names, fences = zip(*db.execute("SELECT * FROM orders ORDER BY rowid"), strict=True)
        assert list(names) == self.orders
        assert list(fences) == sorted(fences)


def ports_over_http(node: str) -> tuple[int, ...]:
    try:
        with urlopen(f"http://{node}/api/v1/services/{SERVICE}?healthy=1", timeout=2) as reply:
            return tuple(each["port"] for each in json.load(reply)["instances"])
    except HTTPError as error:
        error.close()
        raise


def ports_in_dns(node: str) -> tuple[int, ...]:
    host, port = node.split(":")
    query = dns.message.make_query(f"{SERVICE}.service.coordinator.", "SRV")
    answer = dns.query.udp(query, host, timeout=2, port=int(port)).answer
    return tuple(record.port for records in answer for record in records)


@pytest.fixture
def story(cluster: Cluster, tmp_path: Path) -> Iterator[Story]:
    with (
        connect(cluster.endpoints, timeout_s=WAIT_S) as client,
        Story(cluster, client, tmp_path) as story,
    ):
        yield story


def test_callers_never_see_two_primaries(story: Story) -> None:
    first, second, third, fourth = (story.add_candidate() for _ in range(4))
    story.expect_primary(first)

    story.cluster.kill(story.cluster.leader())
    assert story.order() == first

    story.candidates[first].terminate()
    story.expect_primary(second)

    story.candidates[second].kill()
    story.expect_primary(third)

    # The machine is paused. Its server continues first, and gets a call from somebody who has its address.
    story.signal_all(third, signal.SIGSTOP)
    story.expect_primary(fourth)
    os.kill(story.server(third), signal.SIGCONT)
    with pytest.raises(HTTPError, match="Not The Primary") as refused:
        urlopen(f"http://127.0.0.1:{third}/late", b"", timeout=WAIT_S)
    refused.value.close()
    story.signal_all(third, signal.SIGCONT)
    assert story.candidates[third].wait(WAIT_S) != 0
    assert story.order() == fourth

    # This is the fourth loss within the guard's window, and still no old primary is kept.
    story.candidates[fourth].kill()
    wait_until(lambda: not story.view.instances(), 15)
    story.check()


@pytest.mark.full
def test_a_primary_follows_a_crash_of_the_server_and_the_loss_of_the_majority(story: Story) -> None:
    first, second, third = (story.add_candidate() for _ in range(3))
    story.expect_primary(first)

    os.kill(story.server(first), signal.SIGKILL)
    story.expect_primary(second)

    for node in (1, 2):
        story.cluster.kill(node)
    assert story.candidates[second].wait(WAIT_S) == 1
    assert [each.port for each in story.view.instances()] == [second]
    story.cluster.recover()
    story.expect_primary(third)
    story.check()
