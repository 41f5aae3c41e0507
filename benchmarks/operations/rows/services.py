"""Service discovery through the library, the HTTP API, the dashboard, DNS and `coordctl`."""

import contextlib
import itertools
from collections.abc import Callable
from functools import partial
from typing import Any

import coordinator_client as api
from benchmarks.operations.checks import done, equals, every, has, sized
from benchmarks.operations.world import API, HOST, TIMEOUT_S, Action, World, finish, opened

DNS_A, DNS_SRV = 1, 33


def address_of(number: int) -> str:
    """Returns the address of an instance. Nothing connects to it."""
    return f"127.{1 + number // 62_500}.{number // 250 % 250}.{number % 250 + 1}"


def metadata(w: World, **more: str) -> dict[str, str]:
    return {"version": "1.2.3", "team": "shop" + "é値" * w.job.shape.unicode, **more}


def small_service(w: World, number: int) -> str:
    return f"small{number // w.job.shape.service_size}"


def small_services(w: World, n: int) -> int:
    return -(-n // w.job.shape.service_size)


def register(w: World, service: str, number: int, **more: str) -> bytes:
    instance = {"address": address_of(number), "port": 8000, "ttl_s": 3000, "tags": ["a", "b"]}
    instance |= {"zone": f"z{number % 3}", "weight": 1 + number % 3}
    instance["metadata"] = metadata(w, **more)
    return w.http("PUT", f"{API}/services/{service}/i{number}", instance)


def run(w: World, n: int) -> None:
    for i in range(n):
        register(w, "web", i)
        register(w, small_service(w, i), i)

    def change() -> bytes:
        return register(w, "web", 0, change=w.next_mark())

    count = small_services(w, n) + 1
    w.time("rest.register", change, done)
    w.time("rest.keepalive", lambda: w.http("POST", f"{API}/services/web/i1/keepalive"), done)
    w.both("register", lambda c: opened(c.register("web", HOST, 9000, drain_s=0), done), done)
    w.both("instances", lambda c: c.instances("web"), sized(n), n)
    w.both("services", lambda c: c.services(), sized(count), count)
    w.both(
        "discover.open", lambda c: opened(c.discover("web"), lambda v: v.instances()), sized(n), n
    )
    w.time(
        "lib.discover_all.open",
        lambda: finish(opened(w.lib.discover_all(), lambda v: v.instances("web"))),
        sized(n),
        2 * n,
    )
    with w.lib.discover_all() as all_services:
        w.time("lib.discover_all.change", _seen_by(all_services, change), bool)
    with w.lib.discover("web") as view:
        _balancers(w, n, view, _seen_by(view, change))
    _lists(w, n, change)
    for name, kind in (("A", DNS_A), ("SRV", DNS_SRV)):
        query = w.dns("web.service.coordinator", kind)
        w.time(f"dns.{name}", query, bool)
        w.time(f"dns.{name}.after_change", query, bool, before=change)
    register(w, "web", n)
    w.time("dns.A.one_more_instance", w.dns("web.service.coordinator", DNS_A), bool)
    w.time("coordctl.services", lambda: w.ctl("services"), has("small", count - 1), count)
    w.time("coordctl.service", lambda: w.ctl("services", "web"), has(":8000", n + 1), n)
    connection = w.open_http()
    connection.request("GET", f"{API}/endpoints/web")
    events = (line for line in connection.getresponse() if line.startswith(b"data:"))
    next(events)
    w.time(
        "rest.endpoints_stream.change", lambda: change() and next(events), has(lambda: w.mark), n
    )


def _seen_by(view: Any, change: Action) -> Action:
    """Returns a function that makes a change, and waits until the view has it."""
    changes = view.changes()
    with contextlib.suppress(TimeoutError, api.DeadlineExceeded):
        changes.next(timeout_s=0.1)
    return lambda: change() and changes.next(timeout_s=TIMEOUT_S)


def _balancers(w: World, n: int, view: api.ServiceView, seen: Action) -> None:
    def pick(balancer: api.Balancer) -> int:
        call = balancer.pick(w.serial())
        call.done()
        return call.instance.port

    w.time("lib.discover.change", seen, bool)
    w.time("lib.view.instances", view.instances, sized(n), n)
    policies = (api.RoundRobin(), api.Weighted(), api.LeastOutstanding(), api.PowerOfTwo())
    for policy in (*policies, api.ZoneFirst("z1"), api.ConsistentHash()):
        name, picks = f"balancer.{type(policy).__name__}", partial(pick, view.balancer(policy))
        w.time(name, picks, equals(8000))
        w.time(f"{name}.after_change", picks, equals(8000), before=seen)
    leave = partial(w.http, "DELETE", f"{API}/services/web/i{n}")
    steps = itertools.cycle((partial(register, w, "web", n), leave))
    join_or_leave = _seen_by(view, lambda: [next(steps)()])
    w.time("balancer.ConsistentHash.after_join", picks, equals(8000), before=join_or_leave)
    register(w, "web", n)
    leave()


def _lists(w: World, n: int, change: Callable[[], object]) -> None:
    change()
    count, page, fresh = small_services(w, n), min(n, 50), has(lambda: w.mark)
    lists = {
        "rest.service": ("/services/web?limit=1000", every(has('"team":', n), fresh), n),
        "rest.services": ("/services?limit=1000", has('"small', count), count),
        "rest.prometheus_targets": (
            "/prometheus/targets",
            every(has('"targets"', 2 * n), fresh),
            2 * n,
        ),
        "dashboard.overview": ("/overview/services?limit=50", has("small"), min(count, 50)),
        "dashboard.service": (
            "/services/web?overview=true&attention_first=true&limit=50",
            has('"team":', page),
            page,
        ),
        "dashboard.machines": ("/machines?limit=50", has('"127.1.'), page),
        "dashboard.dependencies": ("/dependencies", has("{"), 1),
    }
    for name, (path, check, items) in lists.items():
        read = (
            partial(w.pages, API + path)
            if "limit=1000" in path
            else partial(w.http, "GET", API + path)
        )
        w.time(name, read, check, items)
        w.time(f"{name}.after_change", read, check, items, change)
    w.get("metrics", "/metrics", has("coordinator_"), user="root")
