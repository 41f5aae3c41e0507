"""The values in documents, and their limits."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import NamedTuple, TypeAlias

from coordinator_common.budget import OverBudget, is_limited, limited
from coordinator_common.configuration.text import InvalidDocument

Value: TypeAlias = "str | int | float | bool | list[Value] | dict[str, Value] | None"
Leaf: TypeAlias = "str | int | float | bool | list[Value] | dict[str, Value] | None"
"""A value of a property. Lists and mappings are empty."""
Properties: TypeAlias = Mapping[str, Leaf]

VALUES_MAX = 100_000
"""Values in a document with all its parts, those that aliases repeat included."""
DEPTH_MAX = 50
"""Levels of mappings and lists within each other, those of names with dots included."""
STEPS_MAX = 1_000_000
"""The levels of all values of a document together."""
CHARACTERS_MAX = 16 * 1024 * 1024
"""The flat names and the texts of all values of a document together."""
WORK_MAX = 10_000_000
"""The steps (see `budget`) of reading, merging and binding all documents of a program."""


@contextmanager
def budgeted() -> Iterator[None]:
    """Limits the work on documents in a block, unless the caller has set a limit. Raises InvalidDocument."""
    if is_limited():
        yield
        return
    try:
        with limited(WORK_MAX):
            yield
    except OverBudget:
        raise InvalidDocument(
            f"the documents take more than {WORK_MAX} steps to read: they need fewer values, levels or parts"
        ) from None


class Written(NamedTuple):
    """A number or boolean, with the text that the document has for it."""

    value: int | float | bool
    text: str


def is_empty(value: Leaf) -> bool:
    """Returns whether a value is null, or an empty text, list or mapping."""
    return value is None or (isinstance(value, str | list | dict) and not value)
