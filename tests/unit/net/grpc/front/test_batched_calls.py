"""What batches share on the front, and what they must not. `test_batch_twins.py` compares them with single calls."""

import asyncio
import gc
from dataclasses import replace

import pytest

from coordinator.access.identity import Identifier
from coordinator.errors import Status
from coordinator.net import batches
from coordinator.net.grpc.front import connection
from coordinator.net.grpc.front.batched_calls import BatchedCalls
from coordinator.net.rpc import CLIENT
from coordinator.node.reads.barriers import Barriers
from coordinator.state.commands import RevokePermission
from coordinator.state.machine import StateMachine
from coordinator.work.scheduler import SLICE_S, TURN_S
from tests.support.wired_member import (
    APIS,
    ETCD,
    NATIVE,
    PIPELINE,
    WINDOW_BYTES,
    Ask,
    use_up_the_turn,
    wired_member,
)

pytestmark = [pytest.mark.virtual_clock, pytest.mark.usefixtures("work_clock")]

DENIED, OVERDUE = Status.PERMISSION_DENIED.value, Status.DEADLINE_EXCEEDED.value


@pytest.fixture
async def member():
    async with wired_member(connection_unread_bytes_max=10_000) as member:
        yield member


@pytest.fixture
async def client(member):
    return await member.connect()


@pytest.fixture
def get(member) -> Ask:
    return Ask(NATIVE, "range", b"/a/0", token=member.token("ann"))


@pytest.fixture
def put(get) -> Ask:
    return replace(get, kind="put")


def calls_of(patch, owner, name) -> list:
    """Returns a list that gets the arguments of each call of a function."""
    calls, function = [], getattr(owner, name)
    patch.setattr(owner, name, lambda *a, **k: calls.append(a) or function(*a, **k))
    return calls


def codes(answers) -> list:
    return [answer.code for answer in answers]


async def settle() -> None:
    await asyncio.sleep(0.001)


@pytest.mark.parametrize("count", [1, 2, 5])
async def test_a_call_never_waits_for_others(member, client, put, count):
    client.send([put] * count)
    assert member.node.open_proposals == count
    assert len(member.batches) == (count >= batches.CALLS_MIN)


@pytest.mark.parametrize("api", [NATIVE, ETCD])
async def test_a_batch_has_one_identification_and_one_wait(member, client, get, monkeypatch, api):
    get = replace(get, api=api)
    client.send([get])
    await settle()
    identified = calls_of(monkeypatch, Identifier, "__call__")
    waits = calls_of(monkeypatch, Barriers, "wait")
    answers = client.send([get] * 10)
    assert len(client.connection.calls) == 1
    await settle()
    assert (codes(answers), len(identified), len(waits)) == ([0] * 10, 1, 1)
    assert member.node.measures.read.count == 11
    member.assert_nothing_open()


@pytest.mark.parametrize("api", APIS)
async def test_a_batch_has_a_largest_size(member, client, get, api):
    answers = client.send([replace(get, api=api)] * (batches.CALLS_MAX + 5))
    await settle()
    assert [len(batch) for batch in member.batches] == [batches.CALLS_MAX, 5]
    assert set(codes(answers)) == {0}


@pytest.mark.parametrize("step_s", [0, 1e-6])
async def test_another_token_begins_another_batch(member, client, get, step_s):
    tokens = [get.token] * 3 + [member.token("eve")] * 3
    answers = client.send(
        [replace(get, token=each, timeout_s=5 - step_s * n) for n, each in enumerate(tokens)]
    )
    await settle()
    assert (codes(answers), len(member.batches)) == ([0] * 3 + [DENIED] * 3, 2)


async def test_a_later_batch_does_not_join_an_earlier_barrier(member, client, get):
    first = asyncio.Event()
    gates = iter((first, asyncio.Event()))
    member.bus.before_barrier = lambda: next(gates).wait()
    early = client.send([get] * 3)
    await settle()
    late = client.send([get] * 3)
    await settle()
    first.set()
    await settle()
    assert codes(early + late) == [0] * 3 + [None] * 3


async def test_each_call_keeps_its_own_deadline(member, client, get):
    member.hold()
    # The three deadlines are so far apart that no two expire together.
    await asyncio.sleep(1.005 - asyncio.get_running_loop().time() % 1)
    answers = client.send([replace(get, timeout_s=each) for each in (2, 2.009, 1.991)])
    assert len(member.batches) == 1
    await asyncio.sleep(1.99)
    for expected in ([None, None, OVERDUE], [OVERDUE, None, OVERDUE], [OVERDUE] * 3):
        await asyncio.sleep(0.01)
        assert codes(answers) == expected
    member.assert_nothing_open()


async def test_a_put_that_is_reset_at_once_is_not_written(member, client, put):
    answers = client.send([replace(put, key=b"/a/%d" % number) for number in range(4)])
    client.reset(answers[::2])
    await settle()
    written = [member.node.state.get(answer.ask.key) is not None for answer in answers]
    assert written == [False, True, False, True]


async def test_no_barrier_is_asked_for_once_all_reads_are_reset(member, client, get, monkeypatch):
    asked = calls_of(monkeypatch, member.bus.members[0], "read_barrier")
    client.reset(client.send([get] * 3))
    await settle()
    assert not asked
    member.assert_nothing_open()


@pytest.mark.parametrize("api", APIS)
async def test_each_denial_is_audited_with_its_client(member, get, put, api):
    member.hold()
    member.offer(RevokePermission("ann", b"/a/", b"/a0"))
    clients = [await member.connect(), await member.connect()]
    answers = []
    for client in clients:
        for ask in (get, put, replace(put, key=b"/b/0")):
            answers += client.send([replace(ask, api=api)] * 3)
    await settle()
    member.release()
    await settle()
    assert (codes(answers), len(member.batches)) == ([DENIED] * 18, 6)
    assert sorted((each.client, each.action, each.key) for each in member.audited) == [
        (client.host, *denial)
        for client in clients
        for denial in [("read", b"/a/0"), ("write", b"/a/0"), ("write", b"/b/0")]
        for _ in range(3)
    ]


@pytest.mark.parametrize("api", APIS)
async def test_a_put_without_the_right_is_not_even_proposed(member, client, put, api):
    member.hold()
    answers = client.send([replace(put, api=api, key=key) for key in (b"/a/0", b"/b/0", b"/a/1")])
    await settle()
    assert (codes(answers), len(member.batches)) == ([None, DENIED, None], 1)
    assert member.node.open_proposals == 2


async def test_each_call_with_an_expired_token_is_audited(member, client, get):
    get = replace(get, token=member.token("ann", 100))
    client.send([get])
    await asyncio.sleep(0.2)
    answers = client.send([get] * 4)
    await settle()
    assert codes(answers) == [Status.UNAUTHENTICATED.value] * 4
    assert [(each.client, each.result) for each in member.audited] == [
        (client.host, "INVALID_TOKEN")
    ] * 4
    member.assert_nothing_open()


async def test_a_postponed_denial_is_not_audited_for_another_client(member, client, get):
    await member.put(b"/a/0", bytes(20_000))
    other = await member.connect()
    client.set_window(0)
    client.send([get])
    await settle()
    answers = client.send([replace(get, key=b"/b/0")] * 3)
    await settle()
    assert not member.audited
    client.set_window(WINDOW_BYTES)
    # All connections are flushed in the context of the one that asked first, which may be a stream's.
    before = CLIENT.set(other.connection.peer)
    other.connection.schedule_flush()
    CLIENT.reset(before)
    await settle()
    assert codes(answers) == [DENIED] * 3
    assert {each.client for each in member.audited} == {client.host}


@pytest.mark.parametrize("size_bytes", [50, 3_000])
async def test_replies_wait_for_a_client_that_does_not_read(member, client, get, size_bytes):
    await member.put(b"/a/0", bytes(size_bytes))
    client.set_window(0)
    answers = []
    for _ in range(4):
        answers += client.send([replace(get, api=ETCD)] * 60)
        await settle()
    assert not client.closed
    assert client.connection.http2.unsent_total < 10_000 + size_bytes + 100
    client.set_window(WINDOW_BYTES)
    await asyncio.sleep(0.01)
    assert set(codes(answers)) == {0}
    member.assert_nothing_open()


async def test_a_batch_waits_while_the_turn_has_no_time(member, client, put, work_clock):
    use_up_the_turn(work_clock)
    answers = client.send([put] * 4)
    assert member.node.open_proposals == 0
    await settle()
    assert (codes(answers), len(member.batches)) == ([0] * 4, 1)


@pytest.mark.parametrize("local", [False, True])
async def test_costly_reads_keep_to_the_budget(member, client, get, work_clock, monkeypatch, local):
    work_clock.charge(monkeypatch, StateMachine, "range", 0.001)
    with work_clock.turns() as turns:
        answers = client.send([replace(get, local=local)] * 40)
        await settle()
    assert codes(answers) == [0] * 40
    assert max(turns) < 3 * TURN_S


async def test_a_batch_of_reads_gets_no_longer_slice_than_single_reads(
    member, client, get, work_clock, monkeypatch
):
    work_clock.charge(monkeypatch, StateMachine, "range", 0.6 * SLICE_S)
    reads = calls_of(monkeypatch, StateMachine, "range")
    client.send([get] * 20 + [replace(get, key=b"/b/0", token=member.token("bob"))])
    await settle()
    assert [query.selector.key for _, query, *_ in reads].index(b"/b/0") == 2


async def test_calls_that_form_no_batch_are_compared_only_once(client, get, monkeypatch):
    comparisons = calls_of(monkeypatch, connection, "timeouts_of_alike")
    client.send([replace(get, token="")] * 30)
    assert len(comparisons) == 1


@pytest.mark.parametrize("api", APIS)
async def test_batches_leave_no_reference_cycles(member, client, get, put, api):
    get, put = replace(get, api=api, timeout_s=0.1), replace(put, api=api)
    gc.collect()
    gc.disable()
    try:
        for ask in (get, put):
            client.send([ask, ask, replace(ask, key=b"/b/0"), replace(ask, key=b"")])
        await settle()
        member.bus.quorum = False
        answers = client.send([get] * 4)
        if api != PIPELINE:
            client.reset(answers[:2])
        await asyncio.sleep(0.2)
        assert len(member.batches) == 3
        assert not [
            each for each in gc.get_objects() if type(each) in (batches.Batch, BatchedCalls)
        ]
    finally:
        gc.enable()
