import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

import coordinator_client
from coordinator_client import (
    Closed,
    DeadlineExceeded,
    FenceStale,
    Leader,
    RequestRefused,
    SessionLost,
    aio,
)
from tests.support.waiting import forever, idle, until, wait_until
from tests.unit.client.stage import Stage, StageThread
from tests.unit.client.turnstile import WAIT_S, wait_count


async def test_the_first_candidate_leads_until_it_resigns(client: aio.Client) -> None:
    first, second = client.election("a"), client.election("a")
    assert await second.leader() is None
    fence = await first.campaign("one", 0)
    assert first.held and first.fence == fence
    assert first.session is not None
    assert await second.leader() == Leader(first.key, b"one", fence, first.session.id)
    with pytest.raises(RequestRefused, match="already"):
        await first.campaign()
    with pytest.raises(DeadlineExceeded):
        await second.campaign("two", 0.1)
    waiting = asyncio.create_task(second.campaign("two"))
    await wait_count(client, "/elections/a/", 2)
    leader = await first.leader()
    assert leader is not None and leader.text == "one"
    assert await first.resign() and not await first.resign()
    assert await asyncio.wait_for(waiting, WAIT_S) > fence
    leader = await first.leader()
    assert leader is not None and (leader.text, leader.fence) == ("two", second.fence)
    await second.resign()
    assert (await client.range("/elections/", prefix=True)).count == 0


async def test_a_leader_changes_what_it_proclaims(client: aio.Client) -> None:
    election = client.election("a")
    with pytest.raises(FenceStale, match="does not lead"):
        await election.proclaim("too early")
    fence = await election.campaign("one")
    await election.proclaim("two")
    leader = await election.leader()
    assert leader is not None and (leader.text, leader.fence) == ("two", fence)
    assert election.session is not None and leader.session == election.session.id
    await election.guarded_put("/x", "by the leader")
    await client.delete(election.key)
    with pytest.raises(FenceStale):
        await election.proclaim("three")
    assert await election.leader() is None
    await election.resign()


@pytest.mark.ci
async def test_observers_see_every_leader(stage: Stage, client: aio.Client) -> None:
    first, second = client.election("a"), client.election("a")
    async with (
        aio.connect(stage.addresses) as elsewhere,
        elsewhere.election("a") as observer,
        observer.observe() as leaders,
    ):
        assert await leaders.next(WAIT_S) is None
        await first.campaign("one")
        await expect(leaders, "one")
        await first.proclaim("uno")
        await expect(leaders, "uno")
        waiting = asyncio.create_task(second.campaign("two"))
        await wait_count(client, "/elections/a/", 2)
        with pytest.raises(DeadlineExceeded):
            await leaders.next(0.1)
        lost = leaders._watch.endpoint
        assert lost is not None
        await stage.stop_front(lost)
        assert first.session is not None
        await client.close_session(first.session.id)
        await expect(leaders, "two")
        await asyncio.wait_for(waiting, WAIT_S)
        async with observer.observe() as late:
            await expect(late, "two")
        with pytest.raises(Closed):
            await late.next()
        await second.resign()
        async for leader in leaders:
            assert leader is None
            await leaders.close()


async def expect(leaders: aio.Leaders, text: str) -> None:
    leader = await leaders.next(WAIT_S)
    assert leader is not None and leader.text == text


@pytest.mark.ci
async def test_an_isolated_leader_is_informed_of_its_loss(stage: Stage, client: aio.Client) -> None:
    reported: list[aio.Election] = []
    with pytest.raises(SessionLost):
        async with client.election("a", ttl_s=0.6, on_lost=reported.append) as election:
            await election.campaign("one")
            for node in range(3):
                await stage.stop_front(node)
            assert await election.lost.wait(WAIT_S)
            assert reported == [election] and not election.held
    # A block that ends without leading has no loss to report.
    async with election:
        pass


def test_the_blocking_client_has_elections(blocking: coordinator_client.Client) -> None:
    with blocking.election("a") as election, election.observe() as leaders:
        seen = []
        for leader in leaders:
            seen.append(leader and leader.text)
            if leader is None:
                if len(seen) > 1:
                    break
                election.campaign("one")
            elif leader.text == "one":
                election.proclaim("two")
            else:
                assert election.resign()
        assert seen == [None, "one", "two", None]
        assert election.leader() is None


@pytest.mark.ci
@pytest.mark.parametrize("writes", [False, True])
async def test_a_leader_and_its_standby_go_on_after_an_outage(stage: Stage, writes: bool) -> None:
    led: list[tuple[str, int]] = []
    done = asyncio.Event()

    async def run(name: str) -> str:
        async def lead(election: aio.Election) -> str:
            led.append((name, election.fence))
            while not done.is_set() and not await election.lost.wait(0.02):
                if writes:
                    await election.guarded_put("/state", name)
            return name

        return await client.election("a", ttl_s=0.5).run(lead, name)

    async with aio.connect(stage.addresses, timeout_s=0.2) as client:
        both = asyncio.gather(run("one"), run("two"))
        await wait_count(client, "/elections/a/", 2)
        await until(lambda: led)
        for node in range(3):
            await stage.stop_front(node)
        await idle(0.9)
        assert not both.done() and len(led) == 1
        done.set()
        for node in range(3):
            await stage.start_front(node)
        assert await asyncio.wait_for(both, WAIT_S) == ["one", "two"]
    assert {name for name, _ in led[1:]} == {"one", "two"}
    assert led[0][1] < led[1][1] < led[2][1]


async def test_run_resigns_however_it_ends(client: aio.Client) -> None:
    election = client.election("a")

    async def fail(_: aio.Election) -> None:
        raise KeyError("a mistake")

    with pytest.raises(KeyError):
        await election.run(fail)
    assert await election.leader() is None
    running = asyncio.create_task(election.run(lambda _: forever()))
    await until(lambda: election.held)
    running.cancel()
    await asyncio.wait([running])
    assert await election.leader() is None
    with pytest.raises(coordinator_client.InvalidArgument, match="not a function"):
        await election.run("10.0.0.7:8080")


def test_the_blocking_loop_campaigns_again_until_its_client_is_closed(
    stage_thread: StageThread, blocking: coordinator_client.Client
) -> None:
    sessions: list[int] = []

    def lead(election: coordinator_client.Election) -> None:
        sessions.append(election.session.id)
        election.lost.wait()

    with ThreadPoolExecutor() as pool:
        with coordinator_client.connect(stage_thread.addresses) as client:
            running = pool.submit(client.election("a", ttl_s=2).run, lead)
            wait_until(lambda: sessions)
            blocking.close_session(sessions[0])
            wait_until(lambda: len(sessions) > 1)
        assert isinstance(running.exception(WAIT_S), Closed)


def test_the_blocking_loop_refuses_a_coroutine(blocking: coordinator_client.Client) -> None:
    async def lead(_: coordinator_client.Election) -> None:
        raise AssertionError

    with pytest.raises(coordinator_client.InvalidArgument, match="coroutine function"):
        blocking.election("a").run(lead)


@pytest.mark.ci
async def test_run_does_not_wait_with_a_value_that_never_fits(client: aio.Client) -> None:
    with pytest.raises(aio.LimitExceeded):
        await asyncio.wait_for(client.election("a").run(forever, bytes(2 << 20)), WAIT_S)


async def test_run_waits_until_there_is_room(client: aio.Client, monkeypatch) -> None:
    election, refusals = client.election("a"), [aio.LimitExceeded("too many sessions")]

    async def campaign(value, real=election.campaign):
        if refusals:
            raise refusals.pop()
        return await real(value)

    monkeypatch.setattr(election, "campaign", campaign)
    assert (await election.run(lambda _: election.leader(), "me")).text == "me"
