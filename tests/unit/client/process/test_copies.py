"""Tests processes that were paused, or copied without a noticeable fork, such as restored checkpoints and clones."""

import asyncio
import contextlib
import itertools
import os
import time

import pytest

import coordinator_client
from coordinator.state.commands import Put, RequestId, UseVersion, Write
from coordinator.state.model import NONCES_VERSION
from coordinator_client import CoordinatorError, FenceStale, OutcomeUnknown, SessionLost, aio
from coordinator_client._async.core import watch_stream
from coordinator_client._async.recipes.lock import maybe_held, still_held
from coordinator_client._model import calls
from coordinator_client._process import clock, forks
from coordinator_client._transport import io_async
from coordinator_client._transport.choice import HTTP2
from coordinator_client._transport.failures import CallFailed, Code, Failure
from coordinator_client._transport.pipelining import PipelinedCall
from coordinator_client.pb import common_pb2, kv_pb2, session_pb2
from tests.support.waiting import idle, soon, until
from tests.unit.client.children import Child, in_child, without_hooks


async def use_nonces(stage):
    await stage.bus.nodes[0].propose(UseVersion(NONCES_VERSION), soon())


@pytest.fixture
async def client(stage, client):
    await use_nonces(stage)
    await client.put("/before")
    return client


async def copy_writes(stage, client, count=1):
    """Makes the writes of a copy of this client, which are applied first."""
    numbering = client._writes._numbering
    for number in range(numbering.numbers._next, numbering.numbers._next + count):
        request = RequestId(numbering.session.id, number, number, 1)
        await stage.bus.nodes[0].propose(Write(Put(b"/copy", b""), request), soon())
    return numbering.session.id


# --- the cluster refuses the second write with a number ---------------------------------------------


@pytest.mark.parametrize("count", [1, 3], ids=["used", "acknowledged"])
async def test_a_write_goes_on_under_a_new_session(stage, client, count, caplog):
    shared = await copy_writes(stage, client, count)
    written = await client.put("/own", "mine")
    found = await client.get("/own")
    assert (found.text, found.version, found.mod_revision) == ("mine", 1, written.revision)
    assert client._writes._numbering.session.id != shared
    assert (await client.get_session(shared)).id == shared, "the copy still needs it"
    assert caplog.text.count("is a copy of the other") == 1


async def test_a_write_is_not_repeated_if_a_copy_acknowledged_its_lost_answer(
    stage, client, monkeypatch
):
    connection = client._connection

    async def attempt(endpoint, method, *arguments, real=connection.attempt, **named):
        reply = await real(endpoint, method, *arguments, **named)
        if method is not calls.PUT:
            return reply
        monkeypatch.setattr(connection, "attempt", real)
        await copy_writes(stage, client)
        raise CallFailed(Failure(Code.UNAVAILABLE, "the connection broke"))

    monkeypatch.setattr(connection, "attempt", attempt)
    with pytest.raises(OutcomeUnknown):
        await client.put("/own")
    assert (await client.get("/own")).version == 1


async def test_of_two_copies_of_a_holder_only_the_first_to_write_keeps_the_lock(stage, client):
    losses = []
    lock = client.lock("job", on_lost=losses.append)
    await lock.acquire()
    key, guard = lock.key, lock.guard()
    await copy_writes(stage, client)
    with pytest.raises(SessionLost, match="nothing was written"):
        await client.txn().when(guard).then(aio.Put("/guarded")).commit()
    assert losses == [lock] and not lock.held and "copy" in lock.lost_reason
    with pytest.raises(FenceStale):
        await lock.guarded_put("/guarded")
    assert not await lock.release()
    assert await client.get("/guarded") is None
    assert await client.get(key) is not None, "the copy still holds it"


async def test_a_contender_whose_number_is_taken_contends_anew(stage, client):
    await copy_writes(stage, client)
    async with client.lock("job") as lock:
        (contender,) = (await client.range("/locks/job/", prefix=True)).kvs
        assert (contender.key, contender.create_revision) == (lock.key, lock.fence)


async def test_an_instance_stays_listed_under_a_new_session(stage, client):
    async with client.register("web", "127.0.0.1", 80) as mine:
        (before,) = await client.instances("web")
        await copy_writes(stage, client)
        await client.put("/own")
        await until(lambda: mine.registered and mine.instance.session != before.session)
        (after,) = await client.instances("web")
        assert after.create_revision == before.create_revision


async def test_writes_without_a_nonce_are_told_apart_by_their_content(client):
    """Programs in other languages send writes without a nonce."""

    async def put(value, below=0):
        number = common_pb2.RequestId(session=session.id, sequence=1, acknowledged_below=below)
        request = kv_pb2.PutRequest(key=b"/k", value=value, request=number)
        return (await client._connection.call(calls.PUT, request, safe=True)).header.revision

    async with client.session(10) as session:
        assert await put(b"a") == await put(b"a", below=1)
        with pytest.raises(aio.RequestRefused) as refused:
            await put(b"b")
        assert refused.value.reason == "REQUEST_REUSED"


async def test_the_answer_to_another_write_is_not_taken_for_the_own(client, monkeypatch):
    """Forks that share a connection can read each other's answers."""
    connection = client._connection
    foreign = [kv_pb2.PutResponse(header=common_pb2.ResponseHeader(revision=99, nonce=1))]

    async def attempt(*arguments, real=connection.attempt, **named):
        return foreign.pop() if foreign else await real(*arguments, **named)

    monkeypatch.setattr(connection, "attempt", attempt)
    assert (await client.put("/own")).revision == (await client.get("/own")).mod_revision


@pytest.mark.usefixtures("front_only")
@pytest.mark.parametrize("operation", ["get", "refused get", "condition", "session"])
def test_the_answer_to_a_call_of_a_copy_is_not_taken_for_the_own(
    stage_thread, monkeypatch, operation
):
    """A copy sends a call on the stream that both have inherited, and this process reads both answers."""
    theirs, own = {
        "get": (("range", kv_pb2.RangeRequest(selector={"key": b"/theirs"})), finds_own_key),
        "refused get": (("range", kv_pb2.RangeRequest(revision=-1)), finds_own_key),
        "condition": (("txn", kv_pb2.TxnRequest()), fails_a_false_condition),
        "session": (("session_open", session_pb2.SessionOpenRequest(ttl_ms=9000)), opens_its_own),
    }[operation]
    with coordinator_client.connect(stage_thread.stage.endpoints[0], transport=HTTP2) as client:
        client.put("/theirs", "theirs")
        client.put("/own", "own")
        (link,) = client._connection._links.values()
        pipeline = link._pipeline

        def call_in_copy():
            pipeline._calls.add(PipelinedCall(*theirs, 10, None), 0)
            return pipeline._calls.take(0)

        foreign = [in_child(call_in_copy)]

        def take(now_s, real=pipeline._calls.take):
            return foreign.pop() if foreign else real(now_s)

        monkeypatch.setattr(pipeline._calls, "take", take)
        assert own(client) and not foreign


def finds_own_key(client):
    return client.get("/own").text == "own"


def fails_a_false_condition(client):
    return not client.txn().when(aio.Key("/own").missing()).commit().succeeded


def opens_its_own(client):
    with client.session(5) as session:
        return client.get_session(session.id).ttl_s == 5


@pytest.mark.ci
@pytest.mark.usefixtures("front_only")
def test_forks_that_notice_nothing_lose_no_write_and_share_no_lock(stage_thread, monkeypatch):
    stage_thread.run(lambda: use_nonces(stage_thread.stage))
    client = coordinator_client.connect(stage_thread.addresses, transport=HTTP2, timeout_s=4)
    # Skip the comparison of endpoints. A thread would run it now, and a fork would copy that thread's locks.
    client._connection.cluster.compared = True
    client.put("/before")
    without_hooks(monkeypatch)
    start, starter = os.pipe()

    def work():
        forks.mark[0] = 1
        # Wait until all children are forked. The answers to an earlier child wake the parent's thread, and a fork would
        # copy the locks that it holds.
        os.read(start, 1)
        written, tenures = [], []
        for number in range(3):
            with contextlib.suppress(CoordinatorError), client.lock("job", ttl_s=3) as lock:
                began = time.monotonic()
                written.append(client.put(f"/writes/{os.getpid()}-{number}").key)
                if (ended := time.monotonic()) and lock.held:
                    tenures.append((began, ended, lock.fence))
        assert forks.generation() == generation
        return written, tenures

    generation = forks.generation()
    with client:
        children = [Child(work) for _ in range(3)]
        # The extra bytes are for children that replace crashed children.
        os.write(starter, bytes(100))
        results = [child.result() for child in children]
        os.close(start)
        os.close(starter)
        stored = {kv.key for kv in client.range("/writes/", prefix=True).kvs}
    assert all(written and stored >= set(written) for written, _ in results)
    tenures = sorted(tenure for _, found in results for tenure in found)
    assert len(tenures) > 1
    for (_, ended, fence), (began, _, next_fence) in itertools.pairwise(tenures):
        assert ended <= began and fence < next_fence


# --- the client's clocks ----------------------------------------------------------------------------


@pytest.fixture
def step_clock(monkeypatch):
    """Returns a function that moves the time of day."""
    monkeypatch.setattr(clock, "_jumps", clock._Jumps())

    def step(seconds):
        before = clock._time_of_day
        monkeypatch.setattr(clock, "_time_of_day", lambda: before() + seconds)

    return step


def cut_streams(client):
    """Cancels the keep-alive streams.

    A restored process finds its connections closed, or still in use by the original process.
    """
    for keep_alive in client._connection.keep_alives.all:
        (keep_alive._stream or keep_alive._unused[0]).cancel()


async def test_a_restored_process_gives_up_its_sessions(step_clock, client):
    lock = client.lock("job")
    await lock.acquire()
    key, shared = lock.key, client._writes._numbering.session.id
    step_clock(3600)
    cut_streams(client)
    assert not lock.held
    with pytest.raises(FenceStale):
        await lock.guarded_put("/guarded")
    await client.put("/own")
    assert client._writes._numbering.session.id != shared
    assert await lock.lost.wait(5) and "checkpoint" in lock.lost_reason
    assert not maybe_held(lock)
    assert not await lock.release() and await client.get(key) is not None


@pytest.mark.parametrize("numbered", [True, False])
@pytest.mark.parametrize("first", ["write", "release"])
async def test_a_restored_process_does_not_act_as_the_holder(step_clock, stage, numbered, first):
    async with aio.connect(stage.addresses, numbered_writes=numbered) as client:
        lock = client.lock("job")
        await lock.acquire()
        key = lock.key
        step_clock(3600)
        cut_streams(client)
        if first == "write":
            with pytest.raises(aio.Unavailable, match="nothing was written"):
                await client.txn().when(lock.guard()).then(aio.Put("/guarded")).commit()
        assert not await lock.release()
        assert await client.get(key) is not None and await client.get("/guarded") is None


@pytest.mark.ci
@pytest.mark.parametrize("steps", [[12], [-3600, 3600, 86400]])
async def test_a_step_of_the_clock_takes_nothing_from_a_healthy_holder(step_clock, client, steps):
    election = client.election("boss")
    await election.campaign("me")
    async with (
        client.lock("job") as lock,
        client.session() as session,
        client.register("web", "127.0.0.1", 80) as mine,
    ):
        before = {each.id for each in await client.sessions()}
        for seconds in steps:
            step_clock(seconds)
            assert lock.held == election.held == (seconds < 0)
            await session.put("/owned")
            await lock.guarded_put("/guarded")
            assert lock.held and election.held and mine.registered
        assert {each.id for each in await client.sessions()} == before
    assert await election.resign()


async def test_a_leader_that_works_while_it_holds_goes_on_after_a_step(step_clock, client):
    fences = []

    async def lead(election):
        fences.append(election.fence)
        if len(fences) == 1:
            step_clock(12)
        return "done" if election.held else "interrupted"

    assert await client.election("boss").run(lead) == "done"
    assert len(fences) == 2


async def test_a_lock_changes_hands_right_after_a_step(step_clock, client):
    first, second = client.lock("job"), client.lock("job")
    await first.acquire()
    step_clock(12)
    assert await still_held(first)
    step_clock(12)
    assert await first.release()
    step_clock(12)
    await second.acquire(0)
    assert second.held and await second.release()


async def test_a_stream_that_ends_before_its_first_use_is_replaced(step_clock, stage):
    """A stream can end unused if its node restarts, or if a proxy closes it as idle."""
    async with (
        aio.connect(stage.addresses, numbered_writes=False) as client,
        client.lock("job", ttl_s=600) as lock,
    ):
        cut_streams(client)
        await until(lambda: lock.session.endpoint)
        step_clock(12)
        assert await still_held(lock)


async def test_after_a_step_a_slow_node_has_the_rest_of_the_ttl(step_clock, client, monkeypatch):
    async with client.lock("job", ttl_s=60) as lock:
        step_clock(12)
        await until(lambda: lock.held)
        stream, answers = lock.session._keep_alive._stream, []
        deliver, stream.intercept = stream.intercept, answers.append
        step_clock(12)
        asking = asyncio.create_task(still_held(lock))
        await until(lambda: answers)
        monkeypatch.setattr(io_async, "now_s", lambda: clock.now_s() + 3)
        await idle(2 * clock.LAST_LOOK_S)
        assert maybe_held(lock) and not lock.held
        stream.intercept = deliver
        deliver(answers.pop())
        assert await asking


async def test_after_a_step_only_the_answer_to_a_later_keep_alive_counts(step_clock, client):
    async with client.lock("job") as lock:
        step_clock(12)
        await until(lambda: lock.held)
        keep_alive, answers = lock.session._keep_alive, []
        deliver, keep_alive._stream.intercept = keep_alive._stream.intercept, answers.append
        keep_alive._schedule.renew_all(io_async.now_s())
        keep_alive.wake()
        await until(lambda: answers)
        step_clock(12)
        # The answer is overdue, too, but another node could not confirm the session.
        keep_alive._schedule._requests[0].timeout = clock.PauseAwareTimeout(0, 0)
        assert not lock.held
        await until(lambda: not keep_alive._woken)
        deliver(answers.pop())
        await until(lambda: answers)
        assert not lock.held
        deliver(answers.pop())
        await until(lambda: lock.held)


@pytest.mark.ci
@pytest.mark.parametrize("steps", [[5], [5, 5, 5], [-3600]])
async def test_corrections_of_the_clock_lose_nothing(step_clock, client, steps):
    async with client.lock("job") as lock, client.cache("/c/") as cache:
        for seconds in steps:
            step_clock(seconds)
            assert lock.held and not cache.stale


@pytest.mark.ci
@pytest.mark.parametrize("pause", ["frozen", "restored"])
async def test_after_a_long_pause_nothing_old_is_shown_as_current(
    step_clock, client, monkeypatch, pause
):
    await client.put("/config/app/default.yaml", "size: 1")
    async with (
        client.cache("/c/") as cache,
        client.discover("web") as view,
        client.flags() as flags,
        client.config("app") as config,
        client.watch("/c/", prefix=True) as watch,
    ):
        views = cache, view, flags, config
        assert not any(each.stale for each in views)
        if pause == "restored":
            step_clock(3600)
        else:
            monkeypatch.setattr(io_async, "now_s", lambda: clock.now_s() + watch_stream.PAUSE_S + 1)
        assert all(each.stale for each in views)
        await (
            client.txn()
            .then(aio.Put("/c/new"), aio.Put("/config/app/default.yaml", "size: 2"))
            .commit()
        )
        await until(lambda: not cache.stale)
        assert "/c/new" in cache
        await until(lambda: not config.stale)
        assert config.properties["size"] == 2
        await until(lambda: not view.stale and not flags.stale)
        assert [event.key for event in (await watch.next(5)).events] == [b"/c/new"]
