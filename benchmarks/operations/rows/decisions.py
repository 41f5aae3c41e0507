"""Maintenances and drains of machines, which last beyond a restart of the instance."""

from functools import partial

from benchmarks.operations.checks import done, has
from benchmarks.operations.rows.services import address_of, register
from benchmarks.operations.world import API, World


def run(w: World, n: int) -> None:
    lib, half = w.lib, n // 2
    for i in range(n):
        register(w, "web", i)
    for i in range(half):
        lib.set_instance_state("web", f"i{i}", "maintenance")

    def begin_and_end() -> None:
        lib.set_instance_state("web", f"i{half}", "maintenance")
        lib.resume_instance("web", f"i{half}")

    def drain_and_undrain() -> bytes:
        path = f"{API}/machines/{address_of(half)}"
        return w.http("POST", f"{path}/drain", {}) + w.http("POST", f"{path}/undrain", {})

    def register_again(number: int) -> int:
        register(w, "web", number, change=w.next_mark())
        return number

    def is_in(state: str, number: int) -> bool:
        return f'"state":"{state}"'.encode() in w.http("GET", f"{API}/services/web/i{number}")

    w.time("lib.maintenance", begin_and_end, done)
    w.time("rest.drain_machine", drain_and_undrain, has(f"i{half}"))
    for name, number, state in (("in_maintenance", 0, "maintenance"), ("beside", half, "passing")):
        again = partial(register_again, number)
        w.time(f"rest.register.{name}", again, partial(is_in, state))
    w.time(
        "rest.decisions",
        lambda: w.pages(f"{API}/decisions?limit=1000"),
        has('"maintenance"', half),
        half,
    )
    w.get("rest.decisions.unmatched", f"{API}/decisions?unmatched=true", has("maintenance", 0))
    w.get("dashboard.findings", f"{API}/cluster/findings", has("{"))
