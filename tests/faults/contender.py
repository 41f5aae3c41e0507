"""One program of `python -m tests.faults.locks`: several contenders for one lock, each of which acquires it once.

    python -m tests.faults.contender KIND NAME COUNT ENDPOINTS

The kind determines what a contender does while it holds the lock:

- A `plain` contender writes one key on entering and one on leaving, and releases the lock.
- A `dying` contender prints `holding` and its fence, and keeps the lock until the program is killed.
- A `paused` contender prints `holding` and its fence, and blocks without keep-alives until it reads a line. Then it
  makes a guarded write.
- An `ousted` contender has its session closed by another client, waits for the next holder, and makes a guarded write.

The last two kinds print `refused` or `accepted`, and then acquire the lock once more as plain contenders. A contender
that loses its place in the queue prints `again` and starts again.
"""

import asyncio
import sys
from collections.abc import Awaitable, Callable

from coordinator_client import aio

LOCK = "contested"
TURNS = "/turns/"
CAME, WENT, STALE = f"{TURNS}came", f"{TURNS}went", f"{TURNS}stale"
TTL_S = 10.0
GRACE_S = 1.0
TIMEOUT_S = 30.0
LOSSES = (
    aio.FenceStale,
    aio.SessionLost,
    aio.Unavailable,
    aio.OutcomeUnknown,
    aio.DeadlineExceeded,
    aio.SessionNotFound,
)

Turn = Callable[[aio.Client, aio.Lock, str], Awaitable[None]]


def report(*words: str) -> None:
    print(*words, flush=True)


async def come(lock: aio.Lock, who: str) -> None:
    await lock.guarded_put(CAME, f"{lock.fence} {who}")


async def plain(client: aio.Client, lock: aio.Lock, who: str) -> None:
    await come(lock, who)
    await lock.guarded_put(WENT, f"{lock.fence} {who}")


async def dying(client: aio.Client, lock: aio.Lock, who: str) -> None:
    await come(lock, who)
    report("holding", who, str(lock.fence))
    await asyncio.Event().wait()


async def try_stale(lock: aio.Lock, who: str) -> None:
    """Makes a write that must be refused, because another contender holds the lock."""
    try:
        await lock.guarded_put(STALE, f"{lock.fence} {who}")
    except aio.FenceStale:
        report("refused", who)
    else:
        report("accepted", who)


async def paused(client: aio.Client, lock: aio.Lock, who: str) -> None:
    await come(lock, who)
    report("holding", who, str(lock.fence))
    sys.stdin.readline()  # This blocks the whole program, as a long pause of the machine does.
    await try_stale(lock, who)


async def ousted(client: aio.Client, lock: aio.Lock, who: str) -> None:
    assert lock.session is not None
    await come(lock, who)
    async with client.watch(CAME) as watch:
        mine = f"{lock.fence} {who}"
        await client.close_session(lock.session.id)
        while all(event.kv.text == mine for event in (await watch.next(TIMEOUT_S)).events):
            pass
        await try_stale(lock, who)


async def contend(client: aio.Client, who: str, turn: Turn) -> None:
    """Acquires the lock once, and starts again after each loss."""
    while True:
        lock = client.lock(LOCK, ttl_s=TTL_S, disconnect_grace_s=GRACE_S, owner=who)
        try:
            await lock.acquire()
            await turn(client, lock, who)
            if turn is plain:
                # The contender has had its turn, even if the reply to the release is lost.
                await lock.release()
                report("served", who)
                return
            turn = plain
        except LOSSES as error:
            report("again", who, type(error).__name__, str(error))
        finally:
            await lock.release()


async def main() -> None:
    kind, name, count, endpoints = sys.argv[1:]
    turns: dict[str, Turn] = {"plain": plain, "dying": dying, "paused": paused, "ousted": ousted}
    async with aio.connect(endpoints, timeout_s=TIMEOUT_S) as client:
        await asyncio.gather(
            *(contend(client, f"{name}.{number}", turns[kind]) for number in range(int(count)))
        )


if __name__ == "__main__":
    asyncio.run(main())
