import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

from coordinator_client import Client, InvalidArgument, OutcomeUnknown, Unavailable, aio
from coordinator_client._async.core.txn import Txn
from coordinator_client._async.recipes import line
from coordinator_client._async.recipes.counter import check_step, parse, sum_of
from tests.support.ports import NOWHERE
from tests.support.waiting import until
from tests.unit.client.losing import Loss, Overtaken
from tests.unit.client.stage import Stage


async def test_a_counter_can_be_changed_and_read(client: aio.Client) -> None:
    counter = client.counter("visits")
    assert await counter.get() == 0
    assert [await counter.add(), await counter.add(5), await counter.add(-8)] == [1, 6, -2]
    assert await client.counter("visits").get() == -2
    kv = await client.get("/counters/visits")
    assert kv is not None and kv.text == "-2"
    await client.delete("/counters/visits")
    assert await counter.add(3) == 3


@pytest.mark.ci
async def test_concurrent_increments_are_exact_and_return_each_sum_once(stage: Stage) -> None:
    clients = [await aio.connect(stage.addresses) for _ in range(4)]
    sums: list[int] = []

    async def count(client: aio.Client) -> None:
        counter = client.counter("c")
        for _ in range(10):
            sums.append(await counter.add())

    await asyncio.gather(*(count(client) for client in clients for _ in range(2)))
    assert sorted(sums) == list(range(1, 81))
    assert await clients[0].counter("c").get() == 80
    for client in clients:
        await client.close()


async def test_a_counter_forgets_the_value_that_the_old_cluster_had_at_the_same_revision(
    stage: Stage, client: aio.Client
) -> None:
    await client.counter("n").add(500)
    old = await client.get("/counters/n")
    await stage.make_anew(None)
    assert old is not None and (await client.put(old.key, "7")).revision == old.mod_revision
    assert await client.counter("n").add() == 8


async def test_a_number_out_of_range_changes_nothing(client: aio.Client) -> None:
    counter = client.counter("c")
    await counter.add(2**63 - 2)
    stale = client.counter("c")
    with pytest.raises(InvalidArgument, match="64 bits"):
        await stale.add(2)
    assert await stale.add(1) == 2**63 - 1
    with pytest.raises(InvalidArgument, match="64 bits"):
        await counter.add(1)
    # The last known value would not allow the addition, but the current one does.
    await stale.add(-10)
    assert await counter.add(1) == 2**63 - 10
    with pytest.raises(InvalidArgument, match="whole number"):
        await counter.add(0.5)  # type: ignore[arg-type]  # wrong on purpose


async def test_a_key_that_is_not_a_number_is_not_changed(client: aio.Client) -> None:
    await client.put("/counters/c", "many")
    for call in (client.counter("c").get, client.counter("c").add):
        with pytest.raises(InvalidArgument, match="'many'"):
            await call()
    kv = await client.get("/counters/c")
    assert kv is not None and kv.text == "many"


@pytest.mark.parametrize("name", ["", "a/b", ".", "-x", "x" * 129, "ä", None])
async def test_names_are_checked_first(name: str) -> None:
    async with aio.connect(NOWHERE) as client:
        with pytest.raises(InvalidArgument, match="counter name"):
            client.counter(name)


async def test_without_a_leader_nothing_is_added(stage: Stage) -> None:
    await stage.elect(None)
    async with aio.connect(stage.addresses) as client:
        with pytest.raises(Unavailable):
            await client.counter("c").add(timeout_s=0.3)
        await stage.elect(1)
        assert await client.counter("c").add() == 1


async def test_an_increment_counts_once_despite_a_lost_reply(client: aio.Client) -> None:
    counter, loss = client.counter("c"), Loss(client)
    for number in range(1, 4):
        loss.left = 2
        assert await counter.add() == number
    assert loss.lost == 6
    assert await counter.get() == 3


def count_transactions(monkeypatch, first=None):
    """Returns a list that grows with each transaction of the client. The first one waits for the event `first`."""
    commit, sent = Txn.commit, []

    async def counted(txn, **options):
        sent.append(txn)
        if first is not None and len(sent) == 1:
            await first.wait()
        return await commit(txn, **options)

    monkeypatch.setattr(Txn, "commit", counted)
    return sent


async def test_callers_of_one_client_do_not_defeat_each_other(client, monkeypatch):
    monkeypatch.setattr(line, "PATIENCE_S", 60)
    sent = count_transactions(monkeypatch)
    sums = await asyncio.gather(*(client.counter("c").add() for _ in range(20)))
    assert sums == list(range(1, 21)) and len(sent) == 20


@pytest.mark.parametrize(
    "fate", ["cancelled", "stuck", "stuck for longer than the others can wait"]
)
async def test_an_increment_that_does_not_end_harms_no_other(client, monkeypatch, fate):
    monkeypatch.setattr(line, "PATIENCE_S", 0.02 if fate == "stuck" else 60)
    go_on = asyncio.Event()
    sent = count_transactions(monkeypatch, go_on)
    timeout_s = 1 if "longer" in fate else 600
    first, second = (asyncio.create_task(client.counter("c").add(100)) for _ in range(2))
    others = asyncio.gather(*(client.counter("c").add(timeout_s=timeout_s) for _ in range(2)))
    await until(lambda: sent)
    second.cancel()
    if fate == "cancelled":
        first.cancel()
    assert sorted(await asyncio.wait_for(others, 10)) == [1, 2]
    go_on.set()
    assert fate == "cancelled" or await first == 102


def test_threads_of_one_client_get_each_sum_once(blocking: Client) -> None:
    with ThreadPoolExecutor(8) as pool:
        sums = pool.map(lambda _: blocking.counter("c").add(), range(16))
        assert sorted(sums) == list(range(1, 17))


async def test_an_increment_without_contention_needs_one_transaction(client: aio.Client) -> None:
    counter, count = client.counter("c"), Overtaken(client, lambda _: False, asyncio.Event().wait)
    assert [await counter.add() for _ in range(5)] == [1, 2, 3, 4, 5]
    assert count.count == 5


async def test_an_overtaken_increment_uses_the_current_value(
    stage: Stage, client: aio.Client
) -> None:
    async with aio.connect(stage.addresses) as other:
        await client.counter("c").add(1)
        Overtaken(client, lambda _: True, lambda: other.counter("c").add(10))
        assert await client.counter("c").add(100) == 111


async def test_a_lost_reply_is_reported_if_writes_are_not_numbered(stage: Stage) -> None:
    async with aio.connect(stage.addresses, numbered_writes=False) as client:
        counter, loss = client.counter("c"), Loss(client)
        loss.left = 1
        with pytest.raises(OutcomeUnknown):
            await counter.add()
        assert await counter.get() == 1


def test_the_blocking_client_has_counters(blocking: Client) -> None:
    counter = blocking.counter("c")
    assert [counter.add(), counter.add(2)] == [1, 3]
    assert counter.get() == 3
    assert repr(counter) == "<Counter c>"


LARGEST, SMALLEST = 2**63 - 1, -(2**63)


@pytest.mark.parametrize("number", [0, 1, -1, 10, LARGEST, SMALLEST])
def test_values_round_trip(number: int) -> None:
    assert parse("/counters/x", str(number).encode()) == number


@pytest.mark.parametrize(
    "value",
    [
        b"",
        b"-",
        b"-0",
        b"01",
        b"+1",
        b" 1",
        b"1_0",
        b"1\n",
        b"x",
        b"9223372036854775808",
        b"9" * 99,
    ],
)
def test_other_values_are_refused(value: bytes) -> None:
    with pytest.raises(InvalidArgument, match="/counters/x holds"):
        parse("/counters/x", value)


def test_sums_stay_within_bounds() -> None:
    assert sum_of(LARGEST - 1, 1) == LARGEST
    assert sum_of(LARGEST, 1) is None
    assert sum_of(SMALLEST, -1) is None


@pytest.mark.parametrize("n", [LARGEST + 1, SMALLEST - 1, 1.5, "1", True])
def test_steps_are_whole_numbers(n: int) -> None:
    with pytest.raises(InvalidArgument):
        check_step(n)
