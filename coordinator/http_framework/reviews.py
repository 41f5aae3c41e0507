"""The reply with which a feature reports whether a value is valid, before the value is written."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Annotated

from msgspec import UNSET, Meta, Struct, UnsetType

NAMES_MAX = 8
"""The levels of a path that are looked for."""


class Review(Struct, kw_only=True):
    """Whether a value can be used."""

    fault: Annotated[str, Meta(description="Why it can't. Missing: it can.")] | UnsetType = UNSET
    line: Annotated[int, Meta(description="That of the fault, from 1, if known.")] | UnsetType = (
        UNSET
    )
    warnings: Annotated[list[str], Meta(description="What may not have the expected effect.")] = []


def line_of(content: bytes, names: Sequence[str]) -> int | UnsetType:
    """Returns the line with the last name of a path such as `server`, `port`, as far as it is found.

    For faults of values, of which parsers don't keep the position. It works alike for JSON, YAML, TOML and properties.
    """
    start = end = 0
    for name in names[:NAMES_MAX]:
        word = re.escape(name[:100].encode(errors="replace"))
        # The name comes first, so that the search takes no longer than that for a plain text.
        pattern = re.compile(word + rb"""(?<![\w-]%b)["']?[ \t]{0,8}[:=.\]]""" % word)
        if (found := pattern.search(content, end)) is None:
            break
        start, end = found.span()
    return content.count(b"\n", 0, start) + 1 if end else UNSET
