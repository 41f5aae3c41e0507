"""A callback that is a coroutine is run or refused, never dropped."""

import asyncio
import functools

import pytest

import coordinator_client
from coordinator_client import Balancer, Instance, InvalidArgument, aio
from tests.support.ports import NOWHERE
from tests.support.waiting import until, wait_until


class Recorder:
    def __init__(self):
        self.calls = []

    async def __call__(self, *news):
        self.calls.append(news)


FORMS = {
    "method": lambda recorder: recorder.__call__,
    "object": lambda recorder: recorder,
    "partial": lambda recorder: functools.partial(recorder.__call__),
    "lambda": lambda recorder: lambda news: recorder(news),
    "task": lambda recorder: lambda news: asyncio.create_task(recorder(news)),
}

TAKERS = [
    lambda client, it: client.session(on_lost=it),
    lambda client, it: client.lock("a", on_lost=it),
    lambda client, it: client.rwlock("a", on_lost=it),
    lambda client, it: client.semaphore("a", 1, on_lost=it),
    lambda client, it: client.election("a", on_lost=it),
    lambda client, it: client.election("a").run(it),
    lambda client, it: client.discover("a", on_error=it),
    lambda client, it: client.discover_all(on_error=it),
    lambda client, it: client.cache("a", on_change=it),
    lambda client, it: client.cache("a", on_error=it),
    lambda client, it: client.flags(on_change=it),
    lambda client, it: client.flags(on_stale=it),
    lambda client, it: client.flags(on_error=it),
    lambda client, it: client.config("a", on_change=it),
    lambda client, it: client.config("a", on_error=it),
    lambda client, it: client.delete("a", in_parts=True, progress=it),
    lambda client, it: client.delete("a", in_parts=True, on_part=it),
    lambda client, it: client.save_snapshot("a", progress=it),
]


@pytest.mark.parametrize("form", FORMS)
async def test_on_lost_runs_once(client: aio.Client, form):
    recorder = Recorder()
    lock = client.lock("a", on_lost=FORMS[form](recorder))
    await lock.acquire()
    async with client.session(on_lost=FORMS[form](recorder)) as session:
        lock.session.declare_lost("a test")
        session.declare_lost("a test")
        await until(lambda: recorder.calls == [(lock,), (session,)])


async def test_views_run_coroutines_and_log_their_failures(client: aio.Client, caplog):
    changes, faults = Recorder(), Recorder()

    async def fail(change):
        raise ZeroDivisionError

    async with (
        client.cache("/config/", on_change=fail),
        client.config("a", on_change=changes, on_error=faults),
    ):
        await client.put("/config/a/default.json", '{"b": 1}')
        await until(lambda: changes.calls == [({"b": 1},)])
        await client.put("/config/a/default.json", "{")
        await until(lambda: faults.calls and "ZeroDivisionError" in caplog.text)


async def test_progress_is_awaited(client: aio.Client):
    progress, parts = Recorder(), Recorder()
    await client.put("a")
    await client.delete("a", in_parts=True, progress=progress, on_part=parts)
    assert progress.calls == [(1,)] and len(parts.calls) == 1


def test_what_can_not_run_is_refused_at_once():
    def generator(news):
        yield

    refused = [generator, *(FORMS[form](Recorder()) for form in ("method", "object", "partial"))]
    with coordinator_client.connect(NOWHERE) as client:
        for take in TAKERS:
            for callback in refused:
                with pytest.raises(InvalidArgument, match=r"coroutine function|yield"):
                    take(client, callback)


def test_the_blocking_client_drops_no_returned_coroutine(blocking):
    recorder = Recorder()
    with blocking.session(on_lost=FORMS["lambda"](recorder)) as session:
        session.declare_lost("a test")
        wait_until(lambda: recorder.calls == [(session,)])
    with pytest.raises(InvalidArgument, match="lead returned a coroutine"):
        blocking.election("a").run(FORMS["lambda"](recorder))
    assert blocking.election("a").leader() is None


def test_a_coroutine_is_no_condition():
    instances = (Instance("web", "1", "127.0.0.1", 80),)
    with pytest.raises(InvalidArgument, match="avoid returned a coroutine"):
        Balancer(lambda: instances).pick(avoid=Recorder())
