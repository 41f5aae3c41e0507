"""Finds where the keys and values of a valid YAML or JSON document begin and end in its text."""

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from coordinator_common.configuration.editing.edits import Path, path_of
from coordinator_common.configuration.names import steps_of

_BLANKS = re.compile(r"(?:\s++|#.*+)*+")


@dataclass(eq=False)
class Span:
    """A value, and its place in the text."""

    start: int
    end: int
    kind: type = str
    """`dict`, `list`, or `str` for any single value."""
    in_brackets: bool = False
    """Whether a mapping or list is written in brackets, and not as indented lines."""
    marked: bool = False
    """Whether the value is an alias, or has an anchor or a tag."""
    entries: list[Entry] = field(default_factory=list)

    def scalars(self) -> Iterator[tuple[int, int]]:
        """Yields the start and the end of all keys and single values. Comments can only be between them."""
        if self.kind is str:
            yield self.start, self.end
        for entry in self.entries:
            if self.kind is dict:
                yield entry.start, entry.key_end
            yield from entry.value.scalars()


@dataclass(eq=False)
class Entry:
    """A key with its value, or an element of a list. The dash of an element counts as its key."""

    path: Path
    start: int
    key_end: int
    value: Span


def skip_blanks(text: str, position: int) -> int:
    """Returns the position after the white space and comments that begin at `position`."""
    found = _BLANKS.match(text, position)
    assert found is not None
    return found.end()


def json_span(text: str, position: int = 0) -> Span:
    """Returns the JSON value that follows `position`."""
    start = skip_blanks(text, position)
    if text[start] not in "[{":
        return Span(start, json.JSONDecoder().raw_decode(text, start)[1])
    span = Span(start, start, dict if text[start] == "{" else list, in_brackets=True)
    at = skip_blanks(text, start + 1)
    while text[at] not in "]}":
        if span.kind is dict:
            key, key_end = json.JSONDecoder().raw_decode(text, at)
            value = json_span(text, text.index(":", key_end) + 1)
        else:
            key, key_end, value = str(len(span.entries)), at, json_span(text, at)
        span.entries.append(Entry(path_of(steps_of(key)), at, key_end, value))
        at = skip_blanks(text, value.end)
        at = skip_blanks(text, at + 1) if text[at] == "," else at
    span.end = at + 1
    return span


def yaml_spans(text: str) -> list[Span]:
    """Returns the parts of a YAML document that are mappings."""
    import yaml

    from coordinator_common.configuration.yaml_text import Loader

    events: Iterator[Any] = yaml.parse(text, Loader=Loader)

    def read(event: Any) -> Span:
        start, end = event.start_mark.index, event.end_mark.index
        span = Span(start, end, marked=bool(event.anchor or getattr(event, "tag", None)))
        if not isinstance(event, yaml.CollectionStartEvent):
            # The parser counts the blank lines after a text in the style `|` or `>` as a part of it.
            span.end = start + len(text[start:end].rstrip(" \n"))
            return span
        span.kind = dict if isinstance(event, yaml.MappingStartEvent) else list
        span.in_brackets = bool(event.flow_style)
        while not isinstance(event := next(events), yaml.CollectionEndEvent):
            at = key_end = event.start_mark.index
            if span.kind is dict:
                key, key_end, value = event.value, event.end_mark.index, read(next(events))
            else:
                key, value = str(len(span.entries)), read(event)
                if not span.in_brackets:
                    at = (
                        skip_blanks(text, span.end)
                        if span.entries
                        else text.rindex("-", 0, end + 1)
                    )
                    key_end = at + 1
            span.entries.append(Entry(path_of(steps_of(key)), at, key_end, value))
            span.end = value.end
        if span.in_brackets:
            closing: Any = event
            span.end = closing.end_mark.index
        return span

    parts = [read(next(events)) for each in events if isinstance(each, yaml.DocumentStartEvent)]
    return [each for each in parts if each.kind is dict]
