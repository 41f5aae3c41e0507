"""The plain get, which is the unit of all other rows."""

from benchmarks.operations.world import World


def run(w: World, _: int) -> None:
    w.lib.put("/plain", w.value)
    w.time("get", lambda: w.lib.get("/plain"), lambda found: found.value == w.value)
