"""The keys and sessions of Consul's API, with the same requests to Consul and to Coordinator."""

import base64
import json
from collections.abc import Iterable
from urllib.parse import quote

from benchmarks.operations.checks import every, has
from benchmarks.operations.world import World

OPERATIONS_PER_TXN = 60


def call(w: World, method: str, path: str, body: object = None) -> bytes:
    return w.http(method, f"/v1/{path}", body, at="consul")


def blocking(w: World, path: str) -> str:
    """Returns the target of a query that waits for the next change. `path` must have a parameter."""
    call(w, "GET", path)
    return f"/v1/{path}&index={w.headers['x-consul-index']}&wait=100s"


def run(w: World, n: int) -> None:
    value, one = base64.b64encode(w.value).decode(), f"kv/k/{quote(w.name(1))}"

    def sets(folder: str, numbers: Iterable[int]) -> bytes:
        keys = (f"{folder}/{w.name(i)}" for i in numbers)
        return call(
            w, "PUT", "txn", [{"KV": {"Verb": "set", "Key": key, "Value": value}} for key in keys]
        )

    def fill(folder: str) -> None:
        for batch in w.batches(n, OPERATIONS_PER_TXN):
            sets(folder, batch)

    def change() -> bytes:
        return call(w, "PUT", one, w.next_mark().encode())

    def session() -> str:
        return str(json.loads(call(w, "PUT", "session/create", {"Checks": []}))["ID"])

    fill("k")
    ops, listed, true = min(n // 20, OPERATIONS_PER_TXN), has('"k/n', n), has("true")
    fresh = has(lambda: base64.b64encode(w.mark.encode()).decode())
    w.get("get", f"/v1/{one}", has(value), at="consul")
    w.time("put", lambda: call(w, "PUT", "kv/one", w.value), true)
    w.get("recurse", "/v1/kv/k/?recurse", listed, n, at="consul")
    w.get("recurse.after_change", "/v1/kv/k/?recurse", every(listed, fresh), n, change, at="consul")
    w.get("keys", "/v1/kv/k/?keys", listed, n, at="consul")
    top_level = "/v1/kv/?keys&separator=/"
    w.get("keys.top_level", top_level, has('"k/"', 1), at="consul")
    w.get("keys.top_level.after_change", top_level, has('"k/"', 1), before=change, at="consul")
    w.time("txn", lambda: sets("t", range(ops)), has('"t/n', ops), ops)
    w.time("delete_recurse", lambda: call(w, "DELETE", "kv/d/?recurse"), true, n, lambda: fill("d"))
    held = session()
    w.time(
        "lock",
        lambda: call(w, "PUT", f"kv/l?acquire={held}") + call(w, "PUT", f"kv/l?release={held}"),
        has("true", 2),
    )
    w.time("session", lambda: call(w, "PUT", f"session/destroy/{session()}"), true)
    w.wake("wake.queries", n // 25, lambda: blocking(w, f"{one}?stale"), change, fresh, at="consul")
