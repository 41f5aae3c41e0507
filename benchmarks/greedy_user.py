"""Measures how much one user can disturb the others: `python benchmarks/greedy_user.py`.

Three nodes run with a memory cap. A quiet user writes at a steady rate and keeps instances registered: first on a calm
cluster, and then while a greedy user, in a process of its own, repeats everything in `HABITS` on all nodes. There must
be no election, no call of the quiet user may fail, and none of its instances may be removed. Linux only.
"""

import argparse
import asyncio
import contextlib
import itertools
import json
import math
import multiprocessing
import os
import re
import resource
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Any

import aiohttp
import grpc

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.comparison.options import StudyParser
from coordinator_client import CoordinatorError, aio
from coordinator_client.pb import common_pb2, kv_pb2
from tests.cluster.harness import Cluster

WRITES_PER_S = 100
INSTANCES = 10
INSTANCE_TTL_S = 3.0
TARGET_RATIO = 10
"""The target for the p99 latency of writes, as a multiple of the p99 on the calm cluster."""
STALLS_SHOWN = 10
PASSWORD = "a password"
LIMITS = {
    "STATE_SIZE_BYTES_MAX": 128 << 20,
    "SESSIONS_MAX": 500,
    "WATCHES_MAX": 500,
}
"""The nodes' limits. They are lower than the defaults, so that the greedy user reaches them within seconds."""

ON_OFF = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}
ALIASES = "---\n".join([f"a: &a [{'0,' * 40}]\nb: &b [{'*a,' * 40}]\nc: [{'*b,' * 55}]\n"] * 38)


class Greedy:
    """The greedy user at one node. It may write below its own prefixes, and read /public/."""

    def __init__(self, address: str, sink: str, web: aiohttp.ClientSession, token: str) -> None:
        """`sink` is a URL that accepts connections and never answers."""
        self.address, self.sink, self.web, self.token = address, sink, web, token
        self.client = aio.connect(address, user="greedy", password=PASSWORD)
        self.channel = grpc.aio.insecure_channel(address)
        self.held = contextlib.AsyncExitStack()
        self.numbers = itertools.count()

    async def http(
        self,
        method: str,
        path: str,
        body: Any = None,
        *,
        stranger: bool = False,
        wait_s: float = 20,
    ) -> tuple[str, bytes]:
        """Returns the status and the body of a response."""
        try:
            async with self.web.request(
                method,
                f"http://{self.address}{path}",
                data=json.dumps(body, separators=(",", ":")) if isinstance(body, dict) else body,
                headers={} if stranger else {"Authorization": f"Bearer {self.token}"},
                timeout=aiohttp.ClientTimeout(total=wait_s),
            ) as response:
                return str(response.status), await response.read()
        except aiohttp.ClientError, TimeoutError:
            return "no answer", b""

    async def put(self, key: str, value: Any) -> str:
        return (await self.http("PUT", f"/api/v1/keys{key}", value))[0]

    async def open_session(self) -> tuple[str, bytes]:
        return await self.http("POST", "/api/v1/sessions", {"ttl_s": 86_400})


async def large_flag(user: Greedy) -> Iterable[str]:
    rule = f"{'[' * 45}{'0,' * 100_000}{next(user.numbers)}{']' * 45}"
    flag = '{"variants":{"a":1},"targeting":{"or":[' + rule + ',{"typo":1}]}}'
    checked, _ = await user.http("PUT", "/api/v1/flags/greedy%2Flarge", flag)
    return checked, await user.put("/flags/greedy/large", flag)


async def slow_evaluation(user: Greedy) -> Iterable[str]:
    rule = {"if": [{"some": [[0] * 8000, {"or": [0] * 8000}]}, "on", "off"]}
    written = await user.put("/flags/greedy/slow", ON_OFF | {"targeting": rule})
    return written, (await user.http("POST", "/ofrep/v1/evaluate/flags/greedy/slow", {}))[0]


async def yaml_with_aliases(user: Greedy) -> Iterable[str]:
    document = f"{ALIASES}d: {next(user.numbers)}\n"
    written = await user.put("/config/greedy/default.yaml", document)
    return written, (await user.http("GET", "/api/v1/config/greedy"))[0]


async def body_without_login(user: Greedy) -> Iterable[str]:
    body = {"key": "/config/greedy/default.yaml", "value": ALIASES}
    return (await user.http("POST", "/api/v1/config/greedy/rollout", body, stranger=True))[:1]


async def nested_flag(user: Greedy) -> Iterable[str]:
    depth = 960 + next(user.numbers) % 30
    flag = '{"variants":{"v":' + "[" * depth + "]" * depth + "}}"
    return [await user.put(f"/flags/greedy/nested-{depth}", flag)]


async def many_patterns(user: Greedy) -> Iterable[str]:
    patterns = [b"greedy.*%04d" % number + b"[\x01-\xff]" * 200 for number in range(1000)]
    async with user.client.subscribe(patterns=patterns):
        return (await user.http("POST", f"/api/v1/channels/greedy.{next(user.numbers)}", "1"))[:1]


async def wrong_passwords(user: Greedy) -> Iterable[str]:
    attempts = (
        user.http(
            "POST", "/api/v1/login", {"user": "greedy", "password": str(n)}, stranger=True, wait_s=5
        )
        for n in range(230)
    )
    return [status for status, _ in await asyncio.gather(*attempts)]


async def stored_results(user: Greedy) -> Iterable[str]:
    """Fills the state with the stored results of numbered reads, which the user never acknowledges."""
    status, body = await user.open_session()
    if status != "201":
        return [status]
    selector = common_pb2.Selector(key=b"/public/large")
    request = kv_pb2.TxnRequest(
        success=[kv_pb2.RequestOp(range=kv_pb2.RangeRequest(selector=selector))] * 35,
        request=common_pb2.RequestId(session=int(json.loads(body)["session"]), sequence=1),
    )
    txn: Any = user.channel.unary_unary("/coordinator.v1.KV/Txn")
    try:
        await txn(request.SerializeToString(), metadata=[("token", user.token)], timeout=20)
    except grpc.aio.AioRpcError as error:
        return [error.code().name]
    return ["OK"]


async def all_sessions(user: Greedy) -> Iterable[str]:
    return [(await user.open_session())[0] for _ in range(30)]


async def all_watches(user: Greedy) -> Iterable[str]:
    for _ in range(50):
        watch = user.client.watch(f"/public/{next(user.numbers)}", local=True)
        await user.held.enter_async_context(watch)
    return ["OK"]


async def all_webhooks(user: Greedy) -> Iterable[str]:
    webhook = {"url": user.sink, "prefix": "/public/"}
    return [(await user.http("POST", "/api/v1/webhooks", webhook))[0] for _ in range(5)]


HABITS = (
    large_flag,
    slow_evaluation,
    yaml_with_aliases,
    body_without_login,
    nested_flag,
    many_patterns,
    wrong_passwords,
    stored_results,
    all_sessions,
    all_watches,
    all_webhooks,
)


async def be_greedy(addresses: list[str], options: argparse.Namespace) -> dict[str, Counter[str]]:
    """Repeats the selected `HABITS`, and returns how often the nodes gave each answer to each habit."""
    habits = [habit for habit in HABITS if re.search(options.habits, habit.__name__)]
    answers = {habit.__name__: Counter[str]() for habit in habits}
    connections: list[asyncio.StreamWriter] = []
    sink = await asyncio.start_server(lambda _, writer: connections.append(writer), "127.0.0.1", 0)
    url = f"http://127.0.0.1:{sink.sockets[0].getsockname()[1]}/"

    async def repeat(habit: Callable[[Greedy], Awaitable[Iterable[str]]], user: Greedy) -> None:
        while True:
            try:
                answers[habit.__name__].update(await habit(user))
            except CoordinatorError as error:
                answers[habit.__name__][type(error).__name__] += 1
            await asyncio.sleep(options.pause)

    async with contextlib.AsyncExitStack() as stack:
        web = aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0))
        await stack.enter_async_context(web)
        login = {"user": "greedy", "password": PASSWORD}
        async with web.post(f"http://{addresses[0]}/api/v1/login", json=login) as response:
            token = (await response.json())["token"]
        users = [Greedy(address, url, web, token) for address in addresses]
        for user in users:
            for each in (user.client, user.channel, user.held):
                await stack.enter_async_context(each)
            await user.client.get("/public/small")
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(options.seconds), asyncio.TaskGroup() as group:
                for habit, user in itertools.product(habits, users):
                    group.create_task(repeat(habit, user))
    sink.close()
    for connection in connections:
        connection.close()
    return answers


def run_greedy(addresses: list[str], options: argparse.Namespace) -> dict[str, Counter[str]]:
    return asyncio.run(be_greedy(addresses, options))


class Quiet:
    """The well-behaved user, whose calls must not suffer from the greedy user."""

    def __init__(self, client: aio.Client, addresses: list[str]) -> None:
        self._client = client
        self._addresses = addresses
        self.failures = Counter[str]()

    async def use_until(self, end: asyncio.Future[Any]) -> list[float]:
        """Writes at a steady rate until `end`, without waiting for earlier writes.

        Returns the sorted latencies, in seconds.
        """
        times: list[float] = []
        began = time.monotonic()
        async with asyncio.TaskGroup() as group:
            for number in itertools.count():
                if end.done():
                    break
                group.create_task(self._counted("write", self._write(number, times)))
                if number % (2 * WRITES_PER_S) == WRITES_PER_S:
                    group.create_task(self._counted("new program", self._start_program(number)))
                await asyncio.sleep(began + (number + 1) / WRITES_PER_S - time.monotonic())
        return sorted(times)

    async def _counted(self, what: str, work: Awaitable[None]) -> None:
        try:
            await work
        except CoordinatorError as error:
            self.failures[f"{what}: {error}"] += 1

    async def _write(self, number: int, times: list[float]) -> None:
        began = time.monotonic()
        await self._client.put(f"/quiet/{number % 1000}", "x" * 100)
        times.append(time.monotonic() - began)

    async def _start_program(self, number: int) -> None:
        """Acts like a newly started program, which logs in and needs a session, a watch and a channel."""
        address = self._addresses[number % len(self._addresses)]
        async with (
            aio.connect(address, user="quiet", password=PASSWORD) as client,
            client.watch("/quiet/started"),
            client.subscribe("quiet.news") as news,
        ):
            await client.put("/quiet/started", "yes")
            await client.publish("quiet.news", "started")
            await news.next(10)


async def add_users(addresses: list[str]) -> None:
    async with aio.connect(addresses, timeout_s=30, numbered_writes=False) as client:
        await client.put("/public/large", "x" * 100_000)
        for user in ("root", "quiet", "greedy"):
            await client.add_user(user, PASSWORD)
            await client.add_role(user)
            await client.grant_role(user, user)
        for user in ("quiet", "greedy"):
            below = [f"{top}/{user}/" for top in ("", "/config", "/flags", "/services")]
            for prefix in (*below, f"/channels/{user}."):
                await client.grant_permission(user, "read-write", prefix, prefix=True)
            await client.grant_permission(user, "read", "/public/", prefix=True)
        await client.enable_auth()


def pids(cluster: Cluster) -> list[int]:
    return [node.pid for node in cluster.nodes if node.pid is not None]


def cap_memory(pid: int, mib: int) -> None:
    if sys.platform == "linux":
        resource.prlimit(pid, resource.RLIMIT_AS, (mib << 20, mib << 20))
    else:
        sys.exit("a memory cap needs Linux")


def peak_mib(pid: int) -> int:
    return int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) >> 10


def percentile_ms(times: list[float], share: float) -> float:
    if not times:
        return math.inf
    return 1000 * times[min(int(share * len(times)), len(times) - 1)]


async def measure(cluster: Cluster, options: argparse.Namespace) -> bool:
    """Prints the results; returns whether the quiet user was unharmed."""
    addresses = [node.client for node in cluster.nodes]
    await add_users(addresses)
    async with contextlib.AsyncExitStack() as stack:
        client = aio.connect(addresses, user="quiet", password=PASSWORD)
        await stack.enter_async_context(client)
        for number in range(INSTANCES):
            instance = client.register("quiet", "127.0.0.1", 8000 + number, ttl_s=INSTANCE_TTL_S)
            await stack.enter_async_context(instance)

        async def instances() -> set[tuple[str, int, int]]:
            found = await client.instances("quiet")
            return {(each.id, each.create_revision, each.session) for each in found}

        quiet = Quiet(client, addresses)
        calm = await quiet.use_until(asyncio.ensure_future(asyncio.sleep(options.seconds / 3)))
        term, registered = (await client.status()).term, await instances()
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
            greedy = asyncio.wrap_future(pool.submit(run_greedy, addresses, options))
            busy = await quiet.use_until(greedy)
        removed: int | None
        elections: int | None
        try:
            removed = len(registered - await instances())
            elections = (await client.status()).term - term
        except CoordinatorError as error:
            quiet.failures[f"the cluster does not answer at the end: {error}"] += 1
            removed = elections = None
    for habit, answers in greedy.result().items():
        print(f"{habit:20}", ", ".join(f"{n} x {answer}" for answer, n in answers.most_common()))
    print(f"\n{'writes':20}{'count':>8}{'p50 ms':>10}{'p99 ms':>10}{'worst ms':>10}")
    for name, times in (("calm", calm), ("beside the greedy", busy)):
        figures = "".join(f"{percentile_ms(times, share):10.1f}" for share in (0.5, 0.99, 1))
        print(f"{name:20}{len(times):8}{figures}")
    ratio = percentile_ms(busy, 0.99) / percentile_ms(calm, 0.99)
    print(f"\np99: {ratio:.1f} times the calm value; the aim is at most {TARGET_RATIO}")
    print(f"elections: {elections}; instances removed: {removed} of {INSTANCES}")
    print(f"failed calls: {quiet.failures.total()}")
    for failure, count in quiet.failures.most_common(5):
        print(f"  {count} x {failure}")
    logs = [line for node in cluster.nodes for line in node.log.read_text().splitlines()]
    stalls = [line for line in logs if "the event loop stalled" in line]
    print(
        f"stalls of an event loop in the logs: {len(stalls)}; tracebacks: {sum('Traceback' in line for line in logs)}"
    )
    for line in stalls[:STALLS_SHOWN]:
        print(f"  {line}")
    running = len(await asyncio.to_thread(cluster.statuses))
    peak = max(map(peak_mib, pids(cluster))) if running == 3 else "unknown"
    print(f"nodes running: {running} of 3; highest resident memory in MiB: {peak}")
    return not (elections or removed or quiet.failures) and running == 3


def main() -> None:
    parser = StudyParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=60)
    parser.add_argument("--pause", type=float, default=1, help="seconds before a habit is repeated")
    names = ", ".join(habit.__name__ for habit in HABITS)
    parser.add_argument(
        "--habits", default="", help=f"a regular expression that selects habits from: {names}"
    )
    parser.add_argument("--cap-mib", type=int, default=2048, help="address space of each node")
    options = parser.parse_args()
    os.environ.update({f"COORDINATOR_LIMITS_{name}": str(most) for name, most in LIMITS.items()})
    os.environ["COORDINATOR_WEBHOOK_NETWORKS"] = "127.0.0.1/32"
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(Path(folder) / "cluster")
        try:
            cluster.start()
            for pid in pids(cluster):
                cap_memory(pid, options.cap_mib)
            unharmed = asyncio.run(measure(cluster, options))
        finally:
            cluster.close()
    sys.exit(0 if unharmed else 1)


if __name__ == "__main__":
    main()
