"""Correct programs that use every resource that a client can hold. `Recorded` lets them run with both clients.

Wherever a program is interrupted, it must own nothing afterwards, except for its client and `given.session`.
"""

import contextlib
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from coordinator_client import DeadlineExceeded, TtlCheck

TTL_S = 120
"""A TTL that is longer than any wait of a test, so that expiry can't hide a leaked resource."""


@dataclass
class Given:
    client: Any
    session: Any
    connect: Callable[[], Any]
    name: str
    """A name that is unique to this run of the program."""
    folder: Path


@dataclass
class Row:
    program: Callable[[Given], Any]
    prepare: Callable[[Any, str], Any] | None = None
    """A setup function, which gets a second client and the run's name.

    It may return an action, which is run once the program waits or has ended.
    """


ROWS: dict[str, Row] = {}


def row(prepare=None):
    def add(program):
        ROWS[program.__name__] = Row(program, prepare)

    return add


def both_forms(name, make, use=None, prepare=None, begin="open", end="close"):
    """Adds two programs for a resource: one uses `async with`, and the other calls `begin` and `end` explicitly."""

    async def work(given, thing):
        await (given.client.get("/key") if use is None else use(given, thing))

    async def block(given):
        async with make(given) as thing:
            await work(given, thing)

    async def explicit(given):
        thing = make(given)
        if begin:
            await getattr(thing, begin)()
        try:
            await work(given, thing)
        finally:
            await getattr(thing, end)()

    ROWS[name] = Row(block, prepare)
    ROWS[f"{name}_explicit"] = Row(explicit, prepare)


# --- sessions and locks ---------------------------------------------------------------------------

both_forms("session", lambda g: g.client.session(TTL_S), lambda g, session: session.put(g.name))

LOCKS = {
    "lock": lambda g: g.client.lock(g.name, ttl_s=TTL_S),
    "reader": lambda g: g.client.rwlock(g.name, ttl_s=TTL_S).reader(),
    "writer": lambda g: g.client.rwlock(g.name, ttl_s=TTL_S, disconnect_grace_s=TTL_S).writer(),
    "semaphore": lambda g: g.client.semaphore(g.name, 2, ttl_s=TTL_S),
}
for kind, make_lock in LOCKS.items():
    both_forms(kind, make_lock, begin="acquire", end="release")


async def hold_lock(other, name):
    lock = other.lock(name, ttl_s=TTL_S)
    await lock.acquire()
    return lock.release


ROWS["contended_lock"] = Row(ROWS["lock"].program, hold_lock)


@row(hold_lock)
async def busy_lock(g):
    with contextlib.suppress(DeadlineExceeded):
        await g.client.lock(g.name, ttl_s=TTL_S).acquire(0)


@row(hold_lock)
async def tried_lock(g):
    lock = g.client.lock(g.name, ttl_s=TTL_S)
    try:
        await lock.try_acquire()
    finally:
        await lock.release()


@row()
async def tried_semaphore(g):
    semaphore = g.client.semaphore(g.name, 2, ttl_s=TTL_S)
    try:
        await semaphore.try_acquire()
    finally:
        await semaphore.release()


@row()
async def reentrant_lock(g):
    lock = g.client.lock(g.name, ttl_s=TTL_S, reentrant=True)
    async with lock, lock:
        await lock.guarded_put("/key")


def election(g):
    return g.client.election(g.name, ttl_s=TTL_S)


both_forms("election", election, lambda g, it: it.campaign(), begin=None, end="resign")


@row()
async def election_run(g):
    await election(g).run(lambda leading: leading.proclaim("value"))


# --- barriers and queues --------------------------------------------------------------------------


async def close_barrier(other, name):
    await other.barrier(name).create()
    return other.barrier(name).remove


@row(close_barrier)
async def barrier(g):
    await g.client.barrier(g.name).wait()


both_forms(
    "double_barrier",
    lambda g: g.client.double_barrier(g.name, 1, ttl_s=TTL_S),
    begin="enter",
    end="leave",
)


@row()
async def lonely_double_barrier(g):
    with contextlib.suppress(DeadlineExceeded):
        await g.client.double_barrier(g.name, 2, ttl_s=TTL_S).enter(0.01)


async def fill_queues(other, name):
    await other.queue(name).put("item")
    await other.priority_queue(name).put("item")


async def fill_queues_later(other, name):
    return lambda: fill_queues(other, name)


@row(fill_queues_later)
async def take(g):
    await g.client.queue(g.name).take()
    await g.client.priority_queue(g.name).take()


@row(fill_queues_later)
async def claim(g):
    async with await g.client.queue(g.name).claim(g.session):
        await g.client.get("/key")


@row(fill_queues)
async def claim_explicit(g):
    await (await g.client.priority_queue(g.name).claim(g.session)).release()
    await (await g.client.queue(g.name).claim(g.session)).done()


# --- registrations --------------------------------------------------------------------------------


def register(g, **options):
    return g.client.register(
        g.name, "127.0.0.1", 80, ttl_s=TTL_S, disconnect_grace_s=TTL_S, **options
    )


both_forms("registration", register)
both_forms("patient_registration", lambda g: register(g, wait_s=0.05))


@row()
async def registration_with_check_and_drain(g):
    async with register(g, drain_s=0.001, checks={"alive": TtlCheck(ttl_s=TTL_S)}) as registration:
        await registration.report("alive")
        await registration.report("alive")


# --- streams and views ----------------------------------------------------------------------------


def read_after(write):
    async def use(g, reader):
        await write(g)
        await reader.next()
        await write(g)
        await anext(reader)

    return use


async def observe(g, leaders):
    await leaders.next()
    await g.client.put(f"/elections/{g.name}/candidate-1")
    await anext(leaders)


async def evaluate(g, flags):
    flags.get("flag", False)
    await g.client.get("/key")


async def write_faulty_config(other, name):
    await other.put(f"/config/{name}/default.properties", "a=${MISSING}")


both_forms("watch", lambda g: g.client.watch(g.name), read_after(lambda g: g.client.put(g.name)))
both_forms(
    "subscription",
    lambda g: g.client.subscribe(g.name),
    read_after(lambda g: g.client.publish(g.name, "news")),
)
both_forms(
    "topic",
    lambda g: g.client.topic(g.name).read(after=0),
    read_after(lambda g: g.client.topic(g.name).publish("news")),
    begin=None,
)
both_forms("leaders", lambda g: election(g).observe(), observe, begin=None)
both_forms("cache", lambda g: g.client.cache(g.name))
both_forms("service_view", lambda g: g.client.discover("web", keep_in=g.folder / "view"))
both_forms("services_view", lambda g: g.client.discover_all())
both_forms("flags", lambda g: g.client.flags(keep_in=g.folder / "flags"), evaluate)
both_forms(
    "config",
    lambda g: g.client.config(g.name, keep_in=g.folder / g.name),
    prepare=write_faulty_config,
)

# --- clients --------------------------------------------------------------------------------------

both_forms("client", lambda g: g.connect(), lambda g, client: client.put("/key"), begin=None)


@row()
async def client_with_lock(g):
    async with g.connect() as client, client.lock(g.name, ttl_s=TTL_S):
        await client.get("/key")


HOLD_NOTHING = {
    "Barrier": "create remove",
    "Cache": "request_progress wait_for_revision",
    "CacheChanges": "__anext__ close next",
    "Changes": "__anext__ close next",
    "Client": "add_member add_role add_user api_tokens auth_status change_password change_webhook channels children "
    "close_session compact create_api_token create_webhook delete delete_quota delete_role delete_user delete_webhook "
    "deregister disable_auth enable_auth explain_access finalize_upgrade get_role get_session get_user "
    "grant_permission grant_role guarded_put history instances issue_token log_out members promote_member "
    "get_sign_on issue_job_token set_sign_on "
    "put_flag quotas range remove_member resume_instance revoke_api_token revoke_permission revoke_role roles "
    "save_snapshot service_proxies services sessions set_instance_state set_quota set_service_proxies status "
    "switch_flag test_webhook transfer_leadership update_member_address usage users webhook webhooks",
    "Counter": "add get",
    "Election": "guarded_put leader proclaim",
    "FlagChanges": "__anext__ close next",
    "Flags": "wait_for_revision",
    "LiveConfig": "wait_for_revision",
    "PriorityQueue": "peek put size",
    "Queue": "peek put size",
    "Registration": "set_state wait_registered",
    "Semaphore": "guarded_put",
    "ServiceView": "wait_for",
    "Txn": "commit",
    "Watch": "request_progress",
}
"""The operations that need no program here, because they only read, write or wait."""
