"""Chooses the type of a value that a person has typed without quotes, such as `8080`, `007` or `no`.

The type depends on the value that the profile had:

- If that was a boolean, `true`, `yes`, `on`, `1` and their opposites become booleans.
- If it was a number, `8080`, `1.10` and `1e3` become numbers, while `007`, `0x1F`, `1_000` and `.5` are errors.
- If it was a text such as `"1.5"` or `"true"`, every value stays text.
- In all other cases, `true`, `False`, `TRUE`, `8080` and `-0.5` become booleans and numbers. Anything else is text,
  such as `007`, `1.10`, `no`, `null`, an empty value, or a number from 2**53.
"""

import math
import re
from typing import Any

from coordinator_common.configuration.editing.edits import CannotEdit
from coordinator_common.configuration.scalars import read_boolean
from coordinator_common.configuration.values import Leaf, Written

_NUMBER = re.compile(r"-?(?:0|[1-9][0-9]{0,99})(\.[0-9]+)?([eE][-+]?[0-9]+)?")
_OTHER_NUMBER = re.compile(r"[-+]?(?:0[xob][0-9a-fA-F]+|[0-9_]*\.?[0-9][0-9_]*\.?)")
_EXACT_MAX = 1 << 53
"""Programs in JavaScript lose digits of larger whole numbers."""


def typed(text: str, old: Leaf) -> Any:
    """Returns the value that `text` stands for, in a property that has the value `old`. Raises CannotEdit.

    A boolean or number keeps its type if the text can have it, and so does a text such as "8080". Otherwise, only
    `true` and `false`, with or without capitals, and numbers that would be printed just as they were typed are no text.
    """
    if isinstance(old, bool):
        if isinstance(found := read_boolean(text, text), bool):
            return found
    elif isinstance(old, int | float):
        if number := _number(text):
            return number
        if _OTHER_NUMBER.fullmatch(text):
            raise CannotEdit("the value is not a plain decimal number, such as 7 or 0.5")
    elif isinstance(old, str) and (old in ("true", "false") or re.fullmatch(r"-?[0-9.]+", old)):
        return text
    if text.lower() in ("true", "false"):
        return text.lower() == "true"
    number = _number(text)
    return (
        number if number and repr(number.value) == text and abs(float(text)) < _EXACT_MAX else text
    )


def _number(text: str) -> Written | None:
    if not (found := _NUMBER.fullmatch(text)):
        return None
    value = float(text) if any(found.groups()) else int(text)
    return Written(value, text) if math.isfinite(value) else None


def kind_of(value: Any) -> str:
    """Names the type of a value for a message."""
    value = value.value if isinstance(value, Written) else value
    kinds = {bool: "a boolean", int: "a number", float: "a number", str: "text", list: "a list"}
    return "null" if value is None else kinds.get(type(value), "a section")
