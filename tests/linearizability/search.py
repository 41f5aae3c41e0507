"""Searches for an order of operations that explains their results.

The algorithm is that of Wing and Gong (1993), with the cache of Lowe (2017): no configuration is examined twice. A
configuration consists of the operations that are already placed in the order, and the resulting state. These rules keep
the number of configurations small:

- Operations with a known outcome are sorted by their start. All operations before the position `base` are placed. A
  later operation can be placed only if it is concurrent with the operation at `base`, so a short mask records them.
- Operations with an unknown outcome have a separate mask. A configuration A is skipped if a configuration B differs
  from it only by having placed fewer of them, because everything that is possible after A is also possible after B.
- Equal operations with an unknown outcome are placed in the order of their start. They only differ in how early they
  can be placed.
- An operation whose result fits the state and that changes nothing is placed at once, as this excludes no other order.
- A write whose value is never seen is placed as soon as possible, directly before another write.
- The search does not leave a state for good while an unplaced operation requires that state.
- Operations with an unknown outcome are placed only directly before a known operation that would otherwise not fit, or
  would lead to another state. They are tried last, as most orders need none of them.
"""

import bisect
import enum
import time
from collections.abc import Callable, Hashable, Iterator, Sequence
from dataclasses import dataclass

from tests.linearizability.history import Operation
from tests.linearizability.models import Model

CONFIGURATIONS_PER_CLOCK_CHECK = 256


class Verdict(enum.Enum):
    """The result of a search."""

    LINEARIZABLE = "linearizable"
    NOT_LINEARIZABLE = "not linearizable"
    UNDECIDED = "undecided"
    """The search ran out of time."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """A verdict, and the number of configurations examined."""

    verdict: Verdict
    configurations: int


@dataclass(frozen=True, slots=True)
class _Configuration[StateT: Hashable]:
    base: int
    window: int
    """Bit i is set if the known operation `base + i` is placed. Bit 0 is never set."""
    used: int
    """Bit i is set if the i-th operation with an unknown outcome is placed."""
    state: StateT


def search[StateT: Hashable, InputT: Hashable, OutputT](
    model: Model[StateT, InputT, OutputT],
    operations: Sequence[Operation[InputT, OutputT]],
    *,
    start: StateT,
    timeout_s: float = 60.0,
    clock: Callable[[], float] = time.monotonic,
) -> Outcome:
    """Searches for an order of the operations on one object, which begins in state `start`."""
    return _Search(model, operations).run(start, clock() + timeout_s, clock)


class _Search[StateT: Hashable, InputT: Hashable, OutputT]:
    def __init__(
        self,
        model: Model[StateT, InputT, OutputT],
        operations: Sequence[Operation[InputT, OutputT]],
    ) -> None:
        self._model = model
        ordered = sorted(operations, key=lambda operation: operation.called_s)
        self._known = [
            (operation, operation.called_s, operation.returned_s)
            for operation in ordered
            if operation.returned_s is not None
        ]
        self._open = [
            operation
            for operation in ordered
            if not operation.known and not model.only_reads(operation.input, None)
        ]
        self._twin = self._find_twins()
        self._anything = model.anything()
        self._seen: dict[tuple[int, int, StateT], list[int]] = {}
        self._sort_open()
        self._sort_known()

    def _sort_open(self) -> None:
        model = self._model
        self._blind: list[int] = []
        self._unblind: list[int] = []
        self._needing: dict[StateT, list[int]] = {}
        self._producing_open: dict[StateT, list[int]] = {}
        for i, operation in enumerate(self._open):
            if needed := model.needs(operation.input):
                self._needing.setdefault(needed[0], []).append(i)
            else:
                (self._blind if model.is_blind(operation.input) else self._unblind).append(i)
            for state in model.produced(operation.input):
                self._producing_open.setdefault(state, []).append(i)

    def _sort_known(self) -> None:
        model = self._model
        self._requiring: dict[StateT, list[int]] = {}
        self._producing: dict[StateT, list[int]] = {}
        self._blind_known: list[bool] = []
        """Whether the known operation at each position is blind: its result and effect are the same in any state."""
        for position, (operation, _, _) in enumerate(self._known):
            required = model.required(operation.input, operation.output)
            for state in required:
                self._requiring.setdefault(state, []).append(position)
            for state in model.produced(operation.input):
                self._producing.setdefault(state, []).append(position)
            self._blind_known.append(model.is_blind(operation.input) and not required)
        self._unseen: list[bool] = [
            self._blind_known[position]
            and not any(
                state in self._requiring or state in self._needing
                for state in model.produced(operation.input)
            )
            for position, (operation, _, _) in enumerate(self._known)
        ]
        """Whether the known operation at each position is blind and has an effect that no other operation sees."""

    def _find_twins(self) -> list[int]:
        """Returns, for each operation with an unknown outcome, the bit of the previous equal operation, or else 0."""
        latest: dict[InputT, int] = {}
        twins = []
        for i, operation in enumerate(self._open):
            twins.append(latest.get(operation.input, 0))
            latest[operation.input] = 1 << i
        return twins

    def run(self, start: StateT, deadline_s: float, clock: Callable[[], float]) -> Outcome:
        first = _Configuration(0, 0, 0, start)
        count = 0
        if not self._known:
            return Outcome(Verdict.LINEARIZABLE, count)
        self._is_new(first)
        path = [self._successors(first)]
        while path:
            configuration = next(path[-1], None)
            if configuration is None:
                path.pop()
                continue
            count += 1
            if count % CONFIGURATIONS_PER_CLOCK_CHECK == 0 and clock() > deadline_s:
                return Outcome(Verdict.UNDECIDED, count)
            if configuration.base == len(self._known):
                return Outcome(Verdict.LINEARIZABLE, count)
            if self._is_new(configuration):
                path.append(self._successors(configuration))
        return Outcome(Verdict.NOT_LINEARIZABLE, count)

    def _is_new(self, configuration: _Configuration[StateT]) -> bool:
        """Records a configuration. Returns False if an equal or better one was already examined."""
        key = (configuration.base, configuration.window, configuration.state)
        used = configuration.used
        masks = self._seen.setdefault(key, [])
        if any(mask & ~used == 0 for mask in masks):
            return False
        masks[:] = [mask for mask in masks if used & ~mask != 0]
        masks.append(used)
        return True

    def _successors(self, now: _Configuration[StateT]) -> Iterator[_Configuration[StateT]]:
        model, state = self._model, now.state
        ready, end_s = self._ready(now)
        steps = []
        for position in ready:
            operation = self._known[position][0]
            following = model.step(state, operation.input, operation.output)
            if following == (state,) and model.only_reads(operation.input, operation.output):
                yield self._place(now, 1 << (position - now.base), now.used, state)
                return
            steps.append((position, operation, following))
        for position, _, following in steps:
            for after in following:
                if after == state or not self._is_missed(now, state, now.used, position):
                    seats = 1 << (position - now.base)
                    if self._blind_known[position]:
                        for other in ready:
                            seats |= self._unseen[other] << (other - now.base)
                    yield self._place(now, seats, now.used, after)
        if not self._open or self._is_missed(now, state, now.used, None):
            return
        for between, used in self._chains(now, end_s):
            for position, operation, following in steps:
                for after in model.step(between, operation.input, operation.output):
                    gone = after != between and self._is_missed(now, between, used, position)
                    if after not in following and not gone:
                        yield self._place(now, 1 << (position - now.base), used, after)

    def _is_missed(
        self, now: _Configuration[StateT], state: StateT, used: int, position: int | None
    ) -> bool:
        """Whether leaving `state` is a dead end, because an unplaced operation requires it and none can restore it."""
        if not self._is_left(now, self._requiring.get(state, ()), position):
            return False
        if any(not used >> i & 1 for i in self._producing_open.get(state, ())):
            return False
        return not self._is_left(now, self._producing.get(state, ()), position)

    def _is_left(
        self, now: _Configuration[StateT], positions: Sequence[int], aside: int | None
    ) -> bool:
        """Whether any known operation at these ascending positions, except `aside`, is not placed yet."""
        for i in range(bisect.bisect_left(positions, now.base), len(positions)):
            position = positions[i]
            if position != aside and not now.window >> (position - now.base) & 1:
                return True
        return False

    def _chains(self, now: _Configuration[StateT], end_s: float) -> Iterator[tuple[StateT, int]]:
        """Yields the states that chains of operations with an unknown outcome can reach, shortest chains first."""
        reached: dict[StateT, list[int]] = {now.state: [now.used]}
        frontier = [(now.state, now.used)]
        while frontier:
            state, used = frontier.pop(0)
            for i in self._candidates(state, first=used == now.used):
                operation = self._open[i]
                if operation.called_s > end_s or used >> i & 1 or self._twin[i] & ~used:
                    continue
                for after in self._model.outcomes(state, operation.input):
                    masks = reached.setdefault(after, [])
                    more = used | 1 << i
                    if any(mask & ~more == 0 for mask in masks):
                        continue
                    masks.append(more)
                    frontier.append((after, more))
                    yield after, more

    def _candidates(self, state: StateT, first: bool) -> Iterator[int]:
        """Yields operations with an unknown outcome that may lead from this state to a new one."""
        if state == self._anything:
            yield from range(len(self._open))
            return
        if first:
            yield from self._blind
        yield from self._unblind
        yield from self._needing.get(state, ())

    def _ready(self, now: _Configuration[StateT]) -> tuple[list[int], float]:
        """Returns the positions of operations that can be placed next, sorted by their end, and the earliest end."""
        end_s = float("inf")
        found = []
        position, window = now.base, now.window
        while position < len(self._known):
            _, called_s, returned_s = self._known[position]
            if called_s > end_s:
                break
            if not window & 1:
                found.append(position)
                end_s = min(end_s, returned_s)
            position += 1
            window >>= 1
        fitting = [position for position in found if self._known[position][1] <= end_s]
        return sorted(fitting, key=lambda position: self._known[position][2]), end_s

    def _place(
        self, now: _Configuration[StateT], seats: int, used: int, state: StateT
    ) -> _Configuration[StateT]:
        """Returns the configuration after placing known operations; `seats` is their mask, relative to the base."""
        base, window = now.base, now.window | seats
        while window & 1:
            base += 1
            window >>= 1
        return _Configuration(base, window, used, state)
