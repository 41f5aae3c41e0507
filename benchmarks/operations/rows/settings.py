"""Live configuration through the library, the HTTP API, Spring Cloud Config's API and `coordctl`."""

from functools import partial

from benchmarks.operations.checks import done, equals, every, has
from benchmarks.operations.world import API, TIMEOUT_S, World, finish, opened

KEY = "/config/shop/default.yaml"
MERGED = f"{API}/config/shop/merged?profile=prod"


def document(w: World, n: int) -> bytes:
    """Returns a new version of a document with about `n` values, in sections of ten."""
    text = "value" + "é値" * w.job.shape.unicode
    lines = [
        f"section{i // 10}:\n" * (i % 10 == 0) + f"  name-{i % 10}: {text} {i}\n" for i in range(n)
    ]
    return f"{''.join(lines)}change: {w.next_mark()}\n".encode()


def run(w: World, n: int) -> None:
    lib, aio, fresh = w.lib, w.aio, has(lambda: w.mark)

    def change() -> int:
        return lib.put(KEY, document(w, n)).revision

    def small_change() -> int:
        return lib.put("/config/shop/prod/extra", w.next_mark()).revision

    change()
    small_change()
    lib.put("/config/application/default.yaml", "shared: 1")
    for batch in w.batches(n):
        w.gather(aio.put(f"/config/single/default/a.name{i}", "single") for i in batch)
    w.time("lib.put_document", change, done, n)
    w.time("rest.put_document", lambda: w.http("PUT", f"{API}/keys{KEY}", document(w, n)), done, n)
    w.time(
        "rest.preview",
        lambda: w.http("POST", f"{API}/check/config?key={KEY}&preview=true", document(w, n)),
        fresh,
        n,
    )
    w.both(
        "config.open",
        lambda c: opened(c.config("shop", profile="prod"), lambda s: s.current["shared"]),
        equals(1),
        n,
    )
    w.time(
        "lib.config.open_single_values",
        lambda: finish(opened(lib.config("single"), lambda s: len(s.current["a"]))),
        equals(n),
        n,
    )
    with lib.config("shop", profile="prod") as config:
        wait = partial(config.wait_for_revision, timeout_s=TIMEOUT_S)
        w.time("lib.config.read", lambda: config.current["section0"]["name-1"], bool)
        w.time("lib.config.properties", lambda: config.properties["section0.name-1"], bool)
        w.time(
            "lib.config.document_changed",
            lambda: wait(change()),
            lambda _: config.current["change"] == w.mark,
            n,
        )
        w.time(
            "lib.config.one_value_changed",
            lambda: wait(small_change()),
            lambda _: config.current["extra"] == w.mark,
        )
    small_change()
    whole = every(has(f" {n - 1}"), fresh)
    for name, path in {
        "rest.merged": MERGED,
        "spring.sources": "/spring/shop/prod",
        "spring.yml": "/spring/shop-prod.yml",
        "spring.properties": "/spring/shop-prod.properties",
    }.items():
        w.get(name, path, whole, n)
        w.get(f"{name}.one_value_changed", path, whole, n, small_change)
    w.get("rest.merged.document_changed", MERGED, whole, n, change)
    w.http("GET", MERGED)
    w.get("rest.merged.not_modified", MERGED, equals(b""), If_None_Match=w.headers["etag"])
    w.get("rest.merged.long_poll_behind", f"{MERGED}&wait=5", whole, n, If_None_Match='"older"')
    w.get("rest.merged.single_values", f"{API}/config/single/merged", has(f"name{n - 1}"), n)
    w.get("spring.sources.single_values", "/spring/single/default", has(f"name{n - 1}"), n)
    for path in (
        "config",
        "config/shop",
        "config/single",
        "config/shop/history",
        "config/shop/programs",
        "overview/config",
    ):
        w.get(f"dashboard.{path.replace('/', '.')}", f"{API}/{path}", has("{"), n)
    _commands(w, n)


def _commands(w: World, n: int) -> None:
    flat = "/config/flat/default.properties"
    lines = "port=1\n" + "".join(f"messages.k{i}=text\n" for i in range(n // 10))

    def stored(key: str) -> bytes:
        found = w.lib.get(key)
        return found.value if found else b""

    w.time("coordctl.config_show", lambda: w.ctl("config", "show", "shop"), has("name-", n), n)
    w.time(
        "coordctl.config_set",
        lambda: w.ctl("config", "set", "shop", f"section0.name-1={w.next_mark()}"),
        lambda _: w.mark.encode() in stored(KEY),
        n,
    )
    w.time(
        "coordctl.config_unset",
        lambda: w.ctl("config", "set", "flat", "--unset", "messages"),
        lambda _: stored(flat) == b"port=1\n",
        n // 10,
        lambda: w.lib.put(flat, lines),
    )
