"""Reduces a history that is not linearizable to a small counterexample.

Each step only removes information, so if the rest is not linearizable, neither is the whole history:

- *From the end*: operations that end after a time get an unknown outcome, and those that begin after it are removed.
  Earlier results can't depend on them.
- *From the beginning*: operations that end before a time are removed, and the state at that time is unknown. Operations
  in progress at that time get an unknown outcome, as they may have taken effect before a removed one.
- *In between*: single reads are removed, and single writes get an unknown outcome.
"""

import time
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass

from tests.linearizability.history import History, Operation
from tests.linearizability.models import Model
from tests.linearizability.search import Verdict, search


@dataclass(frozen=True)
class Counterexample[StateT: Hashable, InputT: Hashable, OutputT]:
    """Operations on one key that no order explains."""

    start: StateT
    operations: tuple[Operation[InputT, OutputT], ...]

    def describe(self, model: Model[StateT, InputT, OutputT]) -> str:
        """Describes each operation with its result, start and end, in several lines."""
        known = [operation for operation in self.operations if operation.known]
        unknown = [
            operation
            for operation in self.operations
            if not operation.known and not model.only_reads(operation.input, None)
        ]
        seen = {
            state
            for operation in known
            for state in model.required(operation.input, operation.output)
        }
        # Show an operation with an unknown outcome only if it can affect a known result.
        shown = [one for one in unknown if seen.intersection(model.produced(one.input))]
        began_s = min(operation.called_s for operation in self.operations)
        free = self.start == model.anything()
        state = "from any state" if free else f"from {self.start!r}"
        lines = [f"key {self.operations[0].key}: no order explains, {state}"]
        for operation in sorted((*known, *shown), key=lambda operation: operation.called_s):
            ended_s = operation.returned_s
            end = "?" if ended_s is None else f"{(ended_s - began_s) * 1000:.1f}"
            text = model.describe(operation.input, operation.output, operation.known)
            span = f"{(operation.called_s - began_s) * 1000:9.1f} to {end:>9} ms"
            lines.append(f"  {operation.client:>8}  {span}  {text}")
        if len(unknown) > len(shown):
            count = len(unknown) - len(shown)
            lines.append(f"  no matter whether and when {count} others took effect")
        return "\n".join(lines)


def narrow[StateT: Hashable, InputT: Hashable, OutputT](
    model: Model[StateT, InputT, OutputT],
    operations: Sequence[Operation[InputT, OutputT]],
    *,
    timeout_s: float = 20.0,
    clock: Callable[[], float] = time.monotonic,
) -> Counterexample[StateT, InputT, OutputT]:
    """Reduces the history of one key, which is not linearizable, as far as possible within the timeout."""
    deadline_s = clock() + timeout_s

    def is_wrong(part: History[InputT, OutputT], start: StateT) -> bool:
        left_s = deadline_s - clock()
        if left_s <= 0:
            return False
        found = search(model, part, start=start, timeout_s=left_s, clock=clock)
        return found.verdict is Verdict.NOT_LINEARIZABLE

    start, part = model.start(), list(operations)
    ends = sorted({end for one in part if (end := one.returned_s) is not None})
    last = _first(lambda i: is_wrong(_until(part, ends[i]), start), len(ends))
    if last < len(ends):
        part = _until(part, ends[last])
    cuts = [end for end in ends[:last] if end < ends[min(last, len(ends) - 1)]]
    free = model.anything()
    kept = _first(lambda i: not is_wrong(_since(part, cuts[i]), free), len(cuts))
    if kept:
        start, part = free, _since(part, cuts[kept - 1])
    for one in sorted(part, key=lambda operation: operation.called_s):
        if one.known:
            rest = [other for other in part if other is not one]
            if not model.only_reads(one.input, one.output):
                rest.append(one.forgotten())
            if is_wrong(rest, start):
                part = rest
    return Counterexample(start, tuple(part))


def _first(holds: Callable[[int], bool], count: int) -> int:
    """Returns the smallest number below `count` for which the monotonic predicate `holds` is true, or else `count`."""
    low, high = 0, count
    while low < high:
        middle = (low + high) // 2
        if holds(middle):
            high = middle
        else:
            low = middle + 1
    return low


def _until[InputT: Hashable, OutputT](
    operations: History[InputT, OutputT], end_s: float
) -> History[InputT, OutputT]:
    return [
        one if one.returned_s is not None and one.returned_s <= end_s else one.forgotten()
        for one in operations
        if one.called_s <= end_s
    ]


def _since[InputT: Hashable, OutputT](
    operations: History[InputT, OutputT], cut_s: float
) -> History[InputT, OutputT]:
    return [
        one if one.called_s > cut_s else one.forgotten()
        for one in operations
        if one.returned_s is None or one.returned_s > cut_s
    ]
