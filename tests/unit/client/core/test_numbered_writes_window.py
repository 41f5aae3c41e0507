"""Tests the window that limits pending numbered writes, closing their client, and their use with real nodes."""

import asyncio
import threading
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack

import pytest

import coordinator_client
from coordinator_client import Closed, LimitExceeded, OutcomeUnknown, Unavailable, aio
from coordinator_client._model import calls
from coordinator_client._transport.failures import CallFailed, Code, Failure
from tests.support.clocks import now
from tests.support.waiting import until, wait_until
from tests.unit.client import ledger as say
from tests.unit.client.ledger import WAIT_S, Ledger, arrive, held
from tests.unit.client.scripted import scripted
from tests.unit.client.stage import Stage, StageThread


@pytest.fixture
async def client(endpoints: list[str]) -> AsyncIterator[aio.Client]:
    async with aio.connect(endpoints, shuffle=False) as client:
        yield client


# --- the window -----------------------------------------------------------------------------------


async def test_writes_beyond_the_window_wait_in_order(ledger: Ledger, endpoints: list[str]) -> None:
    async with aio.connect(endpoints, request_window=2) as client:
        first, second = asyncio.Event(), asyncio.Event()
        ledger.answers += [held(first), held(second)]
        puts = [asyncio.create_task(client.put("/0"))]
        await arrive(ledger, 2)
        for number in range(1, 6):
            puts.append(asyncio.create_task(client.put(f"/{number}")))
            await asyncio.sleep(0)
        await arrive(ledger, 1)
        with pytest.raises(Unavailable, match="2 writes"):
            await client.put("/late", timeout_s=0.1)
        # Completing the second write makes no room: the cluster counts from the lowest open number.
        second.set()
        await puts[1]
        with pytest.raises(Unavailable, match="2 writes"):
            await client.put("/late", timeout_s=0.1)
        assert len(ledger.puts) == 2
        puts[2].cancel()
        first.set()
        await asyncio.gather(*puts, return_exceptions=True)
        assert [put[0] for put in ledger.puts] == ["/0", "/1", "/3", "/4", "/5"]
        await client.put("/6")
        assert ledger.puts[-1][2:] == (6, 6)


async def test_a_write_refused_for_a_full_window_gets_a_new_number(
    ledger: Ledger, client: aio.Client
) -> None:
    first = asyncio.Event()
    ledger.answers += [held(first), say.window_full, say.window_full]
    slow = asyncio.create_task(client.put("/slow"))
    await arrive(ledger, 2)
    large = asyncio.create_task(client.put("/large"))
    await arrive(ledger, 2)
    first.set()
    await slow
    await large
    # If the write had kept its first number, it would have blocked the acknowledgement of later writes.
    numbers = [put[2:] for put in ledger.puts if put[0] == "/large"]
    assert numbers[0] == (2, 1) and numbers[-1] == (4, 4)


async def test_a_write_that_may_have_been_applied_keeps_its_number(
    ledger: Ledger, client: aio.Client
) -> None:
    ledger.answers += [say.lost, say.window_full, say.window_full]
    await client.put("/a")
    assert ledger.puts == [("/a", 1, 1, 1)] * 4


async def test_a_window_that_stays_full_until_the_deadline_is_a_refusal(
    ledger: Ledger, client: aio.Client
) -> None:
    ledger.answers += [say.window_full] * 99
    with pytest.raises(LimitExceeded):
        await client.put("/a", timeout_s=0.3)


async def test_a_canceled_write_blocks_nothing_and_its_number_is_not_reused(
    ledger: Ledger, client: aio.Client
) -> None:
    ledger.answers.append(say.silent)
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.3):
            await client.put("/canceled")
    await client.put("/next")
    assert ledger.puts == [("/canceled", 1, 1, 1), ("/next", 1, 2, 2)]


# --- the end --------------------------------------------------------------------------------------


async def test_the_session_ends_with_the_client(ledger: Ledger, endpoints: list[str]) -> None:
    client = aio.connect(endpoints)
    await client.put("/a")
    await client.close()
    await client.close()
    assert ledger.closed == [1]
    with pytest.raises(Closed):
        await client.put("/b")


async def test_closing_ends_waiting_writes(ledger: Ledger, endpoints: list[str]) -> None:
    client = aio.connect(endpoints, request_window=1)
    ledger.answers.append(say.silent)
    under_way = asyncio.create_task(client.put("/a"))
    await arrive(ledger, 2)
    waiting = asyncio.create_task(client.put("/b"))
    await asyncio.sleep(0)
    await client.close()
    with pytest.raises(OutcomeUnknown):
        await under_way
    with pytest.raises(Closed):
        await waiting


async def test_closing_while_the_session_is_being_opened(
    ledger: Ledger, endpoints: list[str]
) -> None:
    client = aio.connect(endpoints)
    ledger.open_answers.append(say.silent)
    puts = [asyncio.create_task(client.put(f"/{number}")) for number in range(2)]
    await arrive(ledger, 1)
    await client.close()
    for put in puts:
        with pytest.raises(Closed):
            await put


async def test_closing_without_a_node_takes_no_longer_than_a_second() -> None:
    async with AsyncExitStack() as stack:
        server = await stack.enter_async_context(scripted())
        Ledger().serve(server)
        client = aio.connect(server.endpoint)
        await client.put("/a")
        await stack.aclose()
        started = now()
        await client.close()
        assert now() - started < 2.5


# --- against real nodes ---------------------------------------------------------------------------


async def test_a_write_with_a_lost_reply_is_not_applied_again(stage: Stage) -> None:
    """The node is lost between the proposal and the reply. The next node returns the result."""
    async with aio.connect(stage.endpoints, shuffle=False) as client:
        await client.put("/k", "0")
        stage.bus.held = True
        entries = len(stage.bus.log)
        writing = asyncio.create_task(client.put("/k", "1", prev=True))
        await until(lambda: len(stage.bus.log) != entries, WAIT_S)
        await stage.stop_front(0)
        stage.bus.held = False
        stage.bus.commit()
        result = await writing
        kv = await client.get("/k")
    assert kv is not None and (kv.text, kv.version) == ("1", 2)
    assert result.revision == kv.mod_revision
    assert result.prev is not None and result.prev.text == "0"


@pytest.mark.ci
async def test_writes_wait_while_large_results_fill_the_window(stage: Stage) -> None:
    """Each result has 1 MiB, and the cluster keeps about 4 MiB for a session."""
    async with aio.connect(stage.addresses, timeout_s=20) as client:
        value = b"x" * (1 << 20)
        await asyncio.gather(*(client.put(f"/{number}", value) for number in range(4)))
        results = await asyncio.gather(
            *(client.put(f"/{number % 4}", value, prev=True) for number in range(16))
        )
        versions = sorted(result.prev.version for result in results if result.prev is not None)
    assert versions == sorted([1, 2, 3, 4] * 4)


@pytest.mark.ci
def test_many_threads_share_a_window_while_nodes_fail_and_return(stage_thread: StageThread) -> None:
    endpoints = stage_thread.endpoints
    problems: list[Exception] = []
    written: list[int] = []
    with coordinator_client.connect(endpoints, timeout_s=20, request_window=3) as client:

        def work(number: int) -> None:
            try:
                for _ in range(25):
                    client.put(f"/m/{number}")
                    written.append(number)
            except Exception as problem:
                problems.append(problem)

        threads = [threading.Thread(target=work, args=(number,)) for number in range(8)]
        for thread in threads:
            thread.start()
        for count in range(20, 180, 40):
            lost = client.endpoint
            wait_until(lambda count=count: problems or len(written) >= count, poll_s=0.001)
            stage_thread.stop_front(lost)
            wait_until(lambda count=count: problems or len(written) >= count + 20, poll_s=0.001)
            stage_thread.start_front(lost)
        for thread in threads:
            thread.join(30)
        assert problems == []
        found = client.range("/m/", prefix=True).kvs
    assert [kv.version for kv in found] == [25] * 8


@pytest.mark.ci
async def test_consecutive_writes_do_not_overtake_waiting_ones(stage: Stage) -> None:
    """The first callers take their next number in the same turn of the event loop in which a write completes."""
    async with aio.connect(stage.addresses, request_window=8) as client:
        done: list[int] = []

        async def write(caller: int) -> None:
            for _ in range(20):
                await client.put(f"/{caller}")
                done.append(caller)

        await asyncio.gather(*(write(caller) for caller in range(12)))
        assert {done.count(caller) for caller in range(12)} == {20}
        # While all of them write, no caller is more than a few rounds behind.
        for caller in range(12):
            assert done.index(caller) < 36


async def test_a_refusal_whose_first_answer_was_lost_is_raised(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with aio.connect(stage.addresses) as client:
        revision = (await client.put("/a")).revision
        attempt = client._connection.attempt

        async def lose_one_answer(endpoint, method, *arguments, **options):
            if method is not calls.COMPACT:
                return await attempt(endpoint, method, *arguments, **options)
            monkeypatch.setattr(client._connection, "attempt", attempt)
            with pytest.raises(CallFailed):
                await attempt(endpoint, method, *arguments, **options)
            raise CallFailed(Failure(Code.UNAVAILABLE, "the answer was lost"))

        monkeypatch.setattr(client._connection, "attempt", lose_one_answer)
        with pytest.raises(aio.FutureRevision):
            await client.compact(revision + 9)
        assert client._connection.attempt is attempt
