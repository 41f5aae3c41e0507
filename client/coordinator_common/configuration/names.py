"""Parses property names such as `server.hosts[0].port` into steps (levels), and tells which spellings are equal."""

import enum
import re
from collections.abc import Iterable
from functools import lru_cache
from typing import NamedTuple

NAMES_MAX = 4096
"""How many parsed names are cached. The cache pays off because property names rarely change."""
REMEMBERED_LENGTH_MAX = 256
"""The maximum length of a cached name.

The same limit applies to relaxed matching, which treats `max-size` and `maxSize` as equal. A word that is longer than
the limit must match exactly.
"""

_STEP = re.compile(r"([^.\[\]]+)|\[([^\[\]]*)\]")
_NAME = re.compile(r"(?:[^.\[\]]++|\[[^\[\]]*+\])(?:\.[^.\[\]]++|\.?\[[^\[\]]*+\])*+")
_RELAXED = re.compile(r"[^\W\d_][\w-]*")
_SEPARATOR = re.compile(r"(?<![0-9])[-_]|[-_](?![0-9])")
_VARIABLE = re.compile(r"[A-Z_][A-Z0-9_]*")


class Kind(enum.Enum):
    """How a step was written."""

    WORD = enum.auto()
    """A word between dots. Spellings such as `max-size` and `maxSize` are the same word."""
    LITERAL = enum.auto()
    """A mapping key that is taken literally and not split at dots, such as `[example.com]`."""
    INDEX = enum.auto()
    """Digits in brackets: a position in a list, or a key of a mapping."""
    ITEM = enum.auto()
    """The position of an element in a native list, such as a YAML sequence or a JSON array."""


class Step(NamedTuple):
    """One level of a property name, such as `server` or `port` in `server.port`."""

    text: str
    kind: Kind = Kind.WORD
    joined: bool = False
    """Whether the document writes this step and the previous step in one key, like `com` in `example.com: 5`."""

    @property
    def canonical(self) -> str:
        """The normalised text, which is the same for all spellings of the step."""
        text, kind, _ = self
        return (
            _canonical_word(text)
            if kind is Kind.WORD and len(text) <= REMEMBERED_LENGTH_MAX
            else text
        )

    @property
    def position(self) -> int | None:
        """The list position that the step can stand for, or None if its text is not a valid position."""
        return int(self.text) if _is_position(self.text) else None


type Steps = tuple[Step, ...]


class Name(str):
    """The flat name of a property, together with its steps and the original text of its value."""

    __slots__ = ("steps", "written")
    steps: Steps
    written: str | None
    """The text of a number or boolean, as the document has it: `1.10`, `007`, `no`."""


def make_name(text: str, steps: Steps, written: str | None = None) -> Name:
    """Returns `text` as a `Name` that carries its parsed `steps` and its value's original text, `written`."""
    name = Name(text)
    name.steps, name.written = steps, written
    return name


def written_of(name: str) -> str | None:
    """Returns the original text of the value that has this name, if the name carries one."""
    return name.written if isinstance(name, Name) else None


def steps_of(name: str) -> Steps:
    """Returns the steps of a name. A name that does not follow the syntax is a single step."""
    if isinstance(name, Name):
        return name.steps
    return (_parse if len(name) <= REMEMBERED_LENGTH_MAX else _parse.__wrapped__)(name)


@lru_cache(maxsize=NAMES_MAX)
def _parse(name: str) -> Steps:
    if not _NAME.fullmatch(name):
        return (Step(name, Kind.LITERAL),)
    return tuple(
        Step(word) if word else Step(key, Kind.INDEX if _is_position(key) else Kind.LITERAL)
        for word, key in _STEP.findall(name)
    )


def is_well_formed(name: str) -> bool:
    """Returns whether a name follows the syntax of names such as `server.hosts[0].port`."""
    return _NAME.fullmatch(name) is not None


def _is_position(text: str) -> bool:
    return text.isascii() and text.isdigit() and len(text) < 7


@lru_cache(maxsize=NAMES_MAX)
def _canonical_word(word: str) -> str:
    # Keep separators between digits, and leave numbers alone: `web-1-1` is not `web-11`, and `-1` is not `1`.
    return _SEPARATOR.sub("", word).lower().replace("_", "-") if _RELAXED.fullmatch(word) else word


def canonical(name: str) -> str:
    """Returns the text that all spellings of a name share: `pool.maxsize` for `pool.max-size` and `Pool.maxSize`."""
    return ".".join([step.canonical for step in steps_of(name)])


def letters_of(name: str) -> str:
    """Returns only the letters and digits of a name, in lower case: `dbhost` for both `db.host` and `DB_HOST`."""
    return re.sub(r"[\W_]", "", name).lower()


def join(steps: Iterable[Step]) -> str:
    """Joins steps into a flat property name, such as `server.hosts[0].port`."""
    parts = (f".{step.text}" if step.kind is Kind.WORD else f"[{step.text}]" for step in steps)
    return "".join(parts).removeprefix(".")


def key_of(steps: Steps) -> str:
    """Joins several steps into one mapping key, such as `example` and `com` into `example.com`."""
    key = steps[0].text
    for step in steps[1:]:
        # In `filter[name]: 1`, the brackets are a part of the key.
        own = step.kind is Kind.LITERAL and step.joined and not steps[0].joined
        key += f"[{step.text}]" if own or step.kind is Kind.INDEX else f".{step.text}"
    return key


def is_variable(name: str) -> bool:
    """Returns whether a name is spelled like an environment variable: `DB_HOST`."""
    return _VARIABLE.fullmatch(name) is not None
