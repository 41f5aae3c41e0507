"""Parses HCL 1, the language of Consul's files.

The library python-hcl2 can't be used: it parses only HCL 2, which does not allow quoted attribute names.
"""

import re
from typing import Any

from hcl.lexer import Lexer
from hcl.parser import HclParser

from coordinator_common.configuration.text import InvalidDocument

_BACKSLASH = "\0"
"""A placeholder for an escaped backslash while the text is parsed.

The HCL library leaves most escapes unresolved, so a literal backslash would look like the start of an escape.
"""
_ESCAPE = re.compile(r"\\([abfnrtv]|[0-7]{3}|x[0-9a-fA-F]{2}|u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8})")
_WORD = re.compile(r"[\w.-]+")
_PLACE = re.compile(r"Line (\d+), column -?\d+(?:, index \d+)?: ([^;]*)")


class _Parser(HclParser):  # type: ignore[misc]  # the library has no types
    def objectlist_flat(self, pairs: list[tuple[str, Any]], replace: bool) -> dict[str, Any]:
        """Collects blocks with the same name in a list. The library would merge them, such as two `service` blocks."""
        found: dict[str, Any] = {}
        for name, value in pairs:
            if isinstance(found.get(name), dict | list) and isinstance(value, dict | list):
                value = [*_listed(found[name]), *_listed(value)]
            found[str(name)] = value
        return found


def _listed(value: dict[str, Any] | list[Any]) -> list[Any]:
    return value if isinstance(value, list) else [value]


class _Tokens:
    """Wraps the HCL library's lexer, and resolves escape sequences in strings as Go does."""

    def __init__(self, text: str) -> None:
        self._text = text.replace("\\\\", _BACKSLASH)
        self._lexer = Lexer()
        self._lexer.input(self._text)
        self._open: list[str] = []
        """The brackets and braces around the current token."""

    def token(self) -> Any:
        token = self._lexer.token()
        if token is not None and token.type == "COMMA" and self._open[-1:] != ["LEFTBRACKET"]:
            # Outside of lists, a comma may follow any item. Skip it, because the library only accepts a comma between
            # two items.
            token = self._lexer.token()
        if token is None:
            return None
        if token.type in ("LEFTBRACKET", "LEFTBRACE"):
            self._open.append(token.type)
        elif token.type in ("RIGHTBRACKET", "RIGHTBRACE"):
            del self._open[-1:]
        elif token.type == "BOOL":
            # The library mistakes the start of a name such as `true_client_ip` for a boolean, so turn such a token into
            # an identifier.
            if rest := _WORD.match(self._text, self._lexer.lex.lexpos):
                token.type, token.value = "IDENTIFIER", self._text[token.lexpos : rest.end()]
                self._lexer.lex.lexpos = rest.end()
        elif token.type == "STRING":
            if self._text[self._lexer.lex.lexpos - 1] != '"':
                # A heredoc has no escapes, and keeps its last line break.
                token.value = self._heredoc().replace(_BACKSLASH, "\\\\")
            else:
                plain = _ESCAPE.sub(lambda e: e[0].encode().decode("unicode_escape"), token.value)
                token.value = plain.replace(_BACKSLASH, "\\")
        return token

    def _heredoc(self) -> str:
        """Returns the heredoc that was just read. With `<<-`, each line loses the closing marker's indentation."""
        lex = self._lexer.lex
        lines = (
            self._text[lex.here_start : lex.lexpos].rpartition(lex.here_identifier)[0].split("\n")
        )
        if lex.is_tabbed and not (indent := lines[-1]).strip():
            lines = [line.removeprefix(indent) for line in lines]
        return "\n".join(lines)


def read_hcl(text: str) -> Any:
    """Returns the content of a file; blocks with the same name become a list. Raises InvalidDocument."""
    if _BACKSLASH in text:
        raise InvalidDocument("it has a NUL character", text.split(_BACKSLASH)[0].count("\n") + 1)
    try:
        return _Parser().yacc.parse(lexer=_Tokens(text + "\n"))
    except (ValueError, IndexError, TypeError) as error:
        if found := _PLACE.match(str(error)):
            raise InvalidDocument(found[2], int(found[1])) from None
        last = text.rstrip().count("\n") + 1
        raise InvalidDocument("it ends before a block or a value is complete", last) from None
