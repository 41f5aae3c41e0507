"""One change that wakes many long polls, watches or xDS streams. The groups of the peers have their own such rows."""

import json
from contextlib import ExitStack
from functools import partial

import grpc

from benchmarks.operations.checks import done, each, has
from benchmarks.operations.rows import services, settings
from benchmarks.operations.world import API, TIMEOUT_S, World
from tests.clients.xds.wire import XdsStream, localities

INSTANCES, VALUES = 20, 2_000


def run(w: World, n: int) -> None:
    lib, fresh = w.lib, has(lambda: w.mark)

    def put() -> int:
        return lib.put("/watched", w.next_mark()).revision

    def behind(path: str) -> str:
        """Reads a path, so that the long polls have its ETag."""
        w.http("GET", path)
        return f"{path}&wait=100"

    def from_now() -> str:
        w.headers.clear()
        return f"{API}/watch?key=/watched&wait=100&from={put() + 1}"

    for i in range(INSTANCES):
        services.register(w, "web", i)
    lib.put(settings.KEY, settings.document(w, VALUES))
    w.wake("rest.watch", n, from_now, put, fresh)
    w.wake(
        "rest.service",
        n,
        lambda: behind(f"{API}/services/web?limit=100"),
        lambda: services.register(w, "web", 0, change=w.next_mark()),
        fresh,
    )
    w.wake(
        "rest.merged.2000_values",
        n,
        lambda: behind(settings.MERGED),
        lambda: lib.put("/config/shop/prod/extra", w.next_mark()),
        fresh,
    )
    with ExitStack() as stack:
        watches = [stack.enter_context(lib.watch("/watched")) for _ in range(n)]
        w.time("lib.put.beside_watches", lambda: lib.put("/elsewhere", w.value), done)
        w.time(
            "lib.watches",
            lambda: put() and [watch.next(timeout_s=TIMEOUT_S) for watch in watches],
            each(n, lambda batch: batch.events[0].kv.value == w.mark.encode()),
            n,
        )
    _xds(w, n)


def _xds(w: World, n: int) -> None:
    address, port = w.job.addresses["client"], 0

    def put(service: str, number: int, port: int) -> None:
        instance = {"address": services.address_of(number), "port": port, "zone": f"z{number % 3}"}
        w.lib.put(f"/services/{service}/instances/{number}", json.dumps(instance))

    def connect() -> grpc.aio.Channel:
        options = [("grpc.use_local_subchannel_pool", 1), ("grpc.enable_http_proxy", 0)]
        return w.enter_async(lambda: grpc.aio.insecure_channel(address, options))

    async def subscribe(channel: grpc.aio.Channel, service: str) -> XdsStream:
        stream = XdsStream(channel, "z0")
        await stream.ask(service)
        return stream

    async def update(stream: XdsStream, service: str) -> bytes:
        response = await stream.read()
        await stream.ask(service)
        return response.resources[0].value

    async def first_answer() -> bytes:
        stream = await subscribe(shared, "large")
        assignment = await update(stream, "large")
        stream.call.cancel()
        return assignment

    def changed(service: str, streams: list[XdsStream]) -> list[bytes]:
        nonlocal port
        put(service, 0, port := 9_000 + w.serial() % 50_000)
        return w.gather(update(stream, service) for stream in streams)

    def ports(assignment: bytes) -> list[int]:
        return [port for locality in localities(assignment) for port in locality.ports]

    shared = connect()
    for service, size, count in (("large", 5 * n, 1), ("small", INSTANCES, n)):
        for i in range(size):
            put(service, i, 8_000)
        if service == "large":
            w.time(
                "xds.subscribe",
                lambda: w.run(first_answer()),
                lambda found: len(ports(found)) == 5 * n,
                size,
            )
        streams = [w.run(subscribe(connect(), service)) for _ in range(count)]
        w.gather(update(stream, service) for stream in streams)
        w.time(
            f"xds.change.{service}_service",
            partial(changed, service, streams),
            each(count, lambda found: port in ports(found)),
            size * count,
        )
