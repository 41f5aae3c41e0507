"""A program that uses a cluster continuously, and detects whether its clients are affected by an upgrade.

    python -P traffic.py NAME ENDPOINTS

It prints "begun", uses the cluster until its standard input ends, and then prints its counts and failures as JSON. It
only needs the client library, and only features of the first release, so it also runs with old versions. Variables such
as COORDINATOR_CACERT enable TLS, and COORDINATOR_USER and COORDINATOR_PASSWORD make the program log in.
"""

import asyncio
import json
import sys
from collections import Counter

from coordinator_client import aio

WRITERS = 3
PAUSE_S = 0.01
TIMEOUT_S = 15.0


class Traffic:
    def __init__(self, client: aio.Client, name: str) -> None:
        self.client = client
        self.name = name
        self.folder = f"/traffic/{name}/"
        self.stop = asyncio.Event()
        self.written: dict[str, int] = {}
        self.queued = 0
        self.reads = 0
        self.seen: Counter[int] = Counter()
        self.failures: list[str] = []

    async def write(self, writer: int) -> None:
        """Writes one key after the other, and reads each."""
        number = 0
        while not self.stop.is_set():
            key = f"{self.folder}{writer}/{number}"
            number += 1
            try:
                self.written[key] = (await self.client.put(key, key)).revision
                found = await self.client.get(key)
            except aio.CoordinatorError as error:
                self.failures.append(f"{key}: {error!r}")
            else:
                self.reads += 1
                if found is None or found.text != key:
                    self.failures.append(f"{key} was read as {found}")
            await asyncio.sleep(PAUSE_S)

    async def enqueue(self) -> None:
        """Adds numbered items. If a write were applied twice, there would be one too many."""
        while not self.stop.is_set():
            try:
                await self.client.put(f"{self.folder}queue/item-", "", sequence=True)
                self.queued += 1
            except aio.CoordinatorError as error:
                self.failures.append(f"item {self.queued}: {error!r}")
            await asyncio.sleep(PAUSE_S)

    async def watch(self, begun: asyncio.Event) -> None:
        """Counts the events of each revision, up to the last write."""
        async with self.client.watch(self.folder, prefix=True) as batches:
            begun.set()
            async for batch in batches:
                self.seen[batch.revision] += len(batch.events)
                if any(event.key.endswith(b"/last") for event in batch.events):
                    return

    async def stay(self) -> None:
        """Registers an instance of a service and a key of a session, which must both exist at all times."""
        client, service, key = self.client, f"service-{self.name}", f"/sessions/{self.name}"
        async with (
            client.register(service, "127.0.0.1", 80, ttl_s=5),
            client.session(ttl_s=5) as session,
        ):
            await client.put(key, "", session=session)
            while not self.stop.is_set():
                try:
                    if not await client.instances(service):
                        self.failures.append("the instance is not registered")
                    if await client.get(key) is None:
                        self.failures.append("the session has ended")
                except aio.CoordinatorError as error:
                    self.failures.append(f"{service}: {error!r}")
                await asyncio.sleep(10 * PAUSE_S)

    async def hold(self) -> None:
        """Holds a lock, for which a rival waits. The rival must get the lock after its release, and no sooner."""
        holder, rival = (self.client.lock(f"lock-{self.name}") for _ in range(2))
        await holder.acquire()
        waiting = asyncio.create_task(rival.acquire())
        await self.stop.wait()
        if holder.lost.is_set() or waiting.done():
            self.failures.append(
                f"the lock is lost ({holder.lost_reason}), or its rival is done: {waiting}"
            )
        await holder.release()
        await asyncio.wait_for(waiting, TIMEOUT_S)
        await rival.release()

    async def follow(self) -> None:
        """Registers and deregisters instances. A view of their service must report these changes, and no others."""
        client, service = self.client, f"viewed-{self.name}"

        async def expect(*wanted: str) -> None:
            change = await changes.next(timeout_s=TIMEOUT_S)
            if (seen := (change.type.value, change.instance.id)) != wanted:
                self.failures.append(f"the view reported {seen} instead of {wanted}")

        async with (
            client.register(service, "127.0.0.1", 80, id="resident", ttl_s=5),
            client.discover(service) as view,
        ):
            changes = view.changes()
            await expect("added", "resident")
            number = 0
            while not self.stop.is_set():
                number += 1
                async with client.register(service, "127.0.0.1", 81, id=f"visitor-{number}"):
                    await expect("added", f"visitor-{number}")
                await expect("removed", f"visitor-{number}")
                await asyncio.sleep(10 * PAUSE_S)

    async def run(self) -> None:
        begun = asyncio.Event()
        watching = asyncio.create_task(self.watch(begun))
        await begun.wait()
        print("begun", flush=True)
        async with asyncio.TaskGroup() as group:
            for writer in range(WRITERS):
                group.create_task(self.write(writer))
            group.create_task(self.enqueue())
            group.create_task(self.stay())
            group.create_task(self.hold())
            group.create_task(self.follow())
            await asyncio.to_thread(sys.stdin.read)
            self.stop.set()
        found = {kv.name: kv async for kv in self.client.range_all(self.folder, prefix=True)}
        await self.client.put(f"{self.folder}last", "")
        await asyncio.wait_for(watching, TIMEOUT_S)
        for key, revision in self.written.items():
            if key not in found or found[key].mod_revision != revision:
                self.failures.append(f"{key}, written at {revision}, is {found.get(key)}")
        items = sum(f"{self.folder}queue/" in key for key in found)
        if items != self.queued:
            self.failures.append(f"{items} items are there, and {self.queued} were acknowledged")
        for kv in found.values():
            if self.seen[kv.mod_revision] != 1:
                self.failures.append(f"{kv.name} was seen {self.seen[kv.mod_revision]} times")


async def main() -> None:
    name, endpoints = sys.argv[1:]
    tls = aio.Tls.from_environment()
    async with aio.connect(endpoints.split(","), tls=tls, timeout_s=TIMEOUT_S) as client:
        traffic = Traffic(client, name)
        await traffic.run()
    done = {"writes": len(traffic.written) + traffic.queued, "reads": traffic.reads}
    print(json.dumps({**done, "library": aio.__file__, "failures": traffic.failures}), flush=True)


if __name__ == "__main__":
    asyncio.run(main())
