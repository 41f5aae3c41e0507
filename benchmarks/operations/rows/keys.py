"""Keys, ranges, watches and transactions, through the library, the HTTP API and `coordctl`."""

from functools import partial
from pathlib import Path
from urllib.parse import quote

import coordinator_client as api
from benchmarks.operations.checks import Check, done, equals, has, sized
from benchmarks.operations.world import API, World, drained, opened


def kvs(count: int) -> Check:
    return lambda result: len(result.kvs) == count


def run(w: World, n: int) -> None:
    first = w.lib.put("/start", "").revision
    filled = w.fill("/k/", n)
    _library(w, n, first)
    _http(w, n, first)
    _commands(w, n)
    w.fill("/k/", n, b"w" * len(w.value))
    past = partial(w.lib.range, "/k/", prefix=True, revision=filled)
    w.time("lib.range.past", past, kvs(n), n)
    w.time("lib.range.past_first_10", partial(past, limit=10), kvs(10), 10)
    _bulk(w, n)


def _library(w: World, n: int, first: int) -> None:
    one, ops, lib = f"/k/{w.name(1)}", min(n // 20, 60), w.lib
    w.both("get", lambda c: c.get(one), lambda found: found.value == w.value)
    w.both("put", lambda c: c.put("/one", w.value), done)
    w.both("range", lambda c: c.range("/k/", prefix=True), kvs(n), n)
    w.time(
        "lib.range.values_read",
        lambda: [(kv.key, kv.value) for kv in lib.range("/k/", prefix=True).kvs],
        sized(n),
        n,
    )
    w.time("lib.range.keys_only", lambda: lib.range("/k/", prefix=True, keys_only=True), kvs(n), n)
    w.time(
        "lib.range.count", lambda: lib.range("/k/", prefix=True, count_only=True).count, equals(n)
    )
    w.time("lib.range.first_10", lambda: lib.range("/k/", prefix=True, limit=10), kvs(10), 10)
    w.time("lib.range_all", lambda: list(lib.range_all("/k/", prefix=True)), sized(n), n)
    w.both("children", lambda c: c.children("/k"), sized(n), n)
    w.both("cache.open", lambda c: opened(c.cache("/k/"), lambda cache: cache.get(one)), bool, n)
    w.both(
        "watch.snapshot",
        lambda c: drained(c.watch("/k/", prefix=True, snapshot=True), n),
        equals(n),
        n,
    )
    w.both(
        "watch.replay",
        lambda c: drained(c.watch("/k/", prefix=True, start_revision=first), n),
        equals(n),
        n,
    )
    with lib.cache("/k/") as cache:

        def change() -> None:
            cache.wait_for_revision(lib.put(one, w.value).revision)

        def ten() -> object:
            return cache.range("/k/n00001", prefix=True)

        w.time("lib.cache.get", lambda: cache.get(one), bool)
        w.time("lib.cache.range_10", ten, sized(10), 10)
        w.time("lib.cache.change", change, done)
        w.time("lib.cache.range_10.after_change", ten, sized(10), 10, change)
    keys = [f"/t/{i}" for i in range(ops)]
    w.both(
        "txn",
        lambda c: (
            c.txn()
            .when(*(api.Key(key).version >= 0 for key in keys))
            .then(*(api.Put(key, w.value) for key in keys))
            .commit()
        ),
        lambda result: result.succeeded,
        ops,
    )
    w.time(
        "lib.txn.gets",
        lambda: (
            lib.txn().then(*(api.Get(f"/k/{w.name(i)}") for i in range(ops))).commit().responses
        ),
        sized(ops),
        ops,
    )


def _http(w: World, n: int, first: int) -> None:
    ops, all_keys = min(n // 20, 60), has("/k/n", n)
    w.get("rest.get", f"{API}/keys/k/{quote(w.name(1))}", has(w.value[:100].decode()))
    w.time("rest.put", lambda: w.http("PUT", f"{API}/keys/one", w.value), has("revision"))
    w.time("rest.range", lambda: w.pages(f"{API}/range?prefix=/k/&limit=1000"), all_keys, n)
    w.time(
        "rest.children", lambda: w.pages(f"{API}/children?path=/k&limit=1000"), has('"name"', n), n
    )
    w.get("rest.watch.replay", f"{API}/watch?prefix=/k/&from={first}&wait=1", has("/k/n"), n)
    w.get("rest.search", f"{API}/search?prefix=/k/&text=absent", has("/k/n", 0), n)
    w.get("rest.export", f"{API}/export?prefix=/k/", all_keys, n)
    w.get("rest.export.csv", f"{API}/export?prefix=/k/&format=csv", all_keys, n)
    w.get("rest.export.summary", f"{API}/export/summary?prefix=/k/", has(str(n)), n)
    puts = [{"put": {"key": f"/t/{i}", "value": w.value.decode()}} for i in range(ops)]
    w.time(
        "rest.txn",
        lambda: w.http("POST", f"{API}/txn", {"then": puts}),
        has('"succeeded":true'),
        ops,
    )
    for path in ("cluster", "cluster/findings", "usage", "purposes", "openapi.json"):
        w.get(f"dashboard.{path.replace('/', '.')}", f"{API}/{path}", has("{"), user="root")
    w.get("dashboard.page", "/", has("<html"), Accept="text/html")
    w.get("metrics", "/metrics", has("coordinator_"), user="root")


def _commands(w: World, n: int) -> None:
    w.time("coordctl.get", lambda: w.ctl("get", f"/k/{w.name(1)}"), has(w.value[:10].decode()))
    w.time("coordctl.get_prefix", lambda: w.ctl("get", "/k/", "--prefix"), has("/k/n", n), n)
    w.time("coordctl.ls", lambda: w.ctl("ls", "/k"), has("n0", n), n)
    w.time("coordctl.export", lambda: w.ctl("export", "/k/"), has("/k/n", n), n)
    w.time("coordctl.du", lambda: w.ctl("du", "/"), has("/k"), n)
    root = w.connect(tls=w.tls("root"))
    w.time("lib.snapshot", lambda: root.save_snapshot(f"snapshot-{w.serial()}"), done, n)


def _bulk(w: World, n: int) -> None:
    def clear() -> None:
        w.lib.delete("/c/", prefix=True)

    def copied(_: object) -> bool:
        return w.lib.range("/c/", prefix=True, count_only=True).count == n

    def refill() -> None:
        w.fill("/d/", n)

    export = w.http("GET", f"{API}/export?prefix=/k/")
    Path("export.jsonl").write_bytes(export)
    moved = export.replace(b'"/k/', b'"/c/')
    w.time(
        "rest.import",
        lambda: w.http("POST", f"{API}/import", moved, Content_Type="application/jsonl"),
        copied,
        n,
        clear,
    )
    w.time(
        "rest.copy",
        lambda: w.http("POST", f"{API}/copy", {"from": "/k/", "to": "/c/"}),
        copied,
        n,
        clear,
    )
    w.time(
        "coordctl.import",
        lambda: w.ctl("import", "export.jsonl", "--prefix=/k/", "--to=/c/"),
        copied,
        n,
        clear,
    )
    w.time(
        "lib.delete_prefix", lambda: w.lib.delete("/d/", prefix=True).deleted, equals(n), n, refill
    )
    w.time(
        "lib.delete_in_parts",
        lambda: w.lib.delete("/d/", prefix=True, in_parts=True).deleted,
        equals(n),
        n,
        refill,
    )
