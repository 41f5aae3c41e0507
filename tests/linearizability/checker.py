"""Checks whether each key of a history is linearizable, and finds counterexamples."""

import time
from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass

from tests.linearizability.history import Operation, split_by_key
from tests.linearizability.models import Model
from tests.linearizability.narrowing import narrow
from tests.linearizability.search import Verdict, search

NARROWING_TIMEOUT_S = 20.0


@dataclass(frozen=True)
class Report:
    """The result of checking a history."""

    verdict: Verdict
    """The worst verdict of any key. NOT_LINEARIZABLE is worse than UNDECIDED."""
    configurations: int
    """Number of configurations examined, for all keys."""
    explanation: str = ""
    """A counterexample for each key that is not linearizable, and the names of undecided keys."""


def check[StateT: Hashable, InputT: Hashable, OutputT](
    model: Model[StateT, InputT, OutputT],
    operations: Iterable[Operation[InputT, OutputT]],
    *,
    timeout_s: float = 60.0,
    clock: Callable[[], float] = time.monotonic,
) -> Report:
    """Checks a history of many keys. Each key begins in the first state of the model.

    `timeout_s` limits the search over all keys; those not decided by then are UNDECIDED. Finding small counterexamples
    may take another NARROWING_TIMEOUT_S for each key.
    """
    deadline_s = clock() + timeout_s
    verdict, configurations, lines = Verdict.LINEARIZABLE, 0, []
    for key, history in sorted(split_by_key(operations).items()):
        left_s = max(0.0, deadline_s - clock())
        found = search(model, history, start=model.start(), timeout_s=left_s, clock=clock)
        configurations += found.configurations
        if found.verdict is Verdict.NOT_LINEARIZABLE:
            verdict = Verdict.NOT_LINEARIZABLE
            example = narrow(model, history, timeout_s=NARROWING_TIMEOUT_S, clock=clock)
            lines.append(example.describe(model))
        elif found.verdict is Verdict.UNDECIDED:
            lines.append(f"key {key}: undecided after {found.configurations} configurations")
            if verdict is Verdict.LINEARIZABLE:
                verdict = Verdict.UNDECIDED
    return Report(verdict, configurations, "\n".join(lines))
