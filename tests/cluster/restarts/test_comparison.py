"""After a random history, a node that lived through it answers as a restarted one, and old clients agree with new ones.

The *witness* serves all reads during the history, so its caches are filled, and clients keep copies of its data. In
each round, it also misses some changes and catches up by a snapshot.
"""

import asyncio
import os
import random
import time
from collections.abc import Iterator
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import Any

import pytest

from coordinator_client import aio, errors
from tests.cluster.harness import Cluster
from tests.cluster.lookups import Caller
from tests.cluster.restarts.calls import PASSWORD, RETRY_S, WAIT_S, connect, connect_kazoo, write
from tests.cluster.restarts.copies import copies_of
from tests.cluster.restarts.guards import Trial, draw_cases
from tests.cluster.restarts.history import READABLE, TEAM, History
from tests.cluster.restarts.reads import Looks, look_at, reads_of
from tests.faults.upgrade import SNAPSHOT_INSTALLED
from tests.support.waiting import until

WRITER, WITNESS, RESTARTED = 1, 2, 3
AGREEMENT_S = 30
KIB = 1024
SETTINGS = {
    "LIMITS_LOGINS_PER_S_MAX": 1000,
    # With this limit, a paused node needs a snapshot after a few writes.
    "LIMITS_JOURNAL_SIZE_BYTES_MAX": 256 * KIB,
}


@pytest.fixture(autouse=True)
def settings(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in SETTINGS.items():
        monkeypatch.setenv(f"COORDINATOR_{name}", str(value))


def differences(old: Any, new: Any, path: str) -> Iterator[str]:
    """Yields a line for each part in which two documents differ."""
    if isinstance(old, dict) and isinstance(new, dict):
        for name in old | new:
            yield from differences(old.get(name), new.get(name), f"{path} > {name}")
    elif isinstance(old, list | tuple) and isinstance(new, list | tuple) and len(old) == len(new):
        yield from differences(dict(enumerate(old)), dict(enumerate(new)), path)
    elif old != new:
        yield f"{path}: {old!r:.500} != {new!r:.500}"


def agree(old: Any, new: Any) -> bool:
    """None is the copy of a client that has not got its first answer yet."""
    return old is not None and old == new


async def require_agreement(old: Looks, new: Looks) -> None:
    """Waits until each pair has agreed once. A change may be on its way, but a stale answer stays."""
    ends_s = time.monotonic() + AGREEMENT_S
    while old:
        before, after = await asyncio.gather(look_at(old), look_at({k: new[k] for k in old}))
        old = {name: look for name, look in old.items() if not agree(before[name], after[name])}
        if old and time.monotonic() > ends_s:
            lines = (line for k in old for line in differences(before[k], after[k], k))
            pytest.fail("\n".join((f"old != new: {[*old]}", *lines)), pytrace=False)
        await asyncio.sleep(RETRY_S * bool(old))


async def enable_authentication(cluster: Cluster) -> dict[str, str]:
    """Returns an API token for each of two users. The user `dns` has the permissions of the second."""
    await asyncio.to_thread(cluster.wait_accounts)
    async with aio.connect(cluster.endpoints, timeout_s=WAIT_S) as client:
        for user, role in ("root", "root"), (TEAM, TEAM), ("dns", TEAM):
            await client.add_user(user, PASSWORD)
            if user == role:
                await client.add_role(role)
            await client.grant_role(user, role)
        for prefix in READABLE:
            await client.grant_permission(TEAM, "read", prefix, prefix=True)
        tokens = {user: (await client.create_api_token(user)).secret for user in ("root", TEAM)}
        await client.enable_auth()
    return tokens


class Nodes:
    """Connects to the nodes of a cluster, and makes them lose what they have in memory."""

    def __init__(self, cluster: Cluster, tokens: dict[str, str], folder: Path) -> None:
        self._cluster, self._tokens, self._folder = cluster, tokens, folder

    async def connect(self, number: int, stack: AsyncExitStack) -> dict[str, Caller]:
        node = self._cluster.nodes[number - 1]
        return {user: await connect(node, token, stack) for user, token in self._tokens.items()}

    async def restart(self, number: int) -> None:
        """Restarts a node from a new snapshot, because it would witness the changes in its journal again."""
        async with AsyncExitStack() as stack:
            root = (await self.connect(number, stack))["root"]
            await root.client.save_snapshot(self._folder / "backup")
        await asyncio.to_thread(self._cluster.restart, number)
        await asyncio.to_thread(self._cluster.wait_ready)

    async def leave_witness_behind(self, root: Caller, history: History, kinds: list[str]) -> None:
        """Makes changes while the witness is paused, and so many more that it must catch up by a snapshot."""
        cluster = self._cluster
        snapshots = cluster.log(WITNESS).count(SNAPSHOT_INSTALLED)
        if await asyncio.to_thread(cluster.leader, WAIT_S) == WITNESS:
            with suppress(errors.CoordinatorError):  # Then the others elect a leader.
                await root.client.transfer_leadership(root.node.name)
        cluster.pause(WITNESS)
        for kind in kinds:
            await history.step(kind)
        # These transactions write no key, but are larger than what a leader sends without an acknowledgement.
        never = {"key": "/filler", "version": 1}
        filler = {
            "compare": [never],
            "then": [{"put": {"key": "/filler", "value": "x" * 500 * KIB}}],
        }
        for _ in range(16):
            await write(root, "POST", "/api/v1/txn", filler)
        cluster.resume(WITNESS)
        await until(lambda: cluster.log(WITNESS).count(SNAPSHOT_INSTALLED) > snapshots, WAIT_S)


async def compare(cluster: Cluster, folder: Path, seed: int, secure: bool, rounds: int) -> None:
    chance = random.Random(seed)
    nodes = Nodes(cluster, await enable_authentication(cluster) if secure else {"root": ""}, folder)
    async with AsyncExitStack() as stack:
        root = (await nodes.connect(WRITER, stack))["root"]
        cases = draw_cases(chance)
        before, after = Trial("before", cases, root), Trial("after", cases, root)
        await asyncio.gather(before.prepare(), after.prepare())
        async with AsyncExitStack() as clients:
            writer = (await nodes.connect(WRITER, clients))["root"]
            history = History(chance, writer, await connect_kazoo(writer), secure)
            witness = await nodes.connect(WITNESS, clients)
            old = reads_of(witness) | await copies_of(witness, history.done)

            async def compare_with_restarted() -> None:
                await nodes.restart(RESTARTED)
                async with AsyncExitStack() as new_clients:
                    restarted = await nodes.connect(RESTARTED, new_clients)
                    new = reads_of(restarted) | await copies_of(restarted, history.done)
                    await require_agreement(old, new)

            for number in range(rounds):
                for _ in range(6):
                    await look_at(old)
                    for _ in range(10):
                        await history.step()
                await compare_with_restarted()
                # After a compaction, the witness can't read from history what it has missed.
                missed = [""] * 15 + ["do_compact"] * (number % 2 == 0)
                await nodes.leave_witness_behind(root, history, missed)
                await compare_with_restarted()
        decided = await before.decide()
        for number in WRITER, WITNESS, RESTARTED:
            await nodes.restart(number)
        assert decided == await after.decide() == {case: case.guarded for case in cases}
        if secure:
            await root.client.disable_auth()  # The fixture reads the digests without a login.


def first_seed() -> int:
    seed = int(os.environ.get("SEED") or random.randrange(1 << 30))
    print(f"SEED={seed}")
    return seed


@pytest.mark.ci
@pytest.mark.timeout(300)
async def test_a_short_history(cluster: Cluster, tmp_path: Path) -> None:
    """The seed is fixed, because not every short history meets the stale caches that the mutations plant."""
    await compare(cluster, tmp_path, 1, secure=True, rounds=1)


@pytest.mark.full
@pytest.mark.timeout(600)
@pytest.mark.parametrize("secure", [False, True], ids=["open", "secure"])
@pytest.mark.parametrize("offset", range(10))
async def test_a_long_history(cluster: Cluster, tmp_path: Path, offset: int, secure: bool) -> None:
    await compare(cluster, tmp_path, first_seed() + offset, secure, rounds=2)
