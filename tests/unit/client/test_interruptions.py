"""Interrupts each program at its first step, then at its second, and so on. No interruption may leak anything."""

import asyncio
import contextlib
import itertools
import threading

import pytest

import coordinator_client
from coordinator_client import CoordinatorError, aio
from coordinator_client._async.core.session import Session as AsyncSession
from coordinator_client._sync.core.session import Session as BlockingSession
from coordinator_client._transport.failures import Backoff, CallFailed
from tests.support import waiting
from tests.support.waiting import until
from tests.unit.client.interruptions import faults
from tests.unit.client.interruptions.faults import Fault, Recorded, Stop, TimeLimit
from tests.unit.client.interruptions.programs import HOLD_NOTHING, ROWS, TTL_S, Given, Row

SETTLE_S = 10
WORKERS = tuple(
    f"coordinator-{name}"
    for name in ("register", "discover", "cache", "flag", "config", "keep-", "watches")
)
"""The background work of the objects that programs open."""


def workers() -> dict[object, str]:
    found = {task: task.get_name() for task in asyncio.all_tasks()}
    found |= {thread: thread.name for thread in threading.enumerate()}
    return {
        worker: name
        for worker, name in found.items()
        if name.startswith(WORKERS) and name != "coordinator-keep-alive-answers"
    }


class Bench:
    """A client that stays open while programs use it, and another one that looks at the cluster."""

    def __init__(self, stage, other, folder, opened, blocking, transport) -> None:
        self.stage, self.other, self.folder, self.opened = stage, other, folder, opened
        self.blocking, self.transport = blocking, transport
        self.called, self.clients, self.names = set(), [], itertools.count()

    def connect(self):
        connect = coordinator_client.connect if self.blocking else aio.connect
        self.clients.append(connect(self.stage.endpoints[0], transport=self.transport))
        return Recorded(self.clients[-1], self.called)

    async def __aenter__(self):
        self.client = self.connect()
        await self.other.put("/key")
        await faults.run(self.client.put("/key"), self.blocking)
        self.session = (await faults.run(self.client.session(TTL_S).open(), self.blocking)).target
        self.owned = {session.id for session in await self.other.sessions()}
        self.workers = workers()
        return self

    async def __aexit__(self, *exception):
        for client in self.clients:
            await faults.run(Recorded(client, set()).close(), self.blocking)

    async def left_behind(self, fault) -> list[str]:
        node = self.stage.bus.nodes[0]
        left = ["a watch"] * node.watch_count + ["a subscriber"] * node._channels.subscriber_count
        left += [name for worker, name in workers().items() if worker not in self.workers]
        left += ["an open client" for each in self.clients[1:] if not each._connection.closed]
        if left:
            return left
        # A client that was closed during an outage can only leave its sessions to their TTL.
        may_remain = len(self.clients) > 1 and fault.error is CallFailed
        for id in {session.id for session in await self.other.sessions()} - self.owned:
            with contextlib.suppress(aio.SessionNotFound):
                session = await self.other.get_session(id)
                if (session.keys or id in self.opened) and not may_remain:
                    left.append(f"a session for {dict(session.metadata)} with {session.keys}")
                else:
                    # The client has never learned the session's id, so it does not renew it.
                    await self.other.close_session(id)
        renewed = {
            id for each in self.clients[0]._connection.keep_alives.all for id in each._on_lost
        }
        left += ["keep-alives"] * len(renewed - self.owned)
        return left + list((await self.other.get_session(self.session.id)).keys)

    async def attempt(self, row, fault) -> None:
        name = f"name-{next(self.names)}"
        given = Given(self.client, self.session, self.connect, name, self.folder)
        later = row.prepare and await row.prepare(self.other, name)

        async def take_part():
            if later:
                await until(lambda: fault.ended or self.stage.bus.nodes[0].watch_count)
                await later()

        expected = CoordinatorError if fault.error is CallFailed else fault.error
        partner = asyncio.create_task(take_part())
        try:
            await faults.run(row.program(given), self.blocking, fault)
        except expected as error:
            # Keep the error and its frames alive, so that no finalizer does the cleanup.
            self.kept = error
            assert fault.steps >= fault.step
        else:
            assert fault.error is CallFailed or fault.steps < fault.step, f"{fault} was swallowed"
        finally:
            fault.ended = True
            await partner
        left = ["no answer"]

        async def clean():
            left[:] = await self.left_behind(fault)
            return not left

        with contextlib.suppress(TimeoutError):
            await until(clean, SETTLE_S)
        assert not left, f"{left} after {fault}"

    async def sweep(self, row, error, after, repeated) -> None:
        for step in itertools.count(1):
            fault = Fault(error, after, repeated, step)
            await self.attempt(row, fault)
            if fault.steps < step:
                return


@pytest.fixture
def bench(stage, client, tmp_path, monkeypatch):
    monkeypatch.setattr(Backoff, "FIRST_S", 0.001)
    monkeypatch.setattr(waiting, "POLL_S", 0.001)
    opened, waits_with_mutex = set(), []
    for kind in (AsyncSession, BlockingSession):

        def start(session, *arguments, original=kind._start_keep_alive, **named):
            opened.add(session.id)
            original(session, *arguments, **named)

        monkeypatch.setattr(kind, "_start_keep_alive", start)

    def make(blocking, transport=None, *, main_thread=False):
        waits_with_mutex.append(faults.install(monkeypatch, main_thread=main_thread))
        return Bench(stage, client, tmp_path, opened, blocking, transport)

    yield make
    assert not any(waits_with_mutex), waits_with_mutex[0][0]


KINDS = [
    ("interrupt", "before", "repeatedly"),
    ("fail", "after", "repeatedly"),
    ("interrupt", "after", "once"),
    ("fail", "before", "repeatedly"),
    ("interrupt", "before", "once"),
    ("interrupt", "after", "repeatedly"),
    ("fail", "before", "once"),
    ("fail", "after", "once"),
]
"""The most revealing faults come first."""


def cases():
    """Yields the cases.

    The run before a merge tries only the first kinds of faults. A full run adds the other kinds, and the variants of
    each program.
    """
    for name, transport in itertools.product(ROWS, ("http2", "grpcio")):
        variant = name.endswith("_explicit") and name != "claim_explicit"
        count = 0 if variant else {"http2": 2, "grpcio": 1}[transport]
        for mark, kinds in ((pytest.mark.ci, KINDS[:count]), (pytest.mark.full, KINDS[count:])):
            if kinds:
                id = f"{name}-{transport}-{mark.name}"
                yield pytest.param(name, transport, kinds, marks=mark, id=id)


@pytest.mark.parametrize("blocking", [False, True], ids=["asyncio", "blocking"])
@pytest.mark.parametrize(("name", "transport", "kinds"), list(cases()))
async def test_nothing_is_left_behind(bench, name, transport, kinds, blocking):
    async with bench(blocking, transport) as running:
        for what, when, how_often in kinds:
            repeated = how_often == "repeatedly"
            interruption = (Stop if repeated else TimeLimit) if blocking else asyncio.CancelledError
            error = CallFailed if what == "fail" else interruption
            await running.sweep(ROWS[name], error, when == "after", repeated)


@pytest.mark.ci
@pytest.mark.parametrize("name", [name for name in ROWS if not name.endswith("_explicit")])
async def test_nothing_is_left_behind_by_the_main_thread(bench, name):
    async with bench(blocking=True, main_thread=True) as running:
        await running.sweep(ROWS[name], TimeLimit, after=False, repeated=False)


@pytest.mark.parametrize("blocking", [False, True], ids=["asyncio", "blocking"])
async def test_dropped_streams_are_ended(bench, blocking):
    async def program(given):
        await given.client.watch("/key").open()
        await given.client.subscribe("news").open()
        await given.client.election("a").observe().next()

    async with bench(blocking) as running:
        await running.attempt(Row(program), Fault(Stop, False, False, step=1000))


@pytest.mark.ci
@pytest.mark.parametrize(
    ("name", "error", "after"),
    [
        ("lock", asyncio.CancelledError, False),
        ("lock", Stop, False),
        ("session", CallFailed, False),
        ("claim_explicit", asyncio.CancelledError, True),
        ("watch", asyncio.CancelledError, False),
        ("flags", asyncio.CancelledError, False),
        ("client_with_lock", asyncio.CancelledError, False),
    ],
)
async def test_a_few_programs(bench, name, error, after):
    async with bench(blocking=error is Stop) as running:
        await running.sweep(ROWS[name], error, after, repeated=True)


@pytest.mark.ci
async def test_every_operation_has_a_row(bench):
    async with bench(blocking=False) as running:
        running.called.clear()
        for row in ROWS.values():
            await running.attempt(row, Fault(Stop, False, False, step=1))
    public = {f"{kind}.{name}" for kind in aio.__all__ for name in faults.operations(kind)}
    exempt = {f"{kind}.{name}" for kind, names in HOLD_NOTHING.items() for name in names.split()}
    assert public - running.called == exempt
