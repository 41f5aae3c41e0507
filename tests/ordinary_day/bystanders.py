"""The programs that run all day, and must notice nothing. Each function starts one, and returns."""

import asyncio
import math
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from itertools import count, cycle

import aiohttp
import httpx
import redis.asyncio
from aiohttp import web

from coordinator_client import aio
from scripts.environment import ROOT
from tests.cluster import callers, lookups
from tests.cluster.registrants import HOST, SETTLE_S, insist
from tests.ordinary_day import programs
from tests.ordinary_day.day import Day
from tests.ordinary_day.judge import NEW_LEADER, RECEIVER_DOWN, RESTART
from tests.ordinary_day.production import NAME, OWNERS, Process
from tests.support.ports import find_free_ports

TEMPORARY = ("scoring", "reports")
"""The services that have instances only during an event."""
OBSERVED = sorted({*programs.FLEET, *TEMPORARY})
REQUESTS_BEHIND_MAX = 8
"""A webhook whose requests were cut needs a few of them to return to its full size, on a machine of any speed."""
RECEIVER_S = 3
HAPROXY_LAG_S = 2
BYSTANDERS: list[Callable[[Day], Awaitable[None]]] = []


def bystander(start):
    BYSTANDERS.append(start)
    return start


def looking(day: Day, who: str, look: Callable[[str], Awaitable], *excuses: str) -> None:
    """Asks for the ports of one service after the other, all day."""
    services = cycle(OBSERVED)

    async def call() -> None:
        service, asked = next(services), day.judge.clock.now
        day.model.listed(who, service, set(await look(service)), asked)

    day.every(0.3, who, call, *excuses)


def calling(day: Day, who: str, service: str, reach: Callable[[], Awaitable], lag_s=0) -> None:
    """Calls a service all day. `reach` returns the port of the instance that answered."""

    async def call() -> None:
        asked = day.judge.clock.now - lag_s
        day.model.reached(who, service, int(await reach()), asked)

    day.every(0.2, who, call)


async def run_haproxy(day: Day, name: str, text: str) -> None:
    """Runs HAProxy until the day or this process ends, which closes the shell's input."""
    file = day.production.folder / f"{name}.cfg"
    file.write_text(text)
    script = 'haproxy -db -n 100 -f "$0" >"$0.log" 2>&1 & read -r _; kill $!; wait'
    shell = await asyncio.create_subprocess_exec(
        "sh", "-c", script, file, stdin=asyncio.subprocess.PIPE
    )
    day.push_async_callback(shell.communicate, b"\n")


@bystander
async def views(day: Day) -> None:
    """The library's views report every change, so they show a gap of any length."""

    def judge(service: str) -> None:
        day.model.listed("a view", service, day.healthy[service], day.judge.clock.now)

    async def follow(service: str, changes) -> None:
        async for change in changes:
            ports = day.healthy[service]
            (ports.discard if change.type.value == "removed" else ports.add)(change.instance.port)
            day.judge.require(ports or service in TEMPORARY, f"{service} has no instance")
            judge(service)

    async def judge_all() -> None:
        for service in OBSERVED:
            judge(service)

    for service in OBSERVED:
        view = day.clients[OWNERS[service]].discover(service, healthy=True)
        await day.enter_async_context(view)
        day.healthy[service] = set()
        day.background(follow(service, view.changes()))
    day.every(0.25, "a view", judge_all)


@bystander
async def registered_programs(day: Day) -> None:
    # A later change of a shared setting would refresh all Spring programs, so this one is written before they start.
    await day.production.clients["root"].put(
        "/config/application/stall/mail.password", "{cipher}682bc583f4641835fa2db00935529366"
    )
    for service, (kind, number) in programs.FLEET.items():
        if kind is programs.Spring:
            await programs.change_settings(day, service)
        await asyncio.gather(*[programs.start(day, service) for _ in range(number)])


@bystander
async def spring_behind_a_mapped_port(day: Day) -> None:
    """Spring announces the container's inner port, which another program has on the host."""

    async def not_found(request: web.BaseRequest) -> int:
        return 404

    inner = await day.serve(not_found)
    await programs.start(day, "orders", metadata={"management.port": str(inner)})


@bystander
async def http_lookups(day: Day) -> None:
    async def look(path: str, ports_in: Callable, service: str):
        found = await day.ask(OWNERS[service], "GET", path.format(service))
        return ports_in(found) if found else ()

    for who, path, ports_in in (
        ("the HTTP API", "/api/v1/services/{}?healthy=1", lookups.of_instances),
        ("Consul's API", "/v1/health/service/{}?passing", lookups.of_consul),
        ("Eureka's API", "/eureka/apps/{}", lookups.of_eureka),
    ):
        looking(day, who, partial(look, path, ports_in))


@bystander
async def dns_lookups(day: Day) -> None:
    async def look(server: Process, service: str):
        ends = day.judge.deadline(day.judge.clock.now, 0)
        while day.judge.clock.now <= ends:
            with suppress(TimeoutError):
                return await server.resolve(service)
        raise TimeoutError

    for server in day.production.processes:
        looking(day, f"DNS of {server.name}", partial(look, server), server.down)


@bystander
async def http_caller(day: Day) -> None:
    async def reach() -> str:
        return (await http.post("http://payments/pay")).raise_for_status().text

    view = await day.enter_async_context(day.clients["shop"].discover("payments"))
    http = httpx.AsyncClient(transport=aio.http_transport(view), timeout=SETTLE_S)
    await day.enter_async_context(http)
    calling(day, "the HTTP caller", "payments", reach)


@bystander
async def grpc_caller(day: Day) -> None:
    async def reach() -> int:
        return day.ports[await callers.call(channel)]

    view = await day.enter_async_context(day.clients["shop"].discover(programs.GRPC))
    channel = await day.enter_async_context(aio.grpc_channel(view))
    calling(day, "the gRPC caller", programs.GRPC, reach)


@bystander
async def xds_caller(day: Day) -> None:
    """grpcio reaches the nodes through a load balancer, as the manual advises."""

    async def reach() -> int:
        return day.ports[(await calls(1)).pop()]

    (port,) = find_free_ports(1)
    lines = ["listen nodes", f"bind {HOST}:{port}", "timeout connect 1s", "option redispatch 1"]
    lines += [f"server {n.name} {HOST}:{n.ports['client']}" for n in day.production.nodes]
    await run_haproxy(day, "nodes", "\n".join([*lines, ""]))
    options = [*day.production.options("shop"), "--server", f"{NAME}:{port}"]
    calls = await callers.xds_balancer(options, day, programs.GRPC)
    async with asyncio.timeout(SETTLE_S):
        while callers.NOBODY in await calls(1):
            await asyncio.sleep(0.2)
    calling(day, "the xDS caller", programs.GRPC, reach)


@bystander
async def haproxy(day: Day) -> None:
    """HAProxy finds `payments` in DNS, with the configuration in deploy/."""

    async def reach() -> str:
        async with aiohttp.request("GET", f"http://{HOST}:{port}/", raise_for_status=True) as reply:
            return await reply.text()

    (port,) = find_free_ports(1)
    text = (ROOT / "deploy/haproxy-services.cfg").read_text()
    text = text.replace("10.0.0.9:8000", f"{HOST}:{port}").replace("payments 10", "payments 20")
    for n, node in enumerate(day.production.nodes, 1):
        text = text.replace(f"10.0.0.{n}:8600", f"{HOST}:{node.ports['dns']}")
    assert "10.0.0." not in text
    await run_haproxy(day, "services", text)
    await insist(reach)
    calling(day, "HAProxy", "payments", reach, HAPROXY_LAG_S)


@bystander
async def lock(day: Day) -> None:
    """One program holds a lock all day, and its standby never gets it."""

    async def try_to_take() -> None:
        assert not await standby.lock("shop.primary").try_acquire(), "the standby got the lock"

    standby = await day.enter_async_context(day.production.connect("shop"))
    held = await day.enter_async_context(day.clients["shop"].lock("shop.primary"))
    day.every(0.5, "the lock's holder", lambda: held.guarded_put("/shop/primary"))
    day.every(2, "the lock's standby", try_to_take)


@bystander
async def queue(day: Day) -> None:
    """A single consumer gets each item once, and in order."""
    numbers, done = count(), []

    async def produce() -> None:
        number = next(numbers)
        await day.clients["bank"].queue("bank.jobs").put(str(number))
        await day.judge.expect("the queue delivers", lambda: number in done, 0, RESTART)

    async def consume() -> None:
        while True:
            async with await consumer.queue("bank.jobs").claim(session) as claim:
                number = int(claim.item.text)
            day.judge.require(number == len(done), "the queue skips or repeats an item", number)
            done.append(number)

    consumer = await day.enter_async_context(day.production.connect("bank"))
    session = await day.enter_async_context(consumer.session())
    day.background(consume())
    day.every(0.5, "the queue's producer", produce)


@bystander
async def gated_flag(day: Day) -> None:
    """A flag is on for half of the users while 90 % of `checkout` are healthy. No instance of that service fails."""

    def chosen() -> set[int]:
        return {user for user in range(30) if flags.get("shop.new", False, str(user))}

    async def evaluate() -> None:
        day.judge.require(chosen() == first, "a gate has stopped a healthy rollout")

    rollout = {"variant": "on", "percent": 50, "steps": [{"percent": 100, "after_s": 86400}]}
    rollout["gates"] = [{"service": "checkout", "healthy_percent_min": 90}]
    flag = {"variants": {"on": True, "off": False}, "defaultVariant": "off", "rollout": rollout}
    await day.clients["shop"].put_flag("shop.new", flag)
    flags = await day.enter_async_context(day.clients["shop"].flags())
    first = chosen()
    assert first
    day.every(0.5, "the flag", evaluate)


@bystander
async def live_settings(day: Day) -> None:
    async def compare() -> None:
        wanted = len(day.settings["orders"])
        await day.judge.expect(
            "Python gets changed settings", lambda: config.current.get("edition", 0) >= wanted
        )

    config = await day.enter_async_context(day.clients["shop"].config("orders"))
    day.every(1, "the settings", compare)


@bystander
async def slow_webhook_receiver(day: Day) -> None:
    """A key changes every second. The receiver reloads a proxy, which takes equally long for a request of any size."""
    numbers, received, waiting = count(), set(), Counter()

    async def receive(request: web.BaseRequest) -> int:
        body = await request.json()
        day.judge.note(f"the webhook sends {len(body['events'])} revisions")
        if day.webhook_statuses:
            return day.webhook_statuses.pop()
        await asyncio.sleep(RECEIVER_S)
        received.update(event["revision"] for event in body["events"])
        for revision in received & waiting.keys():
            del waiting[revision]
        waiting.update([*waiting])
        behind = max(waiting.values(), default=0)
        day.judge.require(behind <= REQUESTS_BEHIND_MAX, "the webhook falls behind", len(waiting))
        return 200

    async def write() -> None:
        put = await day.clients["shop"].put("/shop/routes/main", str(next(numbers)))
        waiting[put.revision] = 0
        # The time covers the pause after a failure or a takeover, a request under way, and the change's own request.
        # Only these two requests wait for a lookup.
        bound_s = 5 * RECEIVER_S + 2 * day.webhook_lookup_s + day.webhook_detour_s
        bound = bound_s, RECEIVER_DOWN, RESTART, NEW_LEADER
        day.meanwhile(
            day.judge.expect("the webhook delivers", lambda: put.revision in received, *bound)
        )

    url = f"http://{NAME}:{await day.serve(receive)}/"
    await day.clients["shop"].create_webhook(url, prefix="/shop/routes/")
    day.every(1, "the webhook's writer", write)


@bystander
async def redis_subscriber(day: Day) -> None:
    """redis-py gets what the library publishes. Channels keep nothing, so a node's restart may lose a message."""
    numbers, tls, subscribed_at = count(), day.production.tls["shop"], -math.inf
    files = {
        "ssl_ca_certs": tls.ca_file,
        "ssl_certfile": tls.cert_file,
        "ssl_keyfile": tls.key_file,
    }
    client = redis.asyncio.Redis(
        host=NAME, port=day.production.nodes[0].ports["redis"], ssl=True, **files
    )
    await day.enter_async_context(client)
    subscriber = await day.enter_async_context(client.pubsub())

    async def receive(data: bytes | int) -> None:
        ends = day.judge.deadline(day.judge.clock.now, 0)
        while (await subscriber.get_message(timeout=0.5) or {}).get("data") != data:
            assert day.judge.clock.now <= ends, f"{data} did not arrive"

    async def pass_on() -> None:
        nonlocal subscribed_at
        if day.judge.last(RESTART) >= subscribed_at:
            subscribed_at = day.judge.clock.now
            await subscriber.aclose()
            await client.connection_pool.disconnect()
            await subscriber.subscribe("shop.news")
            await receive(1)
        message = b"%d" % next(numbers)
        await day.clients["shop"].publish("shop.news", message)
        await receive(message)

    day.every(1, "Redis's client", pass_on, RESTART)
