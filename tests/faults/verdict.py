"""Compares the results of clients with the history of the cluster, without I/O."""

from collections.abc import Iterable, Mapping, Sequence

from tests.faults.observers import Change
from tests.faults.workload import Effect, Trace
from tests.linearizability.tenures import late_guarded_writes, two_holders

SHOWN_MAX = 5


def judge(
    trace: Trace, history: Sequence[Change], observed: Mapping[str, Sequence[Change]]
) -> list[str]:
    """Returns all problems. `history` is the complete history according to the cluster."""
    values = [change.value for change in history if change.value is not None]
    return [
        *limited("unexpected errors", trace.odd),
        *limited("acknowledged, but not in the history", lost_effects(trace.effects, history)),
        *limited("applied twice", repeated_values(history)),
        *limited("refused, but applied", refused_but_applied(trace.refused, history)),
        *limited("read, but never written", unwritten_reads(trace.seen, history)),
        *limited("revisions that contradict real time", disorder(trace.effects)),
        *limited(
            "acknowledged to Consul's clients, but lost", sorted({*trace.by_consul} - {*values})
        ),
        *limited("locks", [*two_holders(trace.tenures), *late_guarded_writes(values)]),
        *(
            problem
            for name, changes in observed.items()
            for problem in limited(f"watch {name}", differences(changes, history))
        ),
    ]


def limited(title: str, problems: Iterable[str]) -> list[str]:
    """Returns at most a few of the problems, with a title."""
    found = list(problems)
    more = [f"{title}: {len(found) - SHOWN_MAX} more"] if len(found) > SHOWN_MAX else []
    return [f"{title}: {problem}" for problem in found[:SHOWN_MAX]] + more


def lost_effects(effects: Iterable[Effect], history: Iterable[Change]) -> Iterable[str]:
    """Returns acknowledged writes that are not in the history at their revision."""
    happened = set(history)
    for effect in effects:
        if Change(effect.revision, effect.key, effect.value) not in happened:
            yield f"{effect.key} = {effect.value!r} at revision {effect.revision}"


def repeated_values(history: Iterable[Change]) -> Iterable[str]:
    """Returns values that were written more than once, although each client writes unique values."""
    first: dict[str, int] = {}
    for change in history:
        if change.value is not None:
            if change.value in first:
                yield f"{change.value!r} at revisions {first[change.value]} and {change.revision}"
            first[change.value] = change.revision


def refused_but_applied(refused: Iterable[str], history: Iterable[Change]) -> Iterable[str]:
    written = {change.value: change.revision for change in history}
    return (f"{value!r} at revision {written[value]}" for value in refused if value in written)


def unwritten_reads(
    seen: Iterable[tuple[str, str, int]], history: Iterable[Change]
) -> Iterable[str]:
    happened = set(history)
    for key, value, revision in seen:
        if Change(revision, key, value) not in happened:
            yield f"{key} = {value!r} of revision {revision}"


def disorder(effects: Iterable[Effect]) -> Iterable[str]:
    """Returns writes that began after a write with a higher revision was acknowledged."""
    ends = sorted(effects, key=lambda effect: effect.returned_s)
    begins = sorted(ends, key=lambda effect: effect.called_s)
    highest, done = 0, 0
    for effect in begins:
        while done < len(ends) and ends[done].returned_s < effect.called_s:
            highest = max(highest, ends[done].revision)
            done += 1
        if effect.revision <= highest:
            yield f"{effect.key} got {effect.revision} after {highest} was acknowledged"


def differences(changes: Sequence[Change], history: Sequence[Change]) -> Iterable[str]:
    """Returns the first difference between the events of a watch and the history."""
    for position, (reported, happened) in enumerate(zip(changes, history, strict=False)):
        if reported != happened:
            yield f"reported {reported} instead of {happened}, at position {position}"
            return
    if len(changes) != len(history):
        yield f"reported {len(changes)} of {len(history)} changes"
