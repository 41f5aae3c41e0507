"""Arguments are checked before anything is sent."""

from collections.abc import Callable

import pytest

from coordinator_client import InvalidArgument, aio
from tests.support.ports import NOWHERE

WRONG: list[tuple[str, Callable[[aio.Client], object]]] = [
    ("lock name", lambda client: client.lock("a/b")),
    ("lock name", lambda client: client.rwlock("")),
    ("semaphore name", lambda client: client.semaphore("a b", 1)),
    ("election name", lambda client: client.election("ä")),
    ("permits is", lambda client: client.semaphore("a", 0)),
    ("ttl_s is", lambda client: client.lock("a", ttl_s=-1)),
    ("ttl_s is", lambda client: client.election("a", ttl_s="x")),  # type: ignore[arg-type]  # wrong on purpose
    ("disconnect_grace_s is", lambda client: client.rwlock("a", disconnect_grace_s=float("nan"))),
    ("owner is", lambda client: client.lock("a", owner=b"x")),  # type: ignore[arg-type]  # wrong on purpose
    ("on_lost is", lambda client: client.election("a", on_lost=1)),  # type: ignore[arg-type]  # wrong on purpose
    ("reentrant is", lambda client: client.lock("a", reentrant=2)),  # type: ignore[arg-type]  # wrong on purpose
]


@pytest.mark.parametrize(("message", "ask"), WRONG)
async def test_invalid_arguments_are_named(
    message: str, ask: Callable[[aio.Client], object]
) -> None:
    async with aio.connect(NOWHERE, timeout_s=0.1) as client:
        with pytest.raises(InvalidArgument, match=message):
            ask(client)


async def test_the_metadata_of_a_session_names_its_purpose(client: aio.Client) -> None:
    async with client.lock("a", ttl_s=7, disconnect_grace_s=0.5) as lock:
        assert lock.session is not None
        found = await client.get_session(lock.session.id)
        assert (found.ttl_s, found.disconnect_grace_s) == (7, 0.5)
        assert found.metadata == {"purpose": "/locks/a"}
        assert found.keys == (lock.key,)


async def test_the_cluster_refuses_a_ttl_outside_its_limits(client: aio.Client) -> None:
    with pytest.raises(InvalidArgument):
        await client.lock("a", ttl_s=0.001).acquire()


@pytest.mark.ci
@pytest.mark.parametrize("timeout_s", [0, 0.3])
async def test_a_block_can_have_a_timeout(client: aio.Client, timeout_s: float) -> None:
    both = client.rwlock("a", timeout_s=timeout_s)
    lock = client.lock("a", timeout_s=timeout_s)
    permit = client.semaphore("a", 1, timeout_s=timeout_s)
    async with client.lock("a", timeout_s=0), client.semaphore("a", 1):
        for each in (lock, both.reader(), both.writer(), permit):
            with pytest.raises(aio.DeadlineExceeded, match=f"within {timeout_s} s"):
                async with each:
                    pytest.fail("it has two holders")
        with pytest.raises(aio.DeadlineExceeded, match=r"within 0\.4 s"):
            await lock.acquire(0.4)
    with pytest.raises(aio.InvalidArgument, match="timeout_s"):
        client.lock("a", timeout_s=-1)
