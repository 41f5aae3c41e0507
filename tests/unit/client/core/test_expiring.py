"""`put` with a TTL."""

import pytest

from coordinator_client import InvalidArgument, PermissionDenied, Unavailable, aio
from coordinator_client._model import calls
from tests.support.ports import NOWHERE
from tests.unit.client.accounts import prepare
from tests.unit.client.stage import Stage


@pytest.fixture
async def client(stage):
    """A client without numbered writes, because their session would distort the tests' session counts."""
    async with aio.connect(stage.addresses, numbered_writes=False) as client:
        yield client


@pytest.mark.ci
async def test_the_key_outlives_its_client_and_then_expires(stage, client):
    async with client.watch("/a") as watch:
        async with aio.connect(stage.addresses) as writer:
            await writer.put("/a", "1", ttl_s=0.5)
        assert (await client.get("/a")).text == "1"
        assert (await watch.next(30)).events[0].is_put
        assert not (await watch.next(30)).events[0].is_put


async def test_another_put_replaces_the_ttl_and_leaves_no_session_behind(client):
    await client.put("/a", "1", ttl_s=60)
    assert (await client.put("/a", "2", ttl_s=70)).prev is None
    assert (await client.put("/a", "3", ttl_s=80, prev=True)).prev.text == "2"
    (session,) = await client.sessions()
    assert session.ttl_s == 80 and (await client.get("/a")).session == session.id


async def test_sessions_that_are_in_use_stay(client):
    async with client.session() as own:
        await own.put("/own")
        await client.put("/own", ttl_s=60)
        await client.put("/a", ttl_s=60)
        await client.put("/b", session=(await client.get("/a")).session)
        await client.put("/a", ttl_s=60)
        assert await client.get_session(own.id) and await client.get("/b")


async def test_a_session_that_ends_before_the_put_is_replaced(client, monkeypatch):
    call, ended = client._writes.call, []

    async def late(method, request, *rest):
        if method is calls.PUT and not ended:
            ended.append(await client.close_session(request.session))
        return await call(method, request, *rest)

    monkeypatch.setattr(client._writes, "call", late)
    written = await client.put("/a-", "1", ttl_s=60, sequence=True)
    assert ended and (await client.get(written.key)).session


async def test_a_refused_retry_does_not_delete_the_key_of_the_first_attempt(client, monkeypatch):
    call = client._writes.call

    async def applied_and_then_refused(*arguments):
        await call(*arguments)
        raise PermissionDenied("the right was revoked before the retry", "PERMISSION_DENIED")

    monkeypatch.setattr(client._writes, "call", applied_and_then_refused)
    with pytest.raises(PermissionDenied):
        await client.put("/a", "1", ttl_s=60)
    assert (await client.get("/a")).text == "1"


@pytest.mark.parametrize(
    "wrong",
    [{"ttl_s": 0}, {"ttl_s": -1}, {"ttl_s": "5"}, {"ttl_s": 1e7}, {"ttl_s": 5, "session": 1}],
)
async def test_a_wrong_ttl_writes_nothing(client, wrong):
    with pytest.raises(InvalidArgument, match="ttl"):
        await client.put("/a", **wrong)
    assert await client.get("/a") is None


async def test_without_a_node_nothing_is_written():
    async with aio.connect(NOWHERE, timeout_s=0.5) as client:
        with pytest.raises(Unavailable):
            await client.put("/a", ttl_s=60)


@pytest.mark.ci
async def test_the_right_to_write_is_enough_and_a_refusal_leaves_no_session():
    async with (
        Stage(users=True) as stage,
        aio.connect(stage.addresses, user="root", password="top") as root,
        aio.connect(stage.addresses, user="ann", password="secret", numbered_writes=False) as ann,
    ):
        await prepare(root)
        await root.grant_permission("shop", "write", "/drop")
        with pytest.raises(PermissionDenied):
            await ann.put("/forbidden", ttl_s=60)
        assert await ann.sessions() == ()
        await ann.put("/drop", "1", ttl_s=60)
        assert (await root.get("/drop")).session
        await root.delete("/drop")
        await root.put("/later")
        assert await ann.sessions() == ()
