"""Decides which names of properties may be printed in place of values.

A slip turns a secret into a name: `{password:secret}` in YAML, or the lines of a key in a `.properties` file.
"""

import re
from collections.abc import Sequence

from coordinator_common.budget import spend
from coordinator_common.masking import MASK, SHAPES

_USUAL = re.compile(r"(?!-)(?:[\w.-]|\[[\w./*-]*+\])++")
_RANDOM = re.compile(r"[A-Za-z\d]{48}|(?=[A-Za-z\d]{16})[A-Za-z]*+\d++[A-Za-z]++\d")
"""Matches a very long word, and a long word with digits in several places."""
_CHARACTERS_MAX = 200


def shown_name(name: str, *values: str | None) -> str:
    """Returns a property's name if it looks like one and has a value, and otherwise a mask.

    `values` has the `repr` of the value in each version of the document, or None where the property is absent.
    """
    spend(10)
    # The padding at the end of Base64 is read as a separator and a value.
    has_value = any(each not in (None, "None", "''", "'='") for each in values)
    usual = has_value and len(name) <= _CHARACTERS_MAX and _USUAL.fullmatch(name)
    return name if usual and not any(each.search(name) for each in (_RANDOM, *SHAPES)) else MASK


def count_masks(names: Sequence[str]) -> list[str]:
    """Replaces the masks among results of `shown_name` with their number."""
    masks = names.count(MASK)
    return [each for each in names if each != MASK] + [f"{masks} not shown"] * bool(masks)
