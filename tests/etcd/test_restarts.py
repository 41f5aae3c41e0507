"""Restarts all members one after the other, and compares the errors of clients with those of a real etcd."""

import asyncio
import contextlib
import os
import subprocess
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from coordinator_client.testing.nodes import Nodes
from tests.etcd import peers
from tests.etcd.callers import PREFIX, Callers
from tests.etcd.remote import Remote
from tests.etcd.requests import put
from tests.support.waiting import until

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(900),
    pytest.mark.skipif(
        not peers.installed(),
        reason="etcd is not installed: make test-etcd",
    ),
]

PASSES = 3
SETTLE_S = 0.5
WAIT_S = 10.0
ERRORS_MAX = 3
"""The errors allowed in about 30,000 calls. On a busy machine, a hundred calls fail with a real etcd."""
LAST = "the last one"


@contextmanager
def watching(endpoint: str, output: Path) -> Iterator[None]:
    """Watches the writes of the first client with etcdctl, connected to a single member."""
    words = ("watch", "--prefix", f"{PREFIX.decode()}0/")
    with output.open("wb") as file:
        process = subprocess.Popen(
            ["etcdctl", "--endpoints", endpoint, *words],
            stdout=file,
            stderr=subprocess.STDOUT,
            env={**os.environ, "ETCDCTL_API": "3"},
        )
    try:
        yield
    finally:
        process.kill()
        process.wait()


async def printed(output: Path) -> Counter[str]:
    """Waits until the last value is printed or a timeout passes, and returns how often each line was printed."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(WAIT_S):
            while LAST not in output.read_text():
                await asyncio.sleep(0.05)
    return Counter(output.read_text().splitlines())


async def roll(
    endpoints: Sequence[str], restart: Callable[[int], None], folder: Path
) -> Counter[str]:
    """Restarts every member several times while clients run. Returns their errors, and checks the events."""
    callers = Callers(endpoints)
    outputs = [folder / f"etcdctl-{number}" for number in range(len(endpoints))]
    with ExitStack() as stack:
        async with callers.running():
            for endpoint, output in zip(endpoints, outputs, strict=True):
                stack.enter_context(watching(endpoint, output))
            await asyncio.sleep(2 * SETTLE_S)
            await until(lambda: callers.written, 60)
            watched_from = max(callers.written)
            for number in [*range(len(endpoints))] * PASSES:
                await asyncio.to_thread(restart, number)
                await asyncio.sleep(SETTLE_S)
        with Remote(endpoints[0]) as remote:
            assert remote.call("etcdserverpb.KV/Put", put(PREFIX + b"0/", LAST.encode()))[0] == "OK"
        for output in outputs:
            found = await printed(output)
            if LAST not in found:
                callers.errors[f"etcdctl watch: {' '.join(found)[-100:]}"] += 1
                continue
            expected = {
                value
                for revision, value in callers.written.items()
                if revision > watched_from and value.startswith("0-")
            }
            assert {found[value] for value in expected} == {1}
    for seen in callers.seen:
        assert set(seen.values()) == {1}
    if not any("Watch" in what for what in callers.errors):
        assert all(callers.written.keys() <= seen.keys() for seen in callers.seen)
    print(f"{callers.calls} calls, {len(callers.written)} writes; errors: {dict(callers.errors)}")
    return callers.errors


async def test_restarts_cause_no_more_errors_than_with_etcd(tmp_path: Path) -> None:
    with Nodes(tmp_path / "ours", 3) as nodes:

        def restart(number: int) -> None:
            nodes[number].restart()
            nodes.wait_ready()

        ours = await roll(nodes.endpoints, restart, tmp_path / "ours")
    with peers.Etcds(tmp_path / "etcd", 3) as members:
        theirs = await roll(members.endpoints, members.restart, tmp_path / "etcd")
    assert ours.total() <= min(theirs.total(), ERRORS_MAX), (ours, theirs)
