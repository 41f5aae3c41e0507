"""Patterns of channel names, with the rules of Redis, and the collection in which those of a channel are found.

`*` stands for any characters, `?` for one, `[abc]`, `[a-z]` and `[^a]` for one of a set, and a backslash takes away the
special meaning of the next character. As in Redis, a set that is not closed extends to the end of the pattern, and only
the empty pattern matches the empty name.

A match keeps the places in the name that the pattern so far can reach, as the bits of a number. So each character of
a pattern takes a few operations on that number, and nothing has to be compiled or tried twice.
"""

from __future__ import annotations

import re
from collections.abc import Generator
from functools import lru_cache

MATCHED_MAX = 100_000
"""Patterns that are remembered for the channels that they match."""
NAME_SIZE = 10
"""What the name of such a channel counts."""
CHARACTERS_PER_STEP = 8
"""Of a pattern; see `hub.STEPS_PER_TURN`."""
LOOKUPS_PER_STEP = 32

_LITERAL = re.compile(rb"(?:[^*?[\\]++|\\.|\\\Z)*", re.DOTALL)
_ESCAPED = re.compile(rb"\\(.)", re.DOTALL)
_MEMBER = re.compile(rb"\\(.)|([^\]])-(.)|([^\]])", re.DOTALL)
_TOKEN = re.compile(rb"(\*++)|(\?)|\[(\^?+(?:\\.|[^\]]-.|[^\]])*+)\]?|\\?(.)", re.DOTALL)
_STAR, _ONE, _SET = 1, 2, 3
"""The groups of `_TOKEN`; the last one is a plain character."""


@lru_cache(maxsize=1024)
def _digits(members: bytes) -> bytes:
    """Returns a table for `translate` with the digit 1 for the characters of a set, and 0 for all others."""
    inverted = members.startswith(b"^")
    inside, outside = (b"0", b"1") if inverted else (b"1", b"0")
    table = bytearray(outside * 256)
    for escaped, first, last, plain in _MEMBER.findall(members[inverted:]):
        low, high = sorted(first + last or 2 * (escaped + plain))
        table[low : high + 1] = inside * (high + 1 - low)
    return bytes(table)


@lru_cache(maxsize=1024)
def _places(name: bytes, members: bytes) -> int:
    """Returns a number with a bit for each place at which a name has one of the characters of a set."""
    return int(name[::-1].translate(_digits(members)), 2)


def literal_start(pattern: bytes) -> bytes:
    """Returns the characters with which every matching name begins."""
    return Pattern(pattern).start


class Pattern:
    """A pattern of channel names."""

    __slots__ = ("_rest", "start", "steps", "text")

    def __init__(self, text: bytes) -> None:
        self.text = text
        found = _LITERAL.match(text)
        assert found is not None
        self.start = _ESCAPED.sub(rb"\1", found[0]) if b"\\" in found[0] else found[0]
        """The characters with which every matching name begins."""
        self._rest = text[found.end() :]
        self.steps = 1 + len(self._rest) // CHARACTERS_PER_STEP
        """How many steps a match may take."""

    def matches(self, name: bytes) -> bool:
        """Returns whether a name fits."""
        if not name or not name.startswith(self.start):
            return not name and not self.text
        end = 1 << len(name)
        reached = 1 << len(self.start)
        for token in _TOKEN.finditer(self._rest):
            kind = token.lastindex or 0
            if kind == _STAR:
                # All places from the first one on.
                reached = 2 * end - (reached & -reached)
                continue
            members = token[kind] if kind == _SET else b"\\" + token[kind]
            places = end - 1 if kind == _ONE else _places(name, members)
            if not (reached := (reached & places) << 1):
                return False
        return reached >= end


class Patterns:
    """Many patterns. Only those whose first characters fit are tried, and the results are remembered."""

    def __init__(self) -> None:
        # By the number of literal characters at the beginning, then by these characters.
        self._starts: dict[int, dict[bytes, dict[bytes, Pattern]]] = {}
        self._matched: dict[bytes, tuple[bytes, ...]] = {}
        self._matched_size = 0
        """At least what the names and patterns in `_matched` count."""

    def add(self, text: bytes) -> None:
        """Adds a pattern, which is not there yet."""
        pattern = Pattern(text)
        group = self._starts.setdefault(len(pattern.start), {})
        group.setdefault(pattern.start, {})[text] = pattern
        self._matched = {}

    def remove(self, text: bytes) -> None:
        """Removes a pattern."""
        start = literal_start(text)
        group = self._starts[len(start)]
        del group[start][text]
        if not group[start]:
            del group[start]
            if not group:
                del self._starts[len(start)]
        self._matched = {}

    def matching(self, name: bytes) -> Generator[int, None, tuple[bytes, ...]]:
        """Returns the patterns that match a name. Yields how many steps it has done, so that the caller can pause."""
        # A change of the patterns during a pause begins a new dictionary.
        matched = self._matched
        found = matched.get(name)
        if found is not None:
            return found
        texts = []
        if len(self._starts) > LOOKUPS_PER_STEP:
            yield len(self._starts) // LOOKUPS_PER_STEP
        for length, group in list(self._starts.items()):
            for pattern in list(group.get(name[:length], {}).values()):
                if pattern.matches(name):
                    texts.append(pattern.text)
                yield pattern.steps
        self._matched_size += NAME_SIZE + len(texts)
        if self._matched_size > MATCHED_MAX:
            self._matched.clear()
            self._matched_size = 0
        found = matched[name] = tuple(texts)
        return found
