"""Tests each combination of a fault, the role of the faulty node, and a gateway, on real nodes.

For every gateway, the test checks that

1. the other nodes keep serving;
2. no client gets stale data that is presented as current;
3. no lock has two holders;
4. the faulty node recovers by itself.
"""

import asyncio
import itertools
import json
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from aiohttp import web

from coordinator.server.gateways import GATEWAYS
from coordinator.tools.localcluster.layout import Node
from coordinator_client import aio
from tests.faults.fleet import Fleet
from tests.sick.rows import (
    REFUSALS,
    RETRY_S,
    ROWS,
    TTL_S,
    Answer,
    Holds,
    Metrics,
    Native,
    Row,
    Scene,
)
from tests.sick.troubles import TROUBLES, Trouble

WAIT_S_MAX = 90.0
"""A very generous timeout. The speed of recovery is checked by the simulation and by `make bench`."""

BREAK_S = 5.0
BREAK_TTL_S = 30
"""A client may lose up to two thirds of its TTL, depending on when its last keep-alive was."""

ENVIRONMENT = {
    "COORDINATOR_WEBHOOK_NETWORKS": "127.0.0.0/8",
    "COORDINATOR_REFRESH_NETWORKS": "127.0.0.0/8",
    "COORDINATOR_TIMING_BACKUP_INTERVAL_MS": "3000",
    "COORDINATOR_TIMING_CONSUL_SESSION_TTL_MS_MIN": "1000",
}


def test_every_gateway_has_a_row() -> None:
    assert set(ROWS) == {gateway.name for gateway in GATEWAYS}
    assert all(row.read or row.follow for rows in ROWS.values() for row in rows)


async def eventually(what: str, attempt: Callable[[], Awaitable[Any]]) -> None:
    """Repeats an attempt until its result is not False, and no node refuses it."""
    last: object = None
    try:
        async with asyncio.timeout(WAIT_S_MAX):
            while True:
                try:
                    if (last := await attempt()) is not False:
                        return
                except REFUSALS as error:
                    last = error
                await asyncio.sleep(RETRY_S)
    except TimeoutError:
        pytest.fail(f"{what}: not within {WAIT_S_MAX} s; the last attempt gave {last!r}")


async def for_all(checks: Iterable[Awaitable[None]]) -> None:
    async with asyncio.TaskGroup() as group:
        for check in checks:
            group.create_task(check)


class Client:
    """The clients of one row, on the node that falls sick and on a healthy one."""

    def __init__(self, row: Row, sick: Node, healthy: Node, tasks: set[asyncio.Task[None]]) -> None:
        self.row, self.sick, self.healthy, self._tasks = row, sick, healthy, tasks
        self._followed: list[int] = []
        self._following: asyncio.Task[None] | None = None
        self._holds: dict[str, Holds] = {}

    def _run(self, work: Awaitable[None]) -> asyncio.Task[None]:
        self._tasks.add(task := asyncio.ensure_future(work))
        return task

    async def write(self, writer: aio.Client, value: int) -> None:
        row = self.row
        await eventually(f"{row.name}: write", lambda: row.write(self.healthy, writer, value))

    async def sees(self, node: Node, value: int) -> None:
        async def read() -> bool:
            return await self.row.read(node) == Answer(value)

        if self.row.read:
            await eventually(f"{self.row.name}: {value} on {node.name}", read)

    async def follow(self) -> None:
        """Begins to follow the value on the node that falls sick."""

        async def run() -> None:
            with suppress(*REFUSALS):
                async with aclosing(self.row.follow(self.sick)) as values:
                    async for value in values:
                        self._followed.append(value)

        async def begun() -> bool:
            if self._following is None or self._following.done():
                self._followed.clear()
                self._following = self._run(run())
            return bool(self._followed)

        if self.row.follow:
            await eventually(f"{self.row.name}: follow", begun)

    def contend(self, node: Node) -> None:
        """Takes the lock as soon as it can, and never releases it."""

        async def run() -> None:
            while node.name not in self._holds:
                with suppress(*REFUSALS):
                    async with self.row.lock(node) as holds:
                        self._holds[node.name] = holds
                        await asyncio.Event().wait()
                await asyncio.sleep(RETRY_S)

        if self.row.lock:
            self._run(run())

    async def locked(self, node: Node) -> None:
        async def has_lock() -> bool:
            return node.name in self._holds

        if self.row.lock:
            await eventually(f"{self.row.name}: the lock on {node.name}", has_lock)

    @property
    def holders(self) -> list[str]:
        return [name for name, holds in self._holds.items() if holds()]

    async def gets_stale_data(self, value: int) -> None:
        """Checks that the stale node serves clients who accept stale data, and marks that data as stale."""
        row = self.row
        if row.asks_for_stale or row.serves_last_state:
            answer = await row.read(self.sick)
            assert answer.value == value and (answer.marked or not row.marks), (
                f"{row.name} reads {answer}"
            )

    async def kept_following(self, value: int) -> None:
        """Checks that the stream that was opened earlier delivers a value."""

        async def informed() -> bool:
            assert not self._following.done(), f"{self.row.name}: the stream has ended"
            return value in self._followed

        if self.row.follow and not self.row.reconnects:
            await eventually(f"{self.row.name}: the change", informed)

    async def is_told(self, trouble: Trouble) -> None:
        """Checks what the sick node says after the value has become 2."""
        row = self.row

        async def honest() -> bool:
            if row.serves_last_state and trouble.leaderless:
                try:
                    return (await row.read(self.sick)).value in (1, 2)
                except REFUSALS as error:
                    if trouble.hears and "can't keep up" in str(error):
                        return True
                    raise
            try:
                answer = await row.read(self.sick)
            except REFUSALS:
                return not row.asks_for_stale
            assert answer.value == 2 or not row.linearizable, f"{row.name} reads {answer}"
            return answer.value == 2 or answer.marked

        async def informed() -> bool:
            return self._following.done() or 2 in self._followed

        if row.read:
            await eventually(f"{row.name}: an honest answer", honest)
        if row.follow:
            await eventually(f"{row.name}: the change, or the end of the stream", informed)


@asynccontextmanager
async def scene_of(fleet: Fleet) -> AsyncIterator[Scene]:
    """Starts the nodes with all gateways, and a server for what they send."""

    async def receive(request: web.Request) -> web.Response:
        if request.method == "POST":
            scene.received.append((request.path, await request.text()))
            return web.Response()
        return web.Response(status=200 if scene.values.get(request.path[1:]) == 2 else 503)

    runner = web.ServerRunner(web.Server(receive))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    (backups := fleet.folder / "backups").mkdir()
    for number, node in enumerate(fleet.nodes, 1):
        addresses = (f"--{name}-address={address}" for name, address in node.gateways.items())
        fleet.options[number] = [*addresses, f"--backup-dir={backups}"]
    connector = aiohttp.TCPConnector(limit=0, force_close=True)
    try:
        async with aiohttp.ClientSession(connector=connector) as http:
            scene = Scene(fleet.nodes, http, runner.addresses[0][1], [], backups)
            await fleet.start()
            yield scene
    finally:
        await runner.cleanup()


async def diagnosed(
    scene: Scene, fleet: Fleet, sick: Node, healthy: Node, trouble: Trouble
) -> None:
    """The doctor, the metrics and the log name the member and the cause."""
    row, cause = Row(scene), trouble.cause

    async def problems(node: Node) -> str:
        text, _ = await row.fetch(node.client, "/api/v1/cluster/findings")
        return "\n".join(each["problem"] for each in json.loads(text)["findings"])

    async def named() -> bool:
        own = await problems(sick)
        metrics, _ = await row.fetch(sick.client, "/metrics")
        log = fleet.log_path(fleet.nodes.index(sick) + 1).read_text().splitlines()
        return (
            (cause in own or (trouble.leaderless and "no majority" in own))
            and sick.name in await problems(healthy)
            and any(cause in line and sick.name in line for line in log)
            and any(
                x.startswith("coordinator_trouble") and x[-3:] == "1.0" for x in metrics.split("\n")
            )
        )

    await eventually(f"the diagnosis '{cause}'", named)


@pytest.mark.full
@pytest.mark.timeout(400)
@pytest.mark.parametrize("role", ["leader", "follower"])
@pytest.mark.parametrize("name", TROUBLES)
async def test_a_sick_node_is_no_worse_than_a_dead_one(
    tmp_path: Path, name: str, role: str
) -> None:
    trouble, tasks = TROUBLES[name], set[asyncio.Task[None]]()
    async with AsyncExitStack() as stack:
        # All nodes must be restored with the same addresses, which proxies would change.
        fleet = await stack.enter_async_context(Fleet(tmp_path, 3, name != "restored", ENVIRONMENT))
        scene = await stack.enter_async_context(scene_of(fleet))
        leader = await fleet.wait_leader()
        number = leader if role == "leader" else leader % 3 + 1
        sick, healthy = fleet.nodes[number - 1], fleet.nodes[(leader + 1) % 3]
        writer = await stack.enter_async_context(aio.connect(healthy.client))
        stack.push_async_callback(end, tasks)
        kinds = (Native, *(kind for kinds in ROWS.values() for kind in kinds))
        clients = [Client(kind(scene), sick, healthy, tasks) for kind in kinds]

        await for_all(each.write(writer, 1) for each in clients)
        await for_all(each.sees(sick, 1) for each in clients)
        await writer.save_snapshot(fleet.folder / "backup")
        for each in clients:
            each.contend(sick)
        await for_all(check for each in clients for check in (each.follow(), each.locked(sick)))

        doubled: list[str] = []
        async with trouble.strike(fleet, number):
            # After a restore, holders can't know anything before they reach a node, or their TTL is over.
            watching = watch_holders(clients, doubled, 0.0 if trouble.cause else TTL_S)
            tasks.update(map(asyncio.ensure_future, (watching, keep_writing(writer))))
            for each in clients:
                each.contend(healthy)
            await for_all(each.write(writer, 2) for each in clients)
            await for_all(each.is_told(trouble) for each in clients)
            await for_all(each.sees(healthy, 2) for each in clients)
            if trouble.cause:
                await diagnosed(scene, fleet, sick, healthy, trouble)
            if trouble.cause and name != "starved":
                # Whether the others get more CPU time than a starved leader depends on this machine.
                await fleet.wait_until(
                    lambda: leads_not(fleet, number), WAIT_S_MAX, "the sick node leads"
                )
            if trouble.ends_sessions:
                await for_all(each.locked(healthy) for each in clients)
                await for_all(sole_holder(each) for each in clients)

        await for_all(each.sees(sick, 2) for each in clients)
        await for_all(each.follow() for each in clients)
        await eventually("readiness", lambda: Row(scene).fetch(sick.client, "/readyz"))
        assert not doubled
        assert not [task.exception() for task in tasks if task.done() and task.exception()]
        await end(tasks)
        await fleet.wait_digests_equal()
        assert not fleet.ended
        assert not [n for n in fleet.numbers if "Traceback" in fleet.log_path(n).read_text()]


@pytest.mark.full
@pytest.mark.timeout(400)
@pytest.mark.parametrize("role", ["leader", "follower"])
async def test_nobody_loses_anything_in_a_short_break(tmp_path: Path, role: str) -> None:
    """No node reaches another for five seconds. The clients use one node, and others wait for their locks."""
    tasks = set[asyncio.Task[None]]()
    async with AsyncExitStack() as stack:
        fleet = await stack.enter_async_context(Fleet(tmp_path, 3, True, ENVIRONMENT))
        scene = await stack.enter_async_context(scene_of(fleet))
        scene.ttl_s = BREAK_TTL_S
        leader = await fleet.wait_leader()
        number = leader if role == "leader" else leader % 3 + 1
        node, other = fleet.nodes[number - 1], fleet.nodes[(leader + 1) % 3]
        writer = await stack.enter_async_context(aio.connect(other.client))
        stack.push_async_callback(end, tasks)
        kinds = (Native, *(kind for kinds in ROWS.values() for kind in kinds))
        clients = [Client(kind(scene), node, other, tasks) for kind in kinds]
        await for_all(each.write(writer, 1) for each in clients)
        await for_all(each.sees(node, 1) for each in clients)
        for each in clients:
            each.contend(node)
        await for_all(check for each in clients for check in (each.follow(), each.locked(node)))
        for each in clients:
            each.contend(other)
        lost: set[str] = set()
        tasks.update(map(asyncio.ensure_future, (watch_locks(clients, lost), keep_writing(writer))))

        async def is_stale() -> bool:
            return (await Metrics(scene).read(node)).marked

        fleet.links.stall(itertools.permutations(fleet.numbers, 2))
        loop = asyncio.get_running_loop()
        ends_at = loop.time() + BREAK_S
        await eventually("the node is stale", is_stale)
        await for_all(each.gets_stale_data(1) for each in clients)
        stack.callback(loop.call_at(ends_at, fleet.links.heal).cancel)

        await for_all(each.write(writer, 2) for each in clients)
        await for_all(each.sees(node, 2) for each in clients)
        await for_all(each.kept_following(2) for each in clients)
        assert not lost
        assert not [task.exception() for task in tasks if task.done() and task.exception()]
        assert not [n for n in fleet.numbers if "Traceback" in fleet.log_path(n).read_text()]


async def watch_locks(clients: list[Client], lost: set[str]) -> None:
    """Records each lock that its first holder loses or shares with another holder, even for a moment."""
    while True:
        lost |= {c.row.name for c in clients if c.row.lock and c.holders != [c.sick.name]}
        await asyncio.sleep(0.02)


async def leads_not(fleet: Fleet, number: int) -> bool:
    return await fleet.leader() not in (None, number)


async def sole_holder(client: Client) -> None:
    async def gave_up() -> bool:
        return client.sick.name not in client.holders

    await eventually(f"{client.row.name}: the first holder gives up", gave_up)


async def watch_holders(clients: list[Client], doubled: list[str], after_s: float) -> None:
    await asyncio.sleep(after_s)
    while not doubled:
        doubled += [each.row.name for each in clients if len(each.holders) > 1]
        await asyncio.sleep(0.02)


async def keep_writing(writer: aio.Client) -> None:
    """Writes continuously, because a disk fault shows only when the disk is used."""
    while True:
        with suppress(aio.CoordinatorError):
            await writer.put("/load")
        await asyncio.sleep(0.1)


async def end(tasks: set[asyncio.Task[None]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
    tasks.clear()
