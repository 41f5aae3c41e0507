"""Describes a change of one property, which the editors of all formats take."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from coordinator_common.configuration.names import Kind, Step, Steps, steps_of

type Path = tuple[str, ...]
"""The levels of a name, in a form that is the same for all its spellings."""

TWICE = "it is there more than once"
HAS_COMMENTS = "the comments within its value would be lost"
BELOW_A_VALUE = "a part of its name already has a value"
NO_POSITION = "a list has only the positions from [0] to one after its last element"


class CannotEdit(ValueError):
    """A property can't be changed without harm to the rest of its document. The message says why."""


@dataclass(frozen=True)
class Edit:
    """A new value for a property, or its removal."""

    name: str
    value: Any = None
    """A value of JSON. A number may be `Written`, to keep its spelling."""
    removes: bool = False

    @property
    def steps(self) -> Steps:
        return steps_of(self.name)

    @property
    def path(self) -> Path:
        return path_of(self.steps)

    def steps_below(self, path: Path) -> Steps | None:
        """Returns the steps of the name that follow `path`, or None if the name does not begin with `path`."""
        steps = self.steps
        ends = (end for end in range(len(steps) + 1) if path_of(steps[:end]) == path)
        return next((steps[end:] for end in ends), None)


def path_of(steps: Iterable[Step]) -> Path:
    """Returns the path of a name."""
    return tuple(word for step in steps for word in step.canonical.split("."))


def is_within(path: Path, outer: Path) -> bool:
    """Returns whether `path` is `outer`, or lies below it."""
    return path[: len(outer)] == outer


def key_for(step: Step) -> str:
    """Returns the key of a mapping that is read as this step."""
    return f"[{step.text}]" if step.kind is Kind.LITERAL else step.text


def nested(steps: Steps, value: Any) -> Any:
    """Wraps a value in a new mapping or list for each step. Raises CannotEdit."""
    for step in reversed(steps):
        if step.kind is Kind.INDEX and step.position:
            raise CannotEdit(NO_POSITION)
        value = [value] if step.kind is Kind.INDEX else {key_for(step): value}
    return value
