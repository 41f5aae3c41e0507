"""Turns docstrings and help texts into Markdown."""

import inspect
import re
from collections.abc import Iterable, Sequence

from scripts.environment import ROOT

_CODE = re.compile(r"(`[^`]*`)")
_PAGE = re.compile(r"docs/([\w/-]+\.md)(#[\w-]+)?")
_OPTION = re.compile(r"(?<![\w-])(--[a-z][\w-]*|\$[A-Z_]+)")


def inline(text: str) -> str:
    """Returns text as one line. Only backticks are markup, and the paths of pages become links."""
    parts = _CODE.split(" ".join(text.split()))
    return "".join(part if index % 2 else _plain(part) for index, part in enumerate(parts))


def _plain(text: str) -> str:
    text = re.sub(r"([*\[\]\\])", r"\\\1", text).replace("<", "&lt;")
    return _OPTION.sub(r"`\1`", _PAGE.sub(_link, text))


def _link(page: re.Match[str]) -> str:
    title = (ROOT / "docs" / page[1]).read_text(encoding="utf-8").partition("\n")[0]
    return f"[{title.removeprefix('# ')}](../{page[1]}{page[2] or ''})"


def paragraphs(docstring: str | None) -> str:
    """Returns a docstring as paragraphs and lists. Indented text, and text after click's `\\b`, keeps its layout."""
    found = []
    for part in re.split(r"\n\s*\n", inspect.cleandoc(docstring or "")):
        if part.startswith(("\b", "  ", ">>>")):
            found.append(listing(inspect.cleandoc("\n" + part.removeprefix("\b"))))
            continue
        before, *items = re.split(r"^- ", part, flags=re.MULTILINE)
        found += [inline(before), "\n".join(f"- {inline(item)}" for item in items)]
    return "\n\n".join(filter(None, found))


def listing(text: str, language: str = "text") -> str:
    """Returns a fenced block."""
    return f"```{language}\n{text}\n```"


def table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Returns a table without its empty columns, or nothing if there are no rows."""
    body = list(rows)
    if not body:
        return ""
    used = [index for index in range(len(header)) if any(row[index] for row in body)]
    lines = [header, ["---"] * len(header), *body]
    return "\n".join(f"| {' | '.join(_cell(line[i]) for i in used)} |" for line in lines)


def _cell(text: str) -> str:
    # GitHub and MkDocs disagree about an escaped bar between backticks, but both read it as an entity in HTML.
    def code(found: re.Match[str]) -> str:
        inner = found[0][1:-1].replace("<", "&lt;")
        return f"<code>{inner}</code>" if "|" in inner else found[0]

    return _CODE.sub(code, text).replace("|", "&#124;")
