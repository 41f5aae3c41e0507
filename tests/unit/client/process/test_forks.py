"""Clients in a forked process: the child gets its own connections and sessions, and the parent is not affected."""

import asyncio
import os
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import coordinator_client
from coordinator_client import (
    Client,
    Closed,
    DeadlineExceeded,
    FenceStale,
    NotUsableHere,
    SessionLost,
    aio,
)
from coordinator_client._process import forks
from coordinator_client._transport.choice import HTTP2
from tests.support.ports import NOWHERE
from tests.unit.client.children import ATTEMPTS_MAX, Child, in_child, without_hooks
from tests.unit.client.stage import Stage, StageThread

pytestmark = pytest.mark.usefixtures("front_only")

WAIT_S = 10


@pytest.fixture(autouse=True, params=["told", "not told"])
def hooks(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "not told":
        without_hooks(monkeypatch)


def request_sessions(client: Client) -> set[int]:
    return {s.id for s in client.sessions() if s.metadata == {"purpose": "numbered writes"}}


@pytest.mark.ci
def test_every_acknowledged_write_of_every_process_is_stored(blocking: Client) -> None:
    blocking.put("/before")
    own = request_sessions(blocking)

    def write(name: str) -> set[int]:
        for number in range(20):
            blocking.put(f"/writes/{name}-{number}")
        return request_sessions(blocking)

    children = [Child(lambda name=name: write(name)) for name in "abc"]
    write("parent")
    found = [child.result() for child in children]
    assert blocking.range("/writes/", prefix=True).count == 80
    assert all(own < sessions for sessions in found)
    assert own <= request_sessions(blocking)


@pytest.mark.ci
def test_a_child_of_a_child_can_use_the_client(blocking: Client) -> None:
    blocking.put("/a")
    assert in_child(lambda: (blocking.put("/b"), in_child(lambda: blocking.put("/c").revision))[1])
    assert blocking.put("/d").revision > blocking.range("/", prefix=True).kvs[2].mod_revision


@pytest.mark.ci
def test_a_fork_while_threads_write_affects_no_write(blocking: Client) -> None:
    written: list[int] = [0] * 4
    over = threading.Event()

    def write(thread: int) -> None:
        while not over.is_set():
            blocking.put(f"/threads/{thread}-{written[thread]}")
            written[thread] += 1

    threads = [threading.Thread(target=write, args=(thread,)) for thread in range(4)]
    for thread in threads:
        thread.start()
    try:
        for number in range(5):
            in_child(lambda number=number: blocking.put(f"/children/{number}").revision)
    finally:
        over.set()
        for thread in threads:
            thread.join(WAIT_S)
    assert blocking.range("/threads/", prefix=True).count == sum(written)
    assert blocking.range("/children/", prefix=True).count == 5


@pytest.mark.ci
def test_a_session_still_belongs_to_the_parent(blocking: Client) -> None:
    with blocking.session(5) as session:
        session.put("/e")

        def use() -> tuple[bool, str, float]:
            for write in (
                lambda: session.put("/e", "child"),
                lambda: blocking.put("/e", "child", session=session),
                lambda: blocking.txn().then(coordinator_client.Put("/e", "c", session)).commit(),
            ):
                with pytest.raises(SessionLost, match="forked"):
                    write()
            lost = session.lost.wait(0)
            assert session.close() is False
            blocking.close()
            return lost, session.lost_reason, session.remaining_s

        lost, reason, remaining_s = in_child(use)
        assert (lost, remaining_s) == (True, 0.0) and "forked" in reason
        assert not session.lost.is_set()
        kv = blocking.get("/e")
        assert kv is not None and (kv.text, kv.session) == ("", session.id)


@pytest.mark.ci
def test_held_locks_still_belong_to_the_parent(blocking: Client) -> None:
    lock, election = blocking.lock("l"), blocking.election("e")
    semaphore = blocking.semaphore("s", 1)
    lock.acquire()
    election.campaign("parent")
    semaphore.acquire()

    def look() -> None:
        for held in (lock, election, semaphore):
            assert (held.held, held.lost.is_set(), held.fence) == (False, True, 0)
            with pytest.raises(FenceStale):
                held.guarded_put("/g", "child")
        with pytest.raises(FenceStale):
            election.proclaim("child")
        with pytest.raises(DeadlineExceeded):
            lock.acquire(timeout_s=0)
        assert (lock.release(), election.resign(), semaphore.release()) == (False, False, False)

    in_child(look)
    assert lock.held and election.held and semaphore.held
    lock.guarded_put("/g", "parent")
    leader = election.leader()
    assert leader is not None and leader.text == "parent"
    assert lock.release() and election.resign() and semaphore.release()


@pytest.mark.ci
def test_a_child_that_leaves_a_lock_block_gets_an_error(blocking: Client) -> None:
    def leave() -> None:
        with pytest.raises(SessionLost, match="forked"):
            lock.__exit__(None, None, None)

    with blocking.lock("l") as lock:
        in_child(leave)
        assert lock.held


@pytest.mark.ci
def test_an_unused_lock_object_works_in_forked_processes(blocking: Client) -> None:
    lock = blocking.lock("free")

    def take() -> bytes:
        with lock:
            kv = blocking.get(lock.key)
            assert kv is not None and lock.held
            return kv.value

    children = [Child(take) for _ in range(3)]
    for child in children:
        owner = child.result().decode()
        assert owner.endswith(f"pid {child.pid}")


@pytest.mark.ci
def test_a_claim_still_belongs_to_the_parent(blocking: Client) -> None:
    queue = blocking.queue("q")
    queue.put("work")
    with blocking.session(5) as session:
        claim = queue.claim(session)

        def finish() -> None:
            for end in (claim.done, claim.release):
                with pytest.raises(SessionLost):
                    end()

        in_child(finish)
        assert queue.size() == 0
        claim.done()


@pytest.mark.ci
def test_a_registration_still_belongs_to_the_parent(blocking: Client) -> None:
    checks = {"own": coordinator_client.TtlCheck(5)}
    with blocking.register("web", "127.0.0.1", 80, ttl_s=5, checks=checks) as mine:
        mine.report("own")

        def use() -> bool:
            with pytest.raises(SessionLost):
                mine.set_state("draining")
            with pytest.raises(SessionLost):
                mine.report("own", "critical")
            with pytest.raises(SessionLost):
                mine.wait_registered()
            registered = mine.registered
            mine.close()
            return registered

        assert in_child(use) is False
        assert mine.registered
        (instance,) = blocking.instances("web")
        assert instance.state.status == "passing"


@pytest.mark.ci
def test_views_and_caches_continue_in_the_child(blocking: Client) -> None:
    blocking.put("/c/1")
    with blocking.cache("/c/") as cache, blocking.discover("web") as view:

        def look() -> tuple[int, list[str]]:
            assert (cache.stale, view.stale) == (True, True)
            assert [kv.key for kv in cache] == [b"/c/1"]
            cache.wait_for_revision(blocking.put("/c/2").revision, WAIT_S)
            with blocking.register("web", "127.0.0.1", 80, ttl_s=5):
                (instance,) = view.wait_for(1, WAIT_S)
            assert (cache.stale, view.stale) == (False, False)
            return len(cache), instance.endpoint

        assert in_child(look) == (2, "127.0.0.1:80")
        cache.wait_for_revision(blocking.put("/c/3").revision, WAIT_S)
        assert len(cache) == 3 and not cache.stale and not view.stale


@pytest.mark.ci
def test_a_child_gets_the_settings_that_its_parent_was_reading(blocking, monkeypatch) -> None:
    parent, reading, forked = os.getpid(), threading.Event(), threading.Event()
    with blocking.config("app") as config:
        refresh = type(config)._refresh

        def refresh_after_the_fork(self, documents):
            if os.getpid() == parent:
                reading.set()
                forked.wait(3 * WAIT_S)
            refresh(self, documents)

        monkeypatch.setattr(type(config), "_refresh", refresh_after_the_fork)
        revision = blocking.put("/config/app/default.yaml", "size: 2").revision
        assert reading.wait(WAIT_S)
        try:
            found = in_child(lambda: config.wait_for_revision(revision) and config.current["size"])
        finally:
            forked.set()
    assert found == 2


@pytest.mark.ci
def test_a_watch_continues_in_both_processes(blocking: Client) -> None:
    with blocking.watch("/w") as watch:
        blocking.put("/w", "1")
        assert watch.next(WAIT_S).events[0].kv.text == "1"

        def write_and_read() -> list[str]:
            blocking.put("/w", "2")
            blocking.put("/w", "3")
            return [watch.next(WAIT_S).events[0].kv.text for _ in range(2)]

        assert in_child(write_and_read) == ["2", "3"]
        assert [watch.next(WAIT_S).events[0].kv.text for _ in range(2)] == ["2", "3"]


def test_a_closed_client_stays_closed(blocking: Client) -> None:
    blocking.put("/a")
    blocking.close()

    def use() -> None:
        with pytest.raises(Closed):
            blocking.put("/b")

    in_child(use)


@pytest.mark.ci
def test_a_child_can_wait_for_a_lock_that_a_thread_of_the_parent_waits_for(
    blocking: Client,
) -> None:
    lock = blocking.lock("taken")

    def ask() -> None:
        with pytest.raises(DeadlineExceeded):
            lock.acquire(timeout_s=0)

    with blocking.lock("taken"):
        waiting = threading.Thread(target=lock.acquire)
        waiting.start()
        while blocking.range("/locks/taken/", prefix=True).count < 2:
            pass
        in_child(ask)
    waiting.join(WAIT_S)
    assert lock.release()


def test_a_child_can_create_an_asyncio_client(stage_thread: StageThread) -> None:
    async def write(key: str) -> int:
        async with aio.connect(stage_thread.addresses, transport=HTTP2) as client:
            return (await client.put(key)).revision

    before = asyncio.run(write("/a"))
    assert in_child(lambda: asyncio.run(write("/b"))) > before


async def test_an_asyncio_client_is_refused_in_the_child(stage: Stage, client: aio.Client) -> None:
    await client.put("/a", "parent")
    async with client.lock("l") as lock, client.session(5) as session:
        # If a program forks inside a coroutine, the child can continue to run that coroutine.
        for _ in range(ATTEMPTS_MAX):
            child = os.fork()
            if child == 0:
                status = 1
                try:
                    assert not lock.held and session.lost
                    with pytest.raises(NotUsableHere, match="forked"):
                        await client.put("/a", "child")
                    # Leave the `async with` blocks, as the child does when it exits.
                    await lock.__aexit__(None, None, None)
                    await session.close()
                    await client.close()
                    status = 0
                finally:
                    os._exit(status)
            status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
            if status >= 0:
                break  # the child did not crash because of gRPC
        assert status == 0
        assert lock.held and not session.lost
        assert (await client.get_session(session.id)).id == session.id
    kv = await client.get("/a")
    assert kv is not None and kv.text == "parent"


@pytest.mark.ci
def test_any_first_use_notices_the_fork(blocking: Client) -> None:
    with (
        blocking.lock("l") as lock,
        blocking.cache("/c/") as cache,
        blocking.flags() as flags,
        blocking.discover("web") as view,
    ):
        session, balancer = lock.session, view.balancer()
        uses = [lambda: lock.fence, lambda: session.inherited, lock.lost.is_set, cache.__len__]
        uses += [view.instances, lambda: flags.get("f", 0), balancer.instances]
        uses += [lambda: blocking.get("/a"), lambda: coordinator_client.connect(NOWHERE).close()]
        for use in uses:
            assert in_child(lambda use=use: (use(), forks.unnoticed())[1]) is False


@pytest.mark.ci
def test_threads_that_notice_the_fork_together_restart_once(blocking: Client) -> None:
    blocking.put("/before")

    def write() -> tuple[int, int]:
        with ThreadPoolExecutor(8) as threads:
            return len(
                {put.revision for put in threads.map(blocking.put, "abcdefgh")}
            ), forks.generation()

    assert in_child(write) == (8, forks.generation() + 1)


def test_a_client_that_a_child_drops_stays_connected_in_the_parent(
    stage_thread: StageThread,
) -> None:
    # With more endpoints, the client may also connect to the leader.
    with coordinator_client.connect(
        stage_thread.addresses.split(",")[0], transport=HTTP2
    ) as client:
        client.get("/a")
        (link,) = client._connection._links.values()
        (wire,) = link._transport._wires
        in_child(lambda: link._transport.__del__())
        client.get("/a")
        assert wire.usable


@pytest.mark.ci
def test_a_child_numbers_its_writes_although_the_parent_was_in_one(blocking) -> None:
    def numbers() -> bool:
        blocking.put("/child")
        return blocking._writes._numbering is not None

    blocking.put("/parent")
    # Simulate a fork by another thread while the main thread is writing.
    blocking._writes._main_thread_writes = True
    assert in_child(numbers)
