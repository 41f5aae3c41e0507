"""Edits TOML documents with tomlkit, because the parser of the standard library gives no positions."""

import datetime
import re
from contextlib import suppress
from typing import Any

import tomlkit
from tomlkit.exceptions import TOMLKitError
from tomlkit.items import AoT, InlineTable, String, Table

from coordinator_common.configuration.documents import TOML_TEXTS
from coordinator_common.configuration.editing.edits import (
    BELOW_A_VALUE,
    HAS_COMMENTS,
    NO_POSITION,
    TWICE,
    CannotEdit,
    Edit,
    Path,
    is_within,
    nested,
    path_of,
)
from coordinator_common.configuration.names import Kind, Step, Steps
from coordinator_common.configuration.values import Written

_REARRANGED = "other lines would be rearranged"


def edit_toml(text: str, part: int, edit: Edit) -> str:
    """Returns a TOML document with an edit made. Raises CannotEdit."""
    try:
        document = tomlkit.parse(text)
        if document.as_string() != text:
            raise CannotEdit(_REARRANGED)
        _apply(document, (), edit.steps, edit)
        edited = document.as_string()
    except TOMLKitError as error:
        raise CannotEdit(str(error)) from None
    return _above_next_heading(text, _confined(text, edited, edit))


def _above_next_heading(text: str, edited: str) -> str:
    """Moves a new line above the comments that introduce the next table. tomlkit puts it below them."""
    old, new = text.split("\n"), edited.split("\n")
    at = next((at for at, (a, b) in enumerate(zip(old, new, strict=False)) if a != b), None)
    if (
        at is None
        or new[at].lstrip().startswith("[")
        or old[at:] not in (new[at + 1 :], new[at + 2 :])
    ):
        return edited
    if len(new) > len(old) + 1 and new[at + 1]:
        return edited
    if "".join(old[at:]).lstrip().startswith("["):
        top = at
        while top and old[top - 1].lstrip()[:1] in ("", "#"):
            top -= 1
        # The comments at the top of a file stay there.
        return "\n".join([*old[:top], new[at], *old[top:]]) if top else edited
    return edited


def _apply(parent: Any, path: Path, steps: Steps, edit: Edit) -> None:
    """Makes the edit in `parent`, which is at `path`. `steps` is the rest of the name."""
    keys = range(len(parent)) if isinstance(parent, list) else list(parent)
    paths = {key: path + _path_of(str(key)) for key in keys}
    found = [(key, rest) for key in keys if (rest := edit.steps_below(paths[key])) is not None]
    if not found:
        if not edit.removes and any(is_within(each, edit.path) for each in paths.values()):
            return _add_quoted(parent, steps, edit.value)
        return _add(parent, steps, edit.value)
    key, rest = min(found, key=lambda each: len(each[1]))
    if sum(other == rest for _, other in found) > 1:
        raise CannotEdit(TWICE)
    old = parent[key]
    if rest and not isinstance(old, dict | list):
        return _add_quoted(parent, steps, edit.value)
    if rest:
        _apply(old, paths[key], rest, edit)
    elif edit.removes:
        del parent[key]
    else:
        parent[key] = _item(edit.value, old)


def _path_of(key: str) -> Path:
    return path_of([Step(key, Kind.LITERAL if "." in key else Kind.WORD)])


def _add_quoted(parent: Any, steps: Steps, value: Any) -> None:
    """Adds one key with dots, such as `"org.example.web"` beside `"org.example"`."""
    key = ".".join(step.text for step in steps)
    # A quoted key is literal, so `"max-size.a"` would be another property than `max-size.a`.
    same = _path_of(key) == path_of(steps)
    if isinstance(parent, list) or not same or any(step.kind is Kind.INDEX for step in steps):
        raise CannotEdit(BELOW_A_VALUE)
    parent[key] = _item(value)


def _add(parent: Any, steps: Steps, value: Any) -> None:
    if isinstance(parent, list):
        if steps[0].position != len(parent):
            raise CannotEdit(NO_POSITION)
        value = nested(steps[1:], value)
        if isinstance(parent, AoT) and not isinstance(value, dict):
            raise CannotEdit("the elements of its list are tables")
        parent.append(value if isinstance(parent, AoT) else _item(value))
    elif (
        len(steps) > 1
        and isinstance(parent, tomlkit.TOMLDocument | Table)
        and all(step.kind is not Kind.INDEX for step in steps)
    ):
        parent.append(tomlkit.key([step.text for step in steps]), _item(value))
    else:
        parent[steps[0].text] = _item(nested(steps[1:], value))


def _item(value: Any, old: Any = None) -> Any:
    if value is None:
        raise CannotEdit("TOML has no null")
    if isinstance(value, Written):
        return tomlkit.value(value.text)
    if isinstance(value, str):
        if isinstance(old, datetime.date | datetime.time):
            with suppress(ValueError):
                date = tomlkit.value(value)
                if isinstance(date, datetime.date | datetime.time) and date.isoformat() == value:
                    return date
        single = isinstance(old, String) and old.as_string().startswith("'")
        if single and value.isprintable() and "'" not in value:
            return tomlkit.string(value, literal=True)
        # tomlkit would write the escape character as \e, which TOML 1.0 lacks.
        escaped = re.sub(r'["\\]', r"\\\g<0>", value).replace("\n", r"\n")
        escaped = re.sub(r"[\x00-\x1f\x7f]", lambda found: rf"\u{ord(found[0]):04x}", escaped)
        return tomlkit.value(f'"{escaped}"')
    if isinstance(value, dict):
        table: InlineTable = tomlkit.inline_table()
        table.update({key: _item(each) for key, each in value.items()})
        return table
    if isinstance(value, list):
        array = tomlkit.array()
        array.extend(map(_item, value))
        return array
    return tomlkit.item(value)


def _confined(text: str, edited: str, edit: Edit) -> str:
    """Returns `edited`. Raises CannotEdit if tomlkit has dropped a comment that does not belong to a removed line."""

    def comments(source: str) -> list[str]:
        return [
            each[0]
            for each in TOML_TEXTS.finditer(source)
            if each[0].startswith("#")
            and not (
                edit.removes
                and source[source.rfind("\n", 0, each.start()) + 1 : each.start()].strip()
            )
        ]

    if comments(text) != comments(edited):
        raise CannotEdit(HAS_COMMENTS)
    return edited
