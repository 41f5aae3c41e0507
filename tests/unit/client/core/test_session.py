import asyncio

import pytest

from coordinator_client import (
    Closed,
    InvalidArgument,
    SessionExists,
    SessionLost,
    SessionNotFound,
    Unavailable,
    aio,
)
from coordinator_client._model import calls
from coordinator_client.pb import session_pb2
from tests.support.clocks import now
from tests.support.ports import NOWHERE
from tests.support.waiting import idle, until
from tests.unit.client.scripted import Context, scripted
from tests.unit.client.stage import Stage

WAIT_S = 10


async def test_keys_belong_to_the_session_until_the_block_ends(client: aio.Client) -> None:
    async with client.session(5, metadata={"who": "me"}) as session:
        assert session.id and not session.lost.is_set()
        assert (session.ttl_s, session.metadata) == (5.0, {"who": "me"})
        assert 4 < session.remaining_s <= 5
        put = await session.put("/e/a", "1", prev=True)
        assert put.prev is None
        await client.put("/e/b", "2", session=session)
        numbered = await session.put("/e/n-", sequence=True)
        assert numbered.key.startswith(b"/e/n-0")
        kv = await client.get("/e/a")
        assert kv is not None and kv.session == session.id
        assert (await client.get_session(session.id)).key_count == 3
    assert not await client.range("/e/", prefix=True, count_only=True)
    assert (await client.range("/e/", prefix=True)).count == 0
    assert (session.remaining_s, session.lost.is_set()) == (0.0, False)
    with pytest.raises(SessionNotFound):
        await client.get_session(session.id)
    with pytest.raises(Closed):
        await session.put("/e/a")


@pytest.mark.ci
async def test_a_session_is_kept_alive_for_many_ttls(client: aio.Client) -> None:
    async with client.session(0.5) as session:
        await session.put("/e")
        lowest = session.remaining_s
        for _ in range(30):
            await idle(0.05)
            lowest = min(lowest, session.remaining_s)
        assert lowest > 0
        assert await client.get("/e") is not None


@pytest.mark.ci
async def test_a_session_moves_to_another_node(stage: Stage, client: aio.Client) -> None:
    async with client.session(1) as session:
        await session.put("/e")
        used = set()
        for _ in range(2):
            await until(lambda: session.endpoint is not None)
            assert session.endpoint is not None
            used.add(session.endpoint)
            await stage.stop_front(session.endpoint)
            await idle(0.6)
        await until(lambda: session.endpoint not in (None, *used))
        await idle(0.6)
        assert not session.lost.is_set()
        assert len(used) == 2
    assert await client.get("/e") is None


@pytest.mark.ci
async def test_a_session_survives_an_election(stage: Stage, client: aio.Client) -> None:
    async with client.session(2) as session:
        await stage.elect(None)
        await idle(0.8)
        await stage.elect(1)
        await idle(1.0)
        assert not session.lost.is_set()
        assert session.remaining_s > 0.8


async def test_a_session_closed_by_another_client_is_reported_once(client: aio.Client) -> None:
    reported: list[aio.Session] = []
    async with client.session(1, on_lost=reported.append) as session:
        await client.close_session(session.id)
        assert await session.lost.wait(WAIT_S)
        assert reported == [session]
        assert session.remaining_s == 0
        with pytest.raises(SessionLost) as caught:
            await session.put("/e")
        assert caught.value.session_id == session.id
        assert str(caught.value) == session.lost_reason
    assert reported == [session]


async def test_a_put_also_detects_the_loss(client: aio.Client) -> None:
    reported: list[aio.Session] = []
    async with client.session(60, on_lost=reported.append) as session:
        await client.close_session(session.id)
        with pytest.raises(SessionLost):
            await session.put("/e")
        assert session.lost.is_set()
        assert reported == [session]


async def test_without_a_node_a_session_is_lost_exactly_after_its_ttl(
    stage: Stage, client: aio.Client
) -> None:
    async with client.session(0.6) as session:
        await idle(0.1)
        for node in range(3):
            await stage.stop_front(node)
        started, remaining_s = now(), session.remaining_s
        assert await session.lost.wait(WAIT_S)
        assert now() - started < remaining_s + 0.3
        assert "TTL" in session.lost_reason


async def test_a_failing_callback_does_no_harm(
    client: aio.Client, caplog: pytest.LogCaptureFixture
) -> None:
    def fail(session: aio.Session) -> None:
        raise ZeroDivisionError

    async with client.session(0.5, on_lost=fail) as session:
        await client.close_session(session.id)
        assert await session.lost.wait(WAIT_S)
    assert "on_lost" in caplog.text


async def test_closing_without_a_node_leaves_it_to_the_ttl(
    stage: Stage, caplog: pytest.LogCaptureFixture
) -> None:
    async with aio.connect(stage.addresses, timeout_s=0.3) as client:
        session = await client.session(1).open()
        for node in range(3):
            await stage.stop_front(node)
        await session.close()
    assert not session.lost.is_set()
    assert "ends after its TTL" in caplog.text


async def test_closing_the_client_loses_the_session(stage: Stage) -> None:
    client = await aio.connect(stage.addresses)
    session = await client.session(0.5).open()
    await client.close()
    assert await session.lost.wait(WAIT_S)
    await session.close()


async def test_closing_returns_whether_the_session_still_existed(client: aio.Client) -> None:
    session = await client.session(30).open()
    assert await session.close() is True
    assert await session.close() is False
    assert await client.session(30).close() is False
    session = await client.session(30).open()
    await client.close_session(session.id)
    assert await session.close() is False
    assert not session.lost.is_set()


async def test_a_disconnect_grace_can_be_requested(client: aio.Client) -> None:
    async with client.session(30, disconnect_grace_s=0.2) as session:
        assert (await client.get_session(session.id)).disconnect_grace_s == 0.2


async def test_opening(client: aio.Client) -> None:
    async with client.session(5, id=42) as session:
        assert session.id == 42
        with pytest.raises(SessionExists):
            await client.session(5, id=42).open()
        with pytest.raises(Closed):
            await session.open()
    with pytest.raises(InvalidArgument):
        await client.session(0.001).open()
    never = client.session(5)
    with pytest.raises(Closed):
        await never.put("/e")
    await never.close()


async def test_without_a_node_a_session_can_not_be_opened() -> None:
    async with aio.connect(NOWHERE, timeout_s=0.2) as client:
        with pytest.raises(Unavailable):
            await client.session(5).open()


async def test_a_node_that_does_not_answer_is_left_in_time() -> None:
    """The first node accepts keep-alives without replying. The session must continue through the second node."""
    kept = asyncio.Event()

    async def opened(
        request: session_pb2.SessionOpenRequest, context: Context
    ) -> session_pb2.SessionOpenResponse:
        return session_pb2.SessionOpenResponse(id=7, ttl_ms=request.ttl_ms)

    async def closed(request: object, context: Context) -> session_pb2.SessionCloseResponse:
        return session_pb2.SessionCloseResponse()

    async def swallow(context: Context) -> None:
        while await context.read():
            pass

    async def keep(context: Context) -> None:
        while request := await context.read():
            result = session_pb2.SessionKeepAliveResponse.Result(id=7, alive=True, ttl_ms=1000)
            assert list(request.ids) == [7]
            await context.write(session_pb2.SessionKeepAliveResponse(results=[result]))
            kept.set()

    async with scripted() as mute, scripted() as good:
        for server, serve in ((mute, swallow), (good, keep)):
            server.on_call(calls.SESSION_OPEN, opened)
            server.on_call(calls.SESSION_CLOSE, closed)
            server.on_stream(calls.SESSION_KEEP_ALIVE, serve)
        endpoints = [mute.endpoint, good.endpoint]
        async with aio.connect(endpoints, shuffle=False) as client, client.session(1) as session:
            await asyncio.wait_for(kept.wait(), 0.9)
            await until(lambda: session.remaining_s > 0.8)
            assert session.endpoint == good.endpoint
            assert not session.lost.is_set()


async def test_a_session_is_lost_when_its_client_opens_its_id_again(client: aio.Client) -> None:
    """No keep-alive has revealed the end of the old session yet, and the next keep-alive would succeed."""
    losses = []
    async with client.session(600) as other:
        old = await client.session(600, id=7, on_lost=losses.append).open()
        await client.close_session(7)
        async with client.session(600, id=7) as new:
            assert old.lost.is_set() and not await old.close()
            await new.put("/new")
            await other.put("/other")
            await until(lambda: losses == [old])


async def test_a_slow_close_does_not_affect_the_next_session_with_its_id(
    client: aio.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    old, new = client.session(600, id=7), client.session(600, id=7)

    async def end_slowly(timeout_s: float, end=old._end) -> None:
        await end(timeout_s)
        await new.open()

    monkeypatch.setattr(old, "_end", end_slowly)
    await client.session(600).open()
    await old.open()
    assert await old.close() and not new.lost.is_set()
    # The client marks only the sessions that it still keeps alive as lost when it closes.
    await client.close()
    assert await new.lost.wait(5)
