"""Edits `.properties` and `.env` files, whose parsers return the original text of each entry."""

import io
import re
from collections.abc import Sequence

from coordinator_common.configuration.editing.edits import (
    TWICE,
    CannotEdit,
    Edit,
    is_within,
    path_of,
)
from coordinator_common.configuration.names import steps_of

_VARIABLE = re.compile(
    r"""(?P<head>\s*+(?:export[^\S\n]++)?(?:'[^']+'|[^=#\s]+))(?P<equals>[^\S\n]*+=(?:[^\S\n]++(?!#))?)?"""
    r"""(?P<value>'(?:\\.|[^'\\])*+'|"(?:\\.|[^"\\])*+"|[^\n]*?)(?P<tail>(?:[^\S\n]++#[^\n]*|(?<=['"])#[^\n]*)?\s*)""",
    re.S,
)
_NEEDS_NO_QUOTES = re.compile(r"[\w.,:/@%+=${}-]*")


def edit_properties(text: str, part: int, edit: Edit) -> str:
    """Returns a `.properties` file with an edit made in the part with this index. Raises CannotEdit."""
    import javaproperties

    from coordinator_common.configuration.properties_text import HEAD, parts_of

    parts = parts_of(text)
    sources: list[str] = [each.source for elements in parts for each in elements]
    start = sum(map(len, parts[:part]))
    end = start + len(parts[part])
    keys: dict[int, str] = {
        index: each.key
        for index, each in enumerate(parts[part], start)
        if isinstance(each, javaproperties.KeyValue)
    }
    found = _find(keys, edit)
    if any(key.endswith("[]") and edit.path[:-1] == _path(key[:-2]) for key in keys.values()):
        raise CannotEdit("its list is written on one line")
    if found and edit.removes:
        for index in found:
            sources[index] = ""
        return "".join(sources)
    # Escapes of the form \uXXXX also suit programs that read `.properties` files as Latin-1.
    value = javaproperties.join_key_value("", edit.value or "", separator="")
    value = re.sub(r"\\(.)", lambda m: m[1] if m[1] in ":=#!" and m.start() else m[0], value)
    if not found:
        return _inserted(sources, end, f"{javaproperties.escape(edit.name)}={value}")
    (index,) = found
    head = HEAD.match(sources[index])
    assert head is not None
    line_end = "\n" if sources[index].endswith("\n") else ""
    sources[index] = f"{head[0]}{'' if head[1] else '='}{value}{line_end}"
    return "".join(sources)


def edit_env(text: str, part: int, edit: Edit) -> str:
    """Returns a `.env` file with an edit made. Raises CannotEdit."""
    from dotenv.parser import parse_stream

    bindings = list(parse_stream(io.StringIO(text)))
    sources = [each.original.string for each in bindings]
    found = _find({index: each.key for index, each in enumerate(bindings) if each.key}, edit)
    if not found:
        return _inserted(sources, len(sources), f"{edit.name}={_quoted(edit.value or '', '')}")
    for index in found:
        source = sources[index]
        if edit.removes:
            # The parser counts the blank lines before an entry as a part of it.
            sources[index] = source[: source.rfind("\n", 0, len(source) - len(source.lstrip())) + 1]
        elif old := _VARIABLE.fullmatch(source):
            value = _quoted(edit.value, old["value"][:1]) or ('""' if "#" in old["tail"] else "")
            sources[index] = f"{old['head']}{old['equals'] or '='}{value}{old['tail']}"
    return "".join(sources)


def _quoted(value: str, old_quote: str) -> str:
    if old_quote not in ("'", '"') and _NEEDS_NO_QUOTES.fullmatch(value):
        return value
    if old_quote == "'" and not re.search(r"['\\\r\n]", value):
        return f"'{value}'"
    return '"' + re.sub(r'["\\]', r"\\\g<0>", value).replace("\n", r"\n").replace("\r", r"\r") + '"'


def _path(key: str) -> tuple[str, ...]:
    return path_of(steps_of(key))


def _find(keys: dict[int, str], edit: Edit) -> list[int]:
    """Returns the index of the property's entry. Without one, a removal gets those of all entries below the name."""
    wanted = edit.path
    found = [index for index, key in keys.items() if _path(key) == wanted]
    if len(found) > 1:
        raise CannotEdit(TWICE)
    if edit.removes and not found:
        found = [
            index for index, key in keys.items() if is_within(_path(key.removesuffix("[]")), wanted)
        ]
    return found


def _inserted(sources: Sequence[str], index: int, line: str) -> str:
    before = "".join(sources[:index])
    if before and not before.endswith("\n"):
        before += "\n"
    return f"{before}{line}\n{''.join(sources[index:])}"
