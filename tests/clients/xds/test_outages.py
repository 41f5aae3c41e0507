"""Real xDS clients whose first node is stale."""

from __future__ import annotations

import asyncio
import time
import urllib.request
from contextlib import ExitStack, closing

import pytest

from coordinator_client import connect
from tests.clients.xds.programs import WAIT_S, Programs, bootstrap
from tests.cluster.harness import Cluster
from tests.faults.fleet import Fleet
from tests.sick.troubles import TROUBLES
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]

OUTAGE_S = 30
"""By then, a client whose backoff grows waits for about 20 s."""
RECOVERY_S = 10
RESOURCE_TIMEOUT_S = 15
"""After it, grpc-js gives up a resource that an earlier stream left unanswered."""


@pytest.fixture
def cluster(tmp_path):
    with closing(Cluster(tmp_path / "cluster")) as made:
        made.start(3)
        yield made


def wait_stale(endpoint: str) -> None:
    def stale() -> bool:
        with urllib.request.urlopen(f"http://{endpoint}/metrics") as response:
            return b"\ncoordinator_stale 1.0\n" in response.read()

    wait_until(stale, WAIT_S)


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
        file = bootstrap("--server", first)
        callers = [programs.caller(file)]
        callers[0].reaches("a")
        cluster.kill(2)
        cluster.kill(3)
        ends_at = time.monotonic() + OUTAGE_S
        wait_stale(first)
        callers.append(programs.caller(file))
        if language in ("python", "js"):
            callers.append(programs.caller(bootstrap("--endpoints", ",".join(cluster.endpoints))))
        if language == "python":
            callers.append(programs.caller(separate_servers(cluster.endpoints)))
            callers[-1].reaches("a")
        while {each.call() for each in callers} == {"a"} and time.monotonic() < ends_at:
            time.sleep(0.2)
        assert time.monotonic() >= ends_at, "a call has failed"
        cluster.restart(2)
        replace(programs, "a", "b")
        began = time.monotonic()
        wait_until(lambda: {each.call() for each in callers} == {"b"}, WAIT_S)
        print(f"current after {time.monotonic() - began:.1f} s")
        assert time.monotonic() - began < RECOVERY_S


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
        assert callers[-1].call() in ("a", "b", "c")
        began = time.monotonic()
        if language == "python":
            callers.append(programs.caller(separate_servers(fleet.endpoints)))
        for each in callers:
            assert each.reaches("c").keys() <= {"a", "b", "c"}
        print(f"current after {time.monotonic() - began:.1f} s")
        # Those that fell back go on asking the first node.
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
