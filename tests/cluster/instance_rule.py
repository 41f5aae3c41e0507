"""The rule for the state of an instance (docs/reference/services.md) as a model, and the table of the interfaces."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from tests.cluster.registrants import (
    AtAgent,
    Consul,
    Etcd,
    Eureka,
    GrpcHold,
    GrpcRegister,
    HoldWithoutRun,
    HttpHold,
    HttpPut,
    Python,
    Spring,
)


class Row(NamedTuple):
    """How an interface recognises a run, and its exceptions from the rule. Each text is a list of words."""

    source: str
    """The folder and the module that register its instances."""
    run_is: str
    """`named`: runs are told apart for certain. `begun`: a run's first request shows that it is new.
    `fields`: a restart counts as the same run. `all-fields`: so it does, and a change of any field as another."""
    returns_by: str = ""
    """The events that list a deregistered run again; `renewal`: it needs none."""
    drain_ends_by: str = ""
    """`break`, or `changed`: a break during which the program has changed. The cluster takes these for a restart."""
    traits: str = ""
    """`waits`: it is listed again when a newer run has ended.
    `presumed`: it counts as a new run if it was replaced in a break, and a new state ends an operator's.
    `retries`: a state is written late if the call times out. `no-checks`: it reports its health as its state.
    `no-state`: it can't report a state either.
    `overrides`: only an operator ends an operator's state, and a successor inherits maintenance and reports.
    `believed`: while it says that it can't serve, that is listed in place of an operator's state.
    `no-session`: it stays listed in a break, and only its TTL check fails.
    `hosted`: a break is the loss of its host, and the guard marks it while nothing else keeps calls away."""

    def has(self, trait: str) -> bool:
        return trait in self.traits.split()


UPDATES, RECONNECTS = "update reload", "update reload break timeout"
# fmt: off
ROWS = {
    Python:         Row("_async/client", "named", UPDATES, "", "waits retries"),
    HttpHold:       Row("rest/holds", "named", "", "", "waits"),
    GrpcHold:       Row("registry/holds", "named", "", "", "waits"),
    HoldWithoutRun: Row("rest/holds", "all-fields", RECONNECTS, "break"),
    HttpPut:        Row("rest/instances", "begun", "renewal", "break"),
    GrpcRegister:   Row("registry/service", "named", f"{UPDATES} break"),
    Consul:         Row("services/edits", "fields", UPDATES, "", "retries overrides no-session"),
    AtAgent:        Row("services/edits", "fields", "renewal", "", "retries overrides no-session hosted"),
    Eureka:         Row("eureka/leases", "begun", "renewal", "changed", "retries overrides believed no-checks"),
    Spring:         Row("zookeeper/instances", "named", RECONNECTS, "", "waits presumed retries no-checks"),
    Etcd:           Row("etcd/registries", "fields", RECONNECTS, "break", "waits presumed no-checks no-state"),
}
# fmt: on


@dataclass(eq=False)
class Run:
    """What is known of one run of a program."""

    name: str
    """That of the server at its address."""
    row: Row
    state: str
    result: str
    """Of its check; empty: it has none yet."""
    probed: bool
    """Whether the nodes run its check."""
    edition: int = 0
    """Each update raises this number in its metadata."""
    decision: str = ""
    """An operator's `draining` or `maintenance`."""
    spoke_last: bool = True
    """Whether its program has registered or set its state since the last change by an operator."""
    removed: bool = False
    away: bool = False
    kept: bool = False
    """Whether the guard lists it."""

    @property
    def serves(self) -> bool:
        return self.state == self.result == "passing" and not self.decision

    @property
    def listed_decision(self) -> str:
        hidden = self.row.has("believed") and self.spoke_last and self.state != "passing"
        return "" if hidden else self.decision

    @property
    def marked(self) -> bool:
        return self.kept and (self.serves or not self.row.has("hosted"))

    @property
    def registered(self) -> bool:
        return not self.removed and (not self.away or self.row.has("no-session"))


class Model:
    """One id of a service."""

    def __init__(self) -> None:
        self.runs: list[Run] = []
        """Those whose programs live, from the oldest to the newest."""
        self.spares: set[str] = set()
        """The other instances of the service. The guard keeps them."""

    def listed(self) -> Run | None:
        return next((run for run in self.runs[::-1] if run.registered or run.kept), None)

    def called(self) -> set[str]:
        run = self.listed()
        if run and run.serves and not run.away:
            return {run.name}
        return self.spares | ({run.name} if run and run.serves and run.kept else set())

    def begin(self, run: Run, *, alone: bool) -> None:
        former = self.listed()
        if former and former.registered and run.row.has("overrides"):
            run.decision = "maintenance" if former.decision == "maintenance" else ""
            run.result = run.result if run.probed else former.result
        for older in self.runs:
            older.kept = False
            older.decision = "" if older.away and older.row.has("presumed") else older.decision
        self.runs = [run] if alone else [*self.runs, run]

    def say(self, run: Run, state: str, *, late: bool = False) -> None:
        if run.row.has("presumed") and state != run.state:
            run.decision = ""
        if not late or run.row.has("retries"):
            run.state, run.spoke_last = state, True
        if not (late or run.row.has("overrides")):
            run.decision = ""

    def decide(self, run: Run, decision: str) -> None:
        if not decision:
            for older in self.runs[: self.runs.index(run)]:
                older.decision = "" if older.decision == run.decision else older.decision
            run.state = run.state if run.row.has("no-session") else "passing"
        run.decision, run.spoke_last = decision, False

    def deregister(self, run: Run) -> None:
        run.removed, run.kept, run.decision = run.away or run.row.returns_by != "renewal", False, ""

    def register_again(self, run: Run, event: str) -> None:
        run.spoke_last = True
        run.removed &= not {event, "renewal"} & set(run.row.returns_by.split())

    def lose(self, run: Run) -> None:
        keeps = self.spares and (run.serves or run.listed_decision) and self.listed() is run
        run.away = True
        run.kept = bool(keeps) and (self.listed() is None or run.row.has("hosted"))

    def come_back(self, run: Run, *, changed: bool) -> None:
        if run.decision == "draining" and run.row.drain_ends_by in ("break", changed and "changed"):
            run.decision = ""
        if run.row.has("believed") and run.state == "starting" and run.listed_decision:
            run.decision = ""  # Going back to STARTING shows a restart.
        run.away = run.kept = False
        self.register_again(run, "break")
