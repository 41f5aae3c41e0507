"""The client interface that the workloads use, and its implementation for Coordinator."""

import asyncio
import time
from collections.abc import Callable
from typing import Protocol

from coordinator_client import EventType, Key, Put, Tls, aio

Seen = Callable[[int, bytes, int], None]
"""Called with the number of a watcher, the value that it received, and the value's revision."""


class Client(Protocol):
    """The operations that workloads use. All callers share one client. `prepare` creates the keys first."""

    exact: bool
    """Whether a watcher receives every value. Otherwise it may receive a later value instead."""

    async def prepare(self, keys: list[str], value: bytes) -> None: ...

    async def fill(self, keys: list[str], value: bytes) -> None:
        """Like `prepare`, but creates many keys in one write if possible. All keys must have the same parent."""
        ...

    async def put(self, key: str, value: bytes) -> object: ...

    async def get(self, key: str) -> object:
        """Reads a key linearizably, as far as the system supports this."""
        ...

    async def get_local(self, key: str) -> bytes | None:
        """Reads a key from the server's own state."""
        ...

    async def range(self, prefix: str) -> int:
        """Reads all keys and values directly below a prefix that ends with a slash; returns their number."""
        ...

    async def read_version(self, key: str) -> int:
        """Returns the version of a key, for `compare_and_set`."""
        ...

    async def compare_and_set(self, key: str, version: int, value: bytes) -> int | None:
        """Writes a key if it has this version; returns its new version, or None if it had another one."""
        ...

    async def watch(self, key: str, count: int, seen: Seen, first: int) -> None:
        """Starts `count` watchers of a key, numbered from `first`, and waits until they are active."""
        ...

    async def watch_removals(self, prefix: str, gone: Callable[[str], None]) -> None:
        """Starts to call `gone` with every key that is deleted below a prefix."""
        ...

    def check(self) -> None:
        """Raises the error that ended a watcher, if any."""
        ...

    async def close(self) -> None: ...


class Sessions(Protocol):
    """Sessions of many programs, on one connection if the client supports this. Times are from the monotonic clock."""

    async def open(self) -> None:
        """Opens a session and keeps it alive."""
        ...

    async def own(self, number: int, key: str) -> None:
        """Creates a key that belongs to a session, given by its position in the order of opening, from 0."""
        ...

    async def abandon(self) -> list[float]:
        """Stops all keep-alives; returns the time at which each session expires: its last keep-alive plus the TTL."""
        ...


class Background:
    """Tasks that must run until they are cancelled."""

    def __init__(self) -> None:
        self._tasks: list[asyncio.Task[None]] = []

    def check(self) -> None:
        for task in self._tasks:
            if task.done():
                task.result()
                raise RuntimeError("a watcher ended")

    async def cancel(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        # Break the reference cycles through the tasks' tracebacks, which only a slow, full garbage collection would
        # free.
        self._tasks.clear()


class CoordinatorClient(Background):
    """Coordinator's client library."""

    exact = True

    def __init__(
        self, endpoints: list[str], *, user: str = "", password: str = "", tls: Tls | None = None
    ) -> None:
        super().__init__()
        self._client = aio.connect(endpoints, user=user or None, password=password or None, tls=tls)

    async def prepare(self, keys: list[str], value: bytes) -> None:
        await asyncio.gather(*(self._client.put(key, value) for key in keys))

    async def fill(self, keys: list[str], value: bytes) -> None:
        result = await self._client.txn().then(*(Put(key, value) for key in keys)).commit()
        assert result.succeeded

    async def put(self, key: str, value: bytes) -> object:
        return await self._client.put(key, value)

    async def get(self, key: str) -> object:
        return await self._client.get(key)

    async def get_local(self, key: str) -> bytes | None:
        found = await self._client.get(key, local=True)
        return None if found is None else found.value

    async def range(self, prefix: str) -> int:
        return len((await self._client.range(prefix, prefix=True)).kvs)

    async def read_version(self, key: str) -> int:
        found = await self._client.get(key)
        assert found is not None
        return found.mod_revision

    async def compare_and_set(self, key: str, version: int, value: bytes) -> int | None:
        txn = self._client.txn().when(Key(key).mod_revision == version).then(Put(key, value))
        result = await txn.commit()
        return result.revision if result.succeeded else None

    async def watch(self, key: str, count: int, seen: Seen, first: int) -> None:
        watches = [self._client.watch(key) for _ in range(count)]
        await asyncio.gather(*(watch.open() for watch in watches))
        for number, watch in enumerate(watches, first):
            self._tasks.append(asyncio.create_task(self._follow(watch, number, seen)))

    @staticmethod
    async def _follow(watch: aio.Watch, number: int, seen: Seen) -> None:
        async for batch in watch:
            for event in batch.events:
                seen(number, event.kv.value, event.kv.mod_revision)

    async def watch_removals(self, prefix: str, gone: Callable[[str], None]) -> None:
        watch = await self._client.watch(prefix, prefix=True, puts=False).open()

        async def follow() -> None:
            async for batch in watch:
                for event in batch.events:
                    assert event.type is EventType.DELETE
                    gone(event.key.decode())

        self._tasks.append(asyncio.create_task(follow()))

    async def close(self) -> None:
        await self.cancel()
        await self._client.close()


class CoordinatorSessions:
    """Sessions of one Coordinator client."""

    def __init__(self, endpoints: list[str], ttl_s: float, tls: Tls | None = None) -> None:
        self._client = aio.connect(endpoints, tls=tls)
        self._ttl_s = ttl_s
        self._sessions: list[aio.Session] = []

    async def open(self) -> None:
        self._sessions.append(await self._client.session(self._ttl_s).open())

    async def own(self, number: int, key: str) -> None:
        await self._sessions[number].put(key)

    async def abandon(self) -> list[float]:
        for session in self._sessions:
            session.check_alive()
        now_s = time.monotonic()
        until = [now_s + session.remaining_s for session in self._sessions]
        await self._client.close()
        return until
