"""A program whose client, views and balancers live long, while all that they observe is created and removed.

Its arguments are `blocking` or `asyncio`, and the address of a node. It answers each line of its input with one line. A
name starts a round of work with that name, and an empty line asks for a census of its memory (see census.py).
"""

import asyncio
import contextlib
import inspect
import json
import sys

from tests.faults import census

WAIT_S = 60
LONG_S = 3600
"""A TTL that outlasts the test, so that anything that is removed only on expiry shows up as a leak."""


async def done(result):
    """Returns the result of a call of the blocking or the asyncio client."""
    return await result if inspect.isawaitable(result) else result


class Stack(contextlib.AsyncExitStack):
    async def enter(self, manager):
        """Enters a context manager of the blocking or the asyncio client."""
        if hasattr(manager, "__aenter__"):
            return await self.enter_async_context(manager)
        return self.enter_context(manager)


async def keys(client, stack: Stack, name: str) -> None:
    session = await stack.enter(client.session(ttl_s=WAIT_S))
    watch = await stack.enter(client.watch(f"/jobs/{name}/", prefix=True))
    await stack.enter(client.cache(f"/jobs/{name}/"))
    await done(session.put(f"/jobs/{name}/owner", name))
    await done(watch.next(WAIT_S))
    await done(client.put(f"/jobs/{name}/marker", name, ttl_s=LONG_S))
    await done(client.delete(f"/jobs/{name}/marker"))
    await stack.enter(client.lock(name, ttl_s=WAIT_S))
    queue = client.queue(name)
    await done(queue.put(name))
    await done((await done(queue.claim(session))).done())


async def messages(client, stack: Stack, name: str) -> None:
    subscription = await stack.enter(client.subscribe(name, patterns=[f"{name}.*"]))
    await done(client.publish(name, name))
    await done(subscription.next(WAIT_S))
    await done(client.topic("news", keep=2, keep_s=LONG_S).publish(name))


async def main(kind: str, address: str) -> None:
    census.shrink_python_caches()
    from coordinator_client import ConsistentHash, Tls, aio, connect

    connect = {"blocking": connect, "asyncio": aio.connect}[kind]
    async with Stack() as lasting:
        client = await lasting.enter(connect(address, timeout_s=WAIT_S, tls=Tls.from_environment()))
        for each in (client.discover_all(), client.cache("/jobs/"), client.config(kind)):
            await lasting.enter(each)
        flags = await lasting.enter(client.flags())
        view = await lasting.enter(client.discover(kind))
        balancers = view.balancer(), view.balancer(ConsistentHash())

        async def work(stack: Stack, name: str) -> None:
            await keys(client, stack, name)
            await messages(client, stack, name)
            await done(client.put(f"/config/{kind}/default.yaml", f"{name}: 1"))
            flags.get(name, False, name)
            await stack.enter(client.discover(name))
            labels = {"id": name, "version": name, "zone": name, "tags": [name]}
            await stack.enter(
                client.register(kind, "127.0.0.1", 80, ttl_s=WAIT_S, drain_s=0, **labels)
            )
            await done(view.wait_for(1, WAIT_S))
            for balancer in balancers:
                balancer.pick(name).done()

        while line := await asyncio.to_thread(sys.stdin.readline):
            if name := line.strip():
                async with Stack() as stack:
                    await work(stack, name)
                print(name, flush=True)
            else:
                # Take the census in this process, because a client drops its connections and sessions in a forked
                # child.
                print(json.dumps(census.references_by_owner()), flush=True)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
