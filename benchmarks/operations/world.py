"""What a group of rows works with: the clients of one server, and the methods that time a row.

A caller may run with the library of another commit, so this package uses only its public names.
"""

import asyncio
import gc
import inspect
import itertools
import socket
import ssl
import subprocess
import sys
import time
import traceback
from collections.abc import Callable, Coroutine, Iterable
from contextlib import AbstractAsyncContextManager, ExitStack
from functools import cached_property
from http.client import HTTPConnection, HTTPSConnection
from typing import Any

import msgspec

import coordinator_client as api
from benchmarks.comparison.http_client import Connection
from benchmarks.operations.checks import Check
from benchmarks.operations.messages import TURN, Cost, Failure, Job, Ready, selects
from benchmarks.operations.stopwatch import Stopwatch
from coordinator_client import aio

API, HOST = "/api/v1", "127.0.0.1"
TIMEOUT_S = 120.0
IDLE_S_MAX = 3.0
"""After this time, a server may have closed an unused connection."""
JAVA_WARM_UP_S = 0.4
COLD_START_S_MAX = 0.1
"""An operation that takes longer is its own warm-up."""
WRITES_PER_TXN, BYTES_PER_TXN = 100, 400_000

type Action = Callable[[], Any]


class World(ExitStack):
    """The clients of one server. They are closed with it."""

    def __init__(self, job: Job) -> None:
        super().__init__()
        self.job, self.ours = job, job.system == "coordinator"
        self.value = b"v" * job.shape.value_bytes
        self.mark = ""
        """The text that `next_mark` has returned last."""
        self.headers: dict[str, str] = {}
        """The headers of the last HTTP response, with names in lower case."""
        self.stopwatch = Stopwatch(job.pid, has_workers=self.ours)
        self._serial = itertools.count(1)
        self._connections: dict[tuple[str, str], tuple[HTTPConnection, float]] = {}
        self.run = self.enter_context(asyncio.Runner()).get_loop().run_until_complete

    def time(
        self,
        name: str,
        operation: Action,
        check: Check,
        items: int = 1,
        before: Action | None = None,
    ) -> None:
        """Measures a row, if it is selected. `items` is the size of its job or answer; `before` is not timed."""
        if not self.wants(name):
            return
        row = f"{self.job.group}/{name}"

        def turn(count: int) -> tuple[Cost, float]:
            """Returns the cost of an operation, and its CPU time in seconds together with `before`."""
            began_s = self.stopwatch.total_s()
            cost, answer = self.stopwatch.measure(operation, count, before)
            each_s = (self.stopwatch.total_s() - began_s) / count
            if not check(answer):
                raise ValueError(f"wrong answer: {answer!r:.600}")
            return cost, each_s

        try:
            # The warm-up also finds how many operations fill a turn.
            on_java = self.job.system in ("zookeeper", "eureka")
            left_s = JAVA_WARM_UP_S if on_java else self.job.turn_s
            count, each_s = 1, turn(1)[1]
            if each_s < COLD_START_S_MAX or on_java:
                while left_s > 0:
                    each_s = turn(count)[1]
                    left_s -= count * each_s
                    count = max(1, int(self.job.turn_s / each_s))
            gc.freeze()  # Otherwise, a row would pay for collections of the earlier rows' data.
            _tell(Ready(row, items, count * each_s))
            while input() == TURN:
                if count > 1:
                    turn(1)  # The processor's caches are cold after the turns of the others.
                _tell(turn(count)[0])
        except EOFError:
            raise
        except Exception as error:
            _tell(Failure(row, "".join(traceback.format_exception_only(error)).strip()))

    def wants(self, *names: str) -> bool:
        """Returns whether one of these rows is selected."""
        return any(selects(self.job.patterns, f"{self.job.group}/{name}") for name in names)

    def both(self, name: str, call: Callable[[Any], Any], check: Check, items: int = 1) -> None:
        """Measures a call with the blocking client, and with that for asyncio."""

        client = self.aio

        async def with_asyncio() -> Any:
            return await call(client)

        self.time(f"lib.{name}", lambda: finish(call(self.lib)), check, items)
        self.time(f"aio.{name}", lambda: self.run(with_asyncio()), check, items)

    def get(
        self,
        name: str,
        path: str,
        check: Check,
        items: int = 1,
        before: Action | None = None,
        **options: Any,
    ) -> None:
        """Measures a GET; `options` are those of `http`."""
        self.time(name, lambda: self.http("GET", path, **options), check, items, before)

    def ctl(self, *words: str, user: str = "app") -> bytes:
        """Runs `coordctl`, and returns its output."""
        command = [sys.executable, "-m", "coordinator_client.cli", f"--timeout={TIMEOUT_S:g}"]
        command.append(f"--endpoints={self.job.addresses['client']}")
        if files := self.job.certificates.get(user):
            command += [f"--cacert={files[0]}", f"--cert={files[1]}", f"--key={files[2]}"]
        ran = subprocess.run([*command, *words], input=b"", capture_output=True)
        if ran.returncode:
            raise RuntimeError(f"coordctl {' '.join(words)}: {ran.stderr[-600:].decode()}")
        return ran.stdout

    def tls(self, user: str = "app") -> api.Tls | None:
        files = self.job.certificates.get(user)
        return api.Tls(files[0], files[1], files[2]) if files else None

    def connect(self, **options: Any) -> api.Client:
        address = self.job.addresses["client"]
        return self.enter_context(api.connect(address, timeout_s=TIMEOUT_S, **options))

    @cached_property
    def lib(self) -> api.Client:
        return self.connect(tls=self.tls())

    @cached_property
    def aio(self) -> aio.Client:
        address = self.job.addresses["client"]
        return self.enter_async(lambda: aio.connect(address, timeout_s=TIMEOUT_S, tls=self.tls()))

    def enter_async[T](self, make: Callable[[], AbstractAsyncContextManager[T]]) -> T:
        """Like `enter_context`, for an asynchronous context."""

        async def enter() -> T:
            manager = make()
            self.callback(lambda: self.run(manager.__aexit__(None, None, None)))
            return await manager.__aenter__()

        return self.run(enter())

    def gather[T](self, calls: Iterable[Coroutine[Any, Any, T]]) -> list[T]:
        """Runs coroutines concurrently."""

        async def together() -> list[T]:
            return await asyncio.gather(*calls)

        return self.run(together())

    def http(
        self,
        method: str,
        path: str,
        body: object = None,
        *,
        at: str = "client",
        user: str = "app",
        **headers: str,
    ) -> bytes:
        """Calls the listener `at`, with the certificate of `user` if there is one. Raises RuntimeError for an error."""
        connection, used_s = self._connections.get((at, user)) or (self.open_http(at, user), 0)
        if time.monotonic() - used_s > IDLE_S_MAX:
            connection.close()
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        if not isinstance(body, bytes | None):
            body, headers["Content-Type"] = msgspec.json.encode(body), "application/json"
        self._connections[at, user] = connection, 0
        connection.request(method, path, body, headers)
        response = connection.getresponse()
        content = response.read()
        self._connections[at, user] = connection, time.monotonic()
        if response.status >= 400:
            raise RuntimeError(f"{method} {path}: {response.status} {content[:400]!r}")
        self.headers = {name.lower(): value for name, value in response.getheaders()}
        return content

    def open_http(self, at: str = "client", user: str = "app") -> HTTPConnection:
        address = self.job.addresses[at]
        connection = HTTPConnection(address, timeout=TIMEOUT_S)
        if self.job.certificates:
            context = ssl.create_default_context(cafile=self.job.certificates["app"][0])
            if user:
                context.load_cert_chain(*self.job.certificates[user][1:])
            connection = HTTPSConnection(address, timeout=TIMEOUT_S, context=context)
        self.callback(connection.close)
        return connection

    def pages(self, path: str) -> bytes:
        """Returns all pages of a list of the HTTP API."""
        pages = [self.http("GET", path)]
        while token := msgspec.json.decode(pages[-1], type=_Page).next:
            pages.append(self.http("GET", f"{path}&next={token}"))
        return b"".join(pages)

    def wake(
        self,
        name: str,
        count: int,
        path: Callable[[], str],
        change: Action,
        check: Check,
        *,
        at: str = "client",
        items: int = 1,
    ) -> None:
        """Measures a change that ends `count` long polls of `path`, each with `items` items and its own connection."""
        connections: list[Connection] = []

        def begin() -> None:
            for connection in connections:
                connection.close()
            connections[:] = self.gather(
                Connection.open(self.job.addresses[at]) for _ in range(count)
            )
            target = path()
            etag = {"If-None-Match": self.headers["etag"]} if "etag" in self.headers else {}
            for connection in connections:
                connection.send("GET", target, headers=etag)
            self.stopwatch.settle()

        def woken() -> list[Any]:
            change()
            return self.gather(connection.receive() for connection in connections)

        self.time(
            name, woken, lambda all_: all(check(r.content) for r in all_), count * items, begin
        )
        for connection in connections:
            connection.close()

    def dns(self, name: str, kind: int) -> Callable[[], int]:
        """Returns a function that sends a query over UDP, and returns the number of records in the answer."""
        labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
        query = b"\0\1\1\0\0\1\0\0\0\0\0\0" + labels + b"\0" + kind.to_bytes(2) + b"\0\1"
        connection = self.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        connection.settimeout(TIMEOUT_S)
        connection.connect((HOST, int(self.job.addresses["dns"].rpartition(":")[2])))

        def ask() -> int:
            connection.send(query)
            return int.from_bytes(connection.recv(65_536)[6:8])

        return ask

    def serial(self) -> int:
        return next(self._serial)

    def next_mark(self) -> str:
        """Returns a new text for a change. An answer that lacks it is stale."""
        self.mark = f"mark{self.serial()}x"
        return self.mark

    def name(self, number: int) -> str:
        """Returns the rest of a key below its folder. Names sort like their numbers."""
        shape = self.job.shape
        return f"n{number:06}" + "é値" * shape.unicode + "/sub" * shape.depth

    def batches(self, count: int, most: int = WRITES_PER_TXN) -> Iterable[tuple[int, ...]]:
        """Divides the numbers below `count` among transactions."""
        size = max(1, min(most, BYTES_PER_TXN // (len(self.value) + 1)))
        return itertools.batched(range(count), size, strict=False)

    def fill(self, prefix: str, count: int, value: bytes | None = None) -> int:
        """Writes keys with the library, and returns the last revision."""
        for batch in self.batches(count):
            puts = (api.Put(prefix + self.name(i), value or self.value) for i in batch)
            revision = self.lib.txn().then(*puts).commit().revision
        return revision


class _Page(msgspec.Struct):
    next: str | None = None


def _tell(message: Ready | Cost | Failure) -> None:
    print(msgspec.json.encode(message).decode(), flush=True)


async def got(value: Any) -> Any:
    """Awaits a value if necessary, so that one coroutine can use either client."""
    return await value if inspect.isawaitable(value) else value


def finish(result: Any) -> Any:
    """Runs a coroutine that uses the blocking client, and so never waits. Returns anything else as it is."""
    try:
        return result.send(None) if inspect.iscoroutine(result) else result
    except StopIteration as stop:
        return stop.value


async def opened(view: Any, read: Callable[[Any], Any]) -> Any:
    """Opens a view, a cache or the like, and closes it again. Returns what `read` has found in it."""
    await got(view.open())
    found = read(view)
    await got(view.close())
    return found


async def drained(watch: Any, count: int) -> int:
    """Takes at least `count` events or keys from a new watch, and returns their number."""
    await got(watch.open())
    taken = 0
    while taken < count:
        batch = await got(watch.next(timeout_s=TIMEOUT_S))
        taken += len(batch.events or batch.kvs)
    await got(watch.close())
    return taken
