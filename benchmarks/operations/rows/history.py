"""Old versions of a key, among ten times as many other changes."""

from benchmarks.operations.checks import equals, has, sized
from benchmarks.operations.world import API, World, drained, finish


def run(w: World, n: int) -> None:
    lib, aio = w.lib, w.aio
    lib.put("/quiet", w.value)
    first = lib.put("/h", w.value).revision
    for batch in w.batches(10 * n):
        w.gather(aio.put(f"/other/{i % 100}" if i % 10 else "/h", w.value) for i in batch)
    most = min(n, 1_000)
    w.both("history", lambda c: c.history("/h", limit=most), sized(most), most)
    w.time("lib.history.last_10", lambda: lib.history("/h", limit=10), sized(10), 10)
    w.time("lib.history.quiet_key", lambda: lib.history("/quiet", limit=10), sized(1))
    w.time("lib.get.past", lambda: lib.get("/h", revision=first), lambda kv: kv.version == 1)
    w.time(
        "lib.watch.replay_one_key",
        lambda: finish(drained(lib.watch("/h", start_revision=first + 1), n)),
        equals(n),
        n,
    )
    w.get("rest.history", f"{API}/history?key=/h&limit={most}", has('"created"', most), most)
    w.time("coordctl.history", lambda: w.ctl("history", "/h", f"--limit={most}"), has("vvv"), most)
