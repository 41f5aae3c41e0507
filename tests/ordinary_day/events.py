"""What happens on an ordinary day. Each event leaves production in a state in which it can happen again."""

import asyncio
import base64
import socket
import ssl
import sys
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from random import Random
from typing import Any

import aiohttp
from aiohttp import web

from coordinator_client import Tls
from scripts.environment import ROOT
from tests.cluster.registrants import HOST, SETTLE_S, cancel, context_of
from tests.ordinary_day import batch_jobs, judge, programs
from tests.ordinary_day.day import Day, Event
from tests.ordinary_day.judge import NEW_LEADER, RESTART
from tests.ordinary_day.model import TTL_S, UNHURRIED_TTL_S
from tests.ordinary_day.production import NAME, Process, coordinator, replace_file
from tests.ordinary_day.programs import WARM_UP_S, crash, deregister, register, start, stop
from tests.support.company import EXPIRED, FUTURE, Issued, install

MACHINE = "the machine"
"""Is used by the events that need much CPU time, or all nodes. Together, they would starve two cores."""
ADDRESSES = ("127.0.0.2", "127.0.0.3")
CHECK_S = PROBE_TIMEOUT_S = 10
CHECK = {"Interval": f"{CHECK_S}s", "DeregisterCriticalServiceAfter": "1m"}
EVENTS: list[Event] = []


def event(*uses: str, long_only: bool = False):
    def add(play) -> Event:
        EVENTS.append(Event(play, uses, long_only))
        return EVENTS[-1]

    return add


@asynccontextmanager
async def batch_job(day: Day, name: str, *arguments: Any) -> AsyncIterator[None]:
    """Runs a function of `batch_jobs`. The block begins after its first result."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", batch_jobs.__name__, name, *map(str, arguments)),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        cwd=ROOT,
    )
    try:
        first = await process.stdout.readline()
        yield
    finally:
        rest, _ = await process.communicate(b"\n")
    results = set((first + rest).splitlines())
    day.judge.require(results == {b"ok"} and not process.returncode, f"{name} failed", results)


async def replace_instances(day: Day, service: str, count: int, **options: Any) -> None:
    for old in day.model.living(service)[:count]:
        await start(day, service, **options)
        await stop(day, old)


# Programs come and go.


@event("checkout")
async def deployment_behind_a_gate(day: Day, random: Random) -> None:
    await replace_instances(day, "checkout", 4, warm_up_s=WARM_UP_S)


@event("payments", "ledger")
async def deployment_under_calls(day: Day, random: Random) -> None:
    deploy = partial(replace_instances, day, count=3, warm_up_s=WARM_UP_S)
    await asyncio.gather(deploy("payments"), deploy("ledger"))


@event(*programs.FOREIGN)
async def deployment_of_foreign_clients(day: Day, random: Random) -> None:
    await asyncio.gather(*[replace_instances(day, each, 2) for each in programs.FOREIGN])


@event("ledger")
async def scaling(day: Day, random: Random) -> None:
    """Most instances of a service leave at once, but in an orderly way."""
    added = await asyncio.gather(*[start(day, "ledger") for _ in range(random.randint(4, 6))])
    await asyncio.sleep(random.uniform(3, 8))
    await asyncio.gather(*[stop(day, each) for each in added])


@event("ledger")
async def single_crash(day: Day, random: Random) -> None:
    await crash(day, random.choice(day.model.living("ledger")))


@event(*programs.FOREIGN)
async def crashes_of_foreign_clients(day: Day, random: Random) -> None:
    async def crash_one(service: str, after_s: float, which: int) -> None:
        await asyncio.sleep(after_s)
        await crash(day, day.model.living(service)[which])

    plans = [(each, random.uniform(0, 30), random.randrange(2)) for each in programs.FOREIGN]
    await asyncio.gather(*[crash_one(*plan) for plan in plans])


@event("scoring")
async def lock_holders_die_during_a_rollout(day: Day, random: Random) -> None:
    """One team starts programs that renew their leases late. The other team's locks must still end on time."""

    async def run(after_s: float) -> None:
        await asyncio.sleep(after_s)
        life = await start(day, "scoring", ttl_s=UNHURRIED_TTL_S)
        await asyncio.sleep(22)
        await stop(day, life)

    async def die(after_s: int) -> None:
        async def is_free() -> bool:
            return not (await day.clients["shop"].range(f"/locks/{name}/", prefix=True)).kvs

        name, tls = f"shop.job-{after_s}", day.production.tls["shop"]
        holder = programs.LockHolder(name, 0, "", service="shop", timeout_s=SETTLE_S, tls=tls)
        await programs.launch(day, holder)
        await asyncio.sleep(after_s)
        day.judge.require(not await is_free(), "a live holder has lost its lock")
        await holder.exit()
        await day.judge.expect("a dead holder's lock is free", is_free, TTL_S, *judge.LATER_EXPIRY)

    await asyncio.gather(*map(run, range(0, 40, 2)), *map(die, range(15, 39, 3)))


# The nodes probe instances.


def detour_s(day: Day) -> float:
    """Returns how much later a check may pass. Behind a broken link, the run under way and the next one time out."""
    return 2 * PROBE_TIMEOUT_S if day.judge.lasts(judge.BROKEN_LINK) else 0


@event("printer")
async def reboots_that_nearly_outlast_the_critical_timeout(day: Day, random: Random) -> None:
    async def reboot(id: str) -> None:
        async def answer(request: web.BaseRequest) -> int:
            return 200 if life in day.model.living("printer") else 503

        port = await day.serve(answer)
        life = day.model.begin("printer", port, within_s=CHECK_S + detour_s(day))
        await register(day, "printer", id, port, **CHECK)
        await day.until_listed(life)
        day.model.end(life, 2 * CHECK_S)
        await day.until_gone(life)
        await asyncio.sleep(55)
        life = day.model.begin("printer", port, within_s=1 + detour_s(day))
        await register(day, "printer", id, port, **CHECK)
        await asyncio.gather(day.until_listed(life), asyncio.sleep(7))
        day.model.end(life)
        await deregister(day, "printer", id)

    await asyncio.gather(*[reboot(f"printer-{n}") for n in range(4)])


@event("reports", "workers")
async def start_beside_a_thousand_dead_instances(day: Day, random: Random) -> None:
    """The machines of one team's workers are switched off. The other's new instances need 3 s to pass their check."""

    async def start_slowly(id: str) -> None:
        async def answer(request: web.BaseRequest) -> int:
            return 200 if life else 503

        life, port = None, await day.serve(answer)
        await register(day, "reports", id, port, **CHECK)
        await asyncio.sleep(3)
        life = day.model.begin("reports", port, within_s=1 + detour_s(day))
        await day.until_listed(life)
        await asyncio.sleep(3)
        day.model.end(life)
        await deregister(day, "reports", id)

    async def for_all_workers(request) -> None:
        for first in range(0, 1000, 10):
            await asyncio.gather(*[request(f"worker-{first + n}") for n in range(10)])

    with socket.create_server((HOST, 0), backlog=1) as silent, day.judge.during(judge.DEAD_TARGETS):
        port = silent.getsockname()[1]
        check = {"HTTP": f"http://{HOST}:{port}/", "Interval": CHECK["Interval"]}
        await for_all_workers(partial(register, day, "workers", port=port, **check))
        await asyncio.sleep(2.5 * CHECK_S)
        await asyncio.gather(*[start_slowly(f"reports-{n}") for n in range(4)])
        await for_all_workers(partial(deregister, day, "workers"))


# Settings change.


@event("invoices")
async def spring_programs_start_without_a_change(day: Day, random: Random) -> None:
    added = await asyncio.gather(*[start(day, "invoices") for _ in range(3)])
    await asyncio.sleep(10)
    await asyncio.gather(*[stop(day, each) for each in added])


@event("orders")
async def changed_settings(day: Day, random: Random) -> None:
    def all_have_it() -> bool:
        return [life.program.edition for life in day.model.living("orders")] == [edition] * 3

    edition = await programs.change_settings(day, "orders")
    await day.judge.expect(
        "all Spring programs are refreshed", all_have_it, 30, RESTART, NEW_LEADER
    )


@event()
async def deployment_of_the_webhook_receiver(day: Day, random: Random) -> None:
    with day.judge.during(judge.RECEIVER_DOWN):
        day.webhook_statuses += [504] * 3
        bound = 15 + 3 * day.webhook_lookup_s + day.webhook_detour_s, RESTART
        await day.judge.expect("the webhook retries", lambda: not day.webhook_statuses, *bound)


# Neighbours are busy.


@event(MACHINE, "payments")
async def crash_among_bursts_of_short_jobs(day: Day, random: Random) -> None:
    """The jobs use the node that gets the keep-alives of the program that crashes."""
    tls, node = day.production.tls["shop"], random.choice(day.production.nodes)
    life = await start(day, "payments", only=node)
    files = tls.ca_file, tls.cert_file, tls.key_file
    with day.judge.during(judge.SHORT_JOBS):
        async with batch_job(day, "short_jobs", node.ports["client"], *files):
            await asyncio.sleep(random.uniform(1, batch_jobs.JOBS_EVERY_S))
            # The handshakes of one burst can really overload the node, but the grace must end before the next.
            day.model.end(life, batch_jobs.JOBS_EVERY_S)
            await life.program.exit()
            await day.until_gone(life)


@event(MACHINE)
async def a_neighbour_makes_many_dns_lookups(day: Day, random: Random) -> None:
    for n in range(1, 41):
        await register(day, "search", f"search-{n}", 0, f"127.0.1.{n}")
    ports = [node.ports["dns"] for node in day.production.nodes]
    with day.judge.during(judge.DNS_FLOOD):
        async with batch_job(day, "lookups", "search.service.coordinator", *ports):
            await asyncio.sleep(15)


@event(MACHINE)
async def two_programs_retry_old_passwords(day: Day, random: Random) -> None:
    """A third program has the user of the first, the machine of the second, and the right password."""

    async def log_in(http: aiohttp.ClientSession, user: str, password: str) -> int:
        login = base64.b64encode(f"{user}:{password}".encode()).decode()
        async with http.get(url, headers={"Authorization": f"Basic {login}"}) as reply:
            return reply.status

    async def poll(http: aiohttp.ClientSession, user: str) -> None:
        while True:
            status, _ = await asyncio.gather(log_in(http, user, "old password"), asyncio.sleep(1))
            day.judge.require(status != 200, "an old password is accepted")

    url = f"https://{random.choice(day.production.nodes).client}/api/v1/me"
    admin, users = day.clients["root"], ("shop-cron", "bank-cron")
    async with AsyncExitStack() as stack:
        stack.enter_context(day.judge.during(judge.WRONG_PASSWORDS))
        for user in users:
            await admin.add_user(user, "old password")
            stack.push_async_callback(admin.delete_user, user)
            await admin.change_password(user, "new password")
        for user, address in zip(users, ADDRESSES, strict=True):
            http = day.production.session(day.production.tls["shop"], local_addr=(address, 0))
            await stack.enter_async_context(http)
            for _ in range(8):
                stack.push_async_callback(cancel, asyncio.create_task(poll(http, user)))
        await asyncio.sleep(3)
        third = asyncio.create_task(log_in(http, users[0], "new password"))
        stack.push_async_callback(cancel, third)
        await day.judge.expect("the right password gets its turn", third.done, 2)
        day.judge.require(
            not third.done() or third.result() == 200, "the right password is refused"
        )


@event(MACHINE)
async def batch_of_writes(day: Day, random: Random) -> None:
    """An import writes 1,000 keys within its team's quota, and a cache follows."""
    client, value = day.clients["bank"], random.randbytes(1000)
    async with client.cache("/bank/import/") as cache:
        for first in range(0, 1000, 50):
            puts = [client.put(f"/bank/import/{first + n}", value) for n in range(50)]
            with day.judge.call("the import"):
                await asyncio.gather(*puts, asyncio.sleep(0.15))
        await day.judge.expect("a cache has all imported keys", lambda: len(cache) == 1000)
        await client.delete("/bank/import/", prefix=True)
        await day.judge.expect("a cache drops deleted keys", lambda: len(cache) == 0)


# Operators do their chores.


@event(MACHINE)
async def backup(day: Day, random: Random) -> None:
    put = await day.clients["shop"].put("/shop/before-backup")
    saved = await day.clients["root"].save_snapshot(
        day.production.folder / f"{put.revision}.backup"
    )
    day.judge.require(saved.revision >= put.revision, "a backup lacks an earlier write")


@event(MACHINE)
async def new_bundle_and_renewed_certificates(day: Day, random: Random) -> None:
    """The company's bundle drops a root, and gains authorities without clients. Then all certificates are renewed."""
    production, retired, company = day.production, Issued("Retired CA"), Issued("Company CA")
    own = (production.setup / "admin/ca.pem").read_bytes()
    certificate, key, trusted = install(
        production.folder / "former", [Issued("shop", retired)], own
    )

    async def lets_in(wanted: bool, node: Process) -> bool:
        try:
            async with (
                production.session(Tls(trusted, certificate, key)) as http,
                http.get(f"https://{node.client}/api/v1/me") as reply,
            ):
                return wanted and reply.ok
        except aiohttp.ClientError:
            return not wanted

    async def shows_its_file(node: Process) -> bool:
        context = context_of(production.tls["shop"])
        _, writer = await asyncio.open_connection(NAME, node.ports["client"], ssl=context)
        shown = ssl.DER_cert_to_PEM_cert(writer.get_extra_info("ssl_object").getpeercert(True))
        writer.transport.abort()
        return shown in (production.setup / node.name / f"node-{node.name}.pem").read_text()

    async def all_nodes(what: str, *check: Any) -> None:
        await asyncio.gather(
            *[day.judge.expect(what, partial(*check, n), 1) for n in production.nodes]
        )

    unusable = (
        Issued("Web Server CA", company, only="SERVER_AUTH"),
        Issued("Next CA", days=FUTURE),
        Issued("Company CA", Issued("Former CA"), EXPIRED, key_of=company),
    )
    with day.judge.during(judge.UNTRUSTED_CLIENT):
        replace_file(production.bundle, own + retired.pem)
        await all_nodes("an added authority is trusted", lets_in, True)
        replace_file(production.bundle, own + b"".join(each.pem for each in (company, *unusable)))
        await all_nodes("a removed authority is refused", lets_in, False)
    with day.judge.during(judge.RENEWAL):
        await coordinator("certs", "renew", production.setup)
        production.hand_out_certificates()
        await all_nodes("a node shows its renewed certificate", shows_its_file)


async def restart(day: Day, node: Process) -> None:
    with day.judge.during(RESTART), day.judge.during(node.down):
        await node.stop()
        await node.start()


@event(MACHINE)
async def rolling_restart(day: Day, random: Random) -> None:
    for node in random.sample(day.restartable, len(day.restartable)):
        await restart(day, node)
        await asyncio.sleep(random.uniform(0, 3))
