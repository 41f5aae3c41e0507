"""Edits YAML and JSON documents, by replacing only the characters of one value or entry."""

import json
import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, NamedTuple

from coordinator_common.configuration.editing.edits import (
    BELOW_A_VALUE,
    HAS_COMMENTS,
    NO_POSITION,
    TWICE,
    CannotEdit,
    Edit,
    Path,
    is_within,
    key_for,
    nested,
    path_of,
)
from coordinator_common.configuration.editing.spans import (
    Entry,
    Span,
    json_span,
    skip_blanks,
    yaml_spans,
)
from coordinator_common.configuration.names import Kind, Steps, join
from coordinator_common.configuration.text import InvalidDocument
from coordinator_common.configuration.values import Written

_MARKED = "it involves an anchor, an alias or a tag of YAML"


def edit_json(text: str, part: int, edit: Edit) -> str:
    """Returns a JSON document with an edit made. Raises CannotEdit."""
    text = text if text.strip() else "{}\n"
    editor = _Editor(text, lambda value, *_: json.dumps(value, ensure_ascii=False))
    return editor.apply(json_span(text), edit)


def edit_yaml(text: str, part: int, edit: Edit) -> str:
    """Returns a YAML document with an edit made in the part with this index. Raises CannotEdit."""
    editor = _Editor(text, _yaml_text)
    if parts := yaml_spans(text):
        return editor.apply(parts[part], edit)
    lines = editor.block(nested(edit.steps, edit.value), "", "  ")
    return text + ("\n" if text and not text.endswith("\n") else "") + lines + "\n"


def _yaml_text(value: str, old_quote: str, in_brackets: bool) -> str:
    """Writes a text in the old value's quotes if possible, and without quotes only if it is then read unchanged."""
    import yaml

    from coordinator_common.configuration.yaml_text import read_yaml

    if value.isprintable():
        if old_quote == "'":
            return "'" + value.replace("'", "''") + "'"
        # Other readers of YAML would misread these texts without quotes, although ours would not.
        risky = re.fullmatch(r"=|<<|0o[0-7]+", value) or (in_brackets and re.search("[:?]", value))
        if old_quote != '"' and not risky:
            with suppress(InvalidDocument):
                if read_yaml(f"[{value}]" if in_brackets else f"- {value}") == [[value]]:
                    return value
    return yaml.safe_dump(value, default_style='"', allow_unicode=True, width=1 << 30).rstrip("\n")


class _Found(NamedTuple):
    path: Path
    entry: Entry
    parent: Span
    owner: Entry | None
    """The entry whose value is `parent`."""


def _along(parent: Span, owner: Entry | None, path: Path, wanted: Path) -> Iterator[_Found]:
    """Yields the entries that lead to `wanted`, and the first ones at or below it."""
    for entry in parent.entries:
        own = path + entry.path
        if is_within(own, wanted):
            yield _Found(own, entry, parent, owner)
        elif is_within(wanted, own):
            yield _Found(own, entry, parent, owner)
            yield from _along(entry.value, entry, own, wanted)


@dataclass
class _Editor:
    text: str
    write_text: Callable[[str, str, bool], str]
    """Writes a text, given the first character of the old value and whether the text stands in brackets."""

    def apply(self, root: Span, edit: Edit) -> str:
        wanted = edit.path
        found = list(_along(root, None, (), wanted))
        if any(each.entry.value.marked for each in found):
            raise CannotEdit(_MARKED)
        exact = [each for each in found if each.path == wanted]
        if len(exact) > 1:
            raise CannotEdit(TWICE)
        if edit.removes:
            below = exact or [each for each in found if is_within(each.path, wanted)]
            if not below:
                raise CannotEdit(_MARKED)
            # Begin at the end, so that the positions of the other entries stay valid.
            for each in reversed(below):
                self.text = self._remove(each)
                if each.parent.entries[-1] is each.entry:
                    each.parent.entries.pop()
            return self.text
        if exact:
            return self._replace(exact[0], edit.value)
        above = [(each, rest) for each in found if (rest := edit.steps_below(each.path))]
        if not above:
            return self._add(root, None, edit.steps, edit.value)
        last, steps = min(above, key=lambda each: len(each[1]))
        span = last.entry.value
        if span.kind is not str:
            return self._add(span, last.entry, steps, edit.value)
        if self.text[span.start : span.end].lower() in ("", "~", "null"):
            return self._replace(last, nested(steps, edit.value))
        # The value stays, and the new one gets a key with dots beside it, as `org.example.web` beside `org.example`.
        beside = edit.steps_below(last.path[: -len(last.entry.path)])
        if last.parent.kind is list or steps[0].kind is not Kind.WORD or not beside:
            raise CannotEdit(BELOW_A_VALUE)
        return self._add(last.parent, last.owner, beside, edit.value)

    def inline(self, value: Any, old_quote: str = "", in_brackets: bool = False) -> str:
        """Writes a value on one line."""
        if isinstance(value, Written):
            return value.text
        if isinstance(value, str):
            return self.write_text(value, old_quote, in_brackets)
        if isinstance(value, list):
            return "[" + ", ".join(self.inline(each, "", True) for each in value) + "]"
        if isinstance(value, dict):
            pairs = (
                f"{self.inline(k, '', True)}: {self.inline(v, '', True)}" for k, v in value.items()
            )
            return "{" + ", ".join(pairs) + "}"
        return json.dumps(value)

    def block(self, mapping: dict[str, Any], indent: str, unit: str) -> str:
        """Writes a mapping as indented lines of YAML."""
        return "\n".join(
            f"{indent}{self.inline(key)}:\n{self.block(value, indent + unit, unit)}"
            if value and isinstance(value, dict)
            else f"{indent}{self.inline(key)}: {self.inline(value)}"
            for key, value in mapping.items()
        )

    def _with(self, start: int, end: int, new: str) -> str:
        return self.text[:start] + new + self.text[end:]

    def _line_start(self, position: int) -> int:
        return self.text.rfind("\n", 0, position) + 1

    def _line_end(self, position: int) -> int:
        found = self.text.find("\n", position)
        return len(self.text) if found < 0 else found

    def _column(self, position: int) -> int:
        return position - self._line_start(position)

    def _before(self, position: int) -> str:
        return self.text[self._line_start(position) : position]

    def _ends_line(self, position: int) -> bool:
        return skip_blanks(self.text, position) >= self._line_end(position)

    def _after_key(self, entry: Entry) -> int:
        """Returns the position after an entry's colon or dash."""
        at = skip_blanks(self.text, entry.key_end)
        return at + 1 if at < entry.value.start and self.text[at] == ":" else entry.key_end

    def _between(self, start: int, span: Span) -> Iterator[tuple[int, int]]:
        """Yields the stretches from `start` to the end of a value that belong to no key or single value in it."""
        for first, last in (*span.scalars(), (span.end, span.end)):
            yield start, first
            start = last

    def _replace(self, found: _Found, value: Any) -> str:
        span = found.entry.value
        old = self.text[span.start : span.end]
        indented = span.kind is not str and not span.in_brackets
        start = self._after_key(found.entry) if indented else span.start
        if any("#" in self.text[a:b] for a, b in self._between(start, span)):
            raise CannotEdit(HAS_COMMENTS)
        new = self.inline(value, old[:1], found.parent.in_brackets)
        if header := re.match(r"[|>]\S*([ \t]+#.*)", old):
            new += header[1]
        needs_space = indented or (not old and self.text[start - 1] != " ")
        return self._with(start, span.end, " " * needs_space + new)

    def _add(self, parent: Span, owner: Entry | None, steps: Steps, value: Any) -> str:
        if parent.kind is list:
            if steps[0].position != len(parent.entries):
                raise CannotEdit(NO_POSITION)
            value = nested(steps[1:], value)
            if parent.in_brackets:
                return self._add_in_brackets(parent, self.inline(value, "", True))
            return self._add_line(parent, f"{self._indent(parent)}- {self.inline(value)}")
        first = path_of(steps[:1])
        # Next to a key such as `server.port`, write `server.host` as one key too.
        if steps[0].kind is Kind.WORD and any(
            is_within(each.path, first) for each in parent.entries
        ):
            key = join(steps)
        else:
            key, value = key_for(steps[0]), nested(steps[1:], value)
        if parent.in_brackets:
            return self._add_in_brackets(parent, self.inline({key: value})[1:-1])
        indent = self._indent(parent)
        unit = " " * (len(indent) - self._column(owner.start) if owner else 2)
        return self._add_line(parent, self.block({key: value}, indent, unit))

    def _indent(self, parent: Span) -> str:
        return " " * self._column(parent.entries[0].start)

    def _add_line(self, parent: Span, line: str) -> str:
        at = self._line_end(parent.end)
        return self._with(at, at, "\n" + line)

    def _add_in_brackets(self, parent: Span, new: str) -> str:
        if not parent.entries:
            if self._ends_line(parent.start + 1):
                at = self._line_end(parent.start)
                return self._with(at, at, f"\n{self._before(parent.end - 1)}  {new}")
            return self._with(parent.start + 1, parent.start + 1, new)
        last = parent.entries[-1]
        end, indent = last.value.end, self._before(last.start)
        comma = self._comma_after(last)
        after = end if comma is None else comma + 1
        if indent.strip() or not self._ends_line(after):
            return self._with(end, end, f", {new}")
        at = self._line_end(after)
        if comma is None:
            return self._with(end, at, f",{self.text[end:at]}\n{indent}{new}")
        return self._with(at, at, f"\n{indent}{new},")

    def _comma_after(self, entry: Entry) -> int | None:
        at = skip_blanks(self.text, entry.value.end)
        return at if self.text[at] == "," else None

    def _remove(self, found: _Found) -> str:
        _, entry, parent, owner = found
        start, end = entry.start, entry.value.end
        comma = self._comma_after(entry) if parent.in_brackets else None
        previous = None
        if comma is not None and not self.text[end:comma].strip():
            end = comma + 1
        elif comma is not None:
            raise CannotEdit(HAS_COMMENTS)
        elif parent.in_brackets and len(parent.entries) > 1:
            previous = self._comma_after(parent.entries[-2])
        # Blank lines and lines of comments within a removed section stay.
        kept = "".join(
            line + "\n"
            for a, b in self._between(start, entry.value)
            for line in self.text[a:b].split("\n")[1:-1]
            if line.lstrip()[:1] in ("", "#")
        )
        if not self._before(start).strip() and self._ends_line(end):
            text = self._with(self._line_start(start), self._line_end(end) + 1, kept)
        elif kept:
            raise CannotEdit(HAS_COMMENTS)
        elif comma is not None and not self._ends_line(end):
            text = self._with(start, skip_blanks(self.text, end), "")
        else:
            text = self.text[:start].rstrip(" ") + self.text[end:]
        if previous is not None:
            return text[:previous] + text[previous + 1 :]
        if owner and len(parent.entries) == 1 and not parent.in_brackets:
            # Without brackets, the emptied mapping or list would be read as null.
            at = self._after_key(owner)
            return text[:at] + (" {}" if parent.kind is dict else " []") + text[at:]
        return text
