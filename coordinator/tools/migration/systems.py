"""The interface that an import or export needs from its source and target, whatever their protocol."""

from __future__ import annotations

import enum
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple, Protocol

from coordinator.errors import CoordinatorError


class StoreError(CoordinatorError):
    """The copy can't go on. The message is for users, and names the side."""


class Interrupted(StoreError):
    """A connection or a part of history was lost. The copy goes on by reading both sides again."""


class Refused(StoreError):
    """A side refuses a request. If that was to write an item, the copy goes on without it."""

    def __init__(self, reason: str, needs: Mapping[str, int] | None = None) -> None:
        """`needs`: the settings of the target that are too small, each with the least value that would do."""
        super().__init__(reason)
        self.needs = needs or {}


class Action(enum.Enum):
    """What makes an item of the target equal to that of the source."""

    COPY = "copy"
    CHANGE = "change"
    KEEP = "keep"
    DELETE = "delete"


@dataclass(slots=True)
class Step:
    """What is to be done about one item."""

    kind: str
    """Such as `key`."""
    label: str
    """Tells it from all others of its kind."""
    action: Action
    content: Any = None
    """What `Systems.write` needs; None: there is nothing to write."""
    size_bytes: int = 0
    """By how much the target's keys and values grow."""
    refusal: Refused | None = None
    """Set if it is known beforehand that the item can't be copied."""
    loss: str = ""
    """What the copy will lack."""
    expected: bool = False
    """Whether this deletion is known to repeat one in the source. Others may be held back."""
    if_absent: bool = False
    """Whether the write of a key must be refused if the target has got another one of that name meanwhile."""
    hashes: tuple[int, int | None] | None = None
    """Of the item's content in the source, and in the target if it is there. None: its copy can end by itself."""

    @property
    def name(self) -> str:
        return f"{self.kind} {self.label}"


def taken(target: str) -> Refused:
    """Returns the refusal for an item that is not this run's to replace."""
    return Refused(f"someone else has written it in {target}; --overwrite replaces it")


def action_for(*, exists: bool, equal: bool) -> Action:
    """Returns the action for an item of the source, by its state in the target."""
    return Action.COPY if not exists else Action.KEEP if equal else Action.CHANGE


@dataclass
class Survey:
    """The result of reading both sides."""

    steps: list[Step] = field(default_factory=list)
    occupied: int = 0
    """The items of the target that may only be touched with `--overwrite`."""
    omissions: list[str] = field(default_factory=list)
    """Why there may be items that were not seen."""
    notes: list[str] = field(default_factory=list)
    """What users should know of this data."""
    lacking: dict[str, str] = field(default_factory=dict)
    """The kinds of items that the user has selected, but of which the source has none, each with a message."""


class View(NamedTuple):
    """An item with all fields that each side returns, apart from the documented ones; None: it is not there."""

    name: str
    source: Mapping[str, object] | None
    target: Mapping[str, object] | None


class Unseen(NamedTuple):
    """What a comparison could not read. `name`: of the item, if that is known."""

    why: str
    name: str = ""


class Space(NamedTuple):
    """The size of the target's state, and its limit."""

    used_bytes: int
    bytes_max: int


Outcomes = Iterator[tuple[Step, Refused | None]]


class Systems(Protocol):
    """A source and a target. All methods raise StoreError."""

    source: str
    target: str
    """Their names in messages."""
    things: str
    """What their items are called."""
    blind_spots: str
    """What is neither copied nor compared."""
    revision: int
    """That of the source at which it was last read; 0: it has none."""

    def survey(self, advance: Callable[[int], None]) -> Survey:
        """Reads all of both sides, and writes nothing. Reports how many more items it has read."""
        ...

    def changes(self) -> Survey:
        """Like `survey`, for what has changed since. Waits a moment if nothing has."""
        ...

    def space(self) -> Space | None:
        """Returns None if the target does not tell."""
        ...

    def write(self, steps: Sequence[Step], *, trial: bool) -> Outcomes:
        """Carries out steps. `trial`: only finds out which of them the target would refuse."""
        ...

    def views(self) -> Iterator[View | Unseen]:
        """Reads both sides again, without the conversions of `survey`, so that what those lose shows."""
        ...


def write_in_groups(
    groups: Iterable[Sequence[Step]], write: Callable[[Sequence[Step]], None]
) -> Outcomes:
    """Writes each group at once; one that is refused in halves, to find the steps that are to blame."""
    for group in groups:
        try:
            write(group)
        except Refused as refusal:
            if len(group) == 1:
                yield group[0], refusal
            else:
                half = len(group) // 2
                yield from write_in_groups((group[:half], group[half:]), write)
        else:
            yield from ((step, None) for step in group)


def groups_of(
    steps: Iterable[Step], size_of: Callable[[Step], int], count_max: int, size_bytes_max: int
) -> Iterator[list[Step]]:
    """Yields steps in their order, in groups that fit into a transaction. No group has an item twice."""
    group: dict[str, Step] = {}
    total = 0
    for step in steps:
        size = size_of(step)
        full = len(group) == count_max or total + size > size_bytes_max
        if group and (full or step.label in group):
            yield list(group.values())
            group, total = {}, 0
        group[step.label] = step
        total += size
    if group:
        yield list(group.values())
