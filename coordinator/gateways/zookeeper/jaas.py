"""Reads the passwords in a JAAS file as Java does (`sun.security.provider.ConfigFile`), or refuses the file.

    Server { some.Module required user_ann="password" user_bob=word; };

Error messages never quote the file, as any part of it may be a password.
"""

import re
from collections.abc import Iterator
from pathlib import Path

from coordinator.errors import ConfigError
from coordinator_common.configuration.text import InvalidDocument, decode

SECTION = "Server"
USER = "user_"

_LETTER = r"A-Za-z$_*\xa0-\U0010ffff"
_TOKEN = re.compile(
    # A slash followed by any character, even a line break, starts a comment. A quoted string without a closing quote
    # ends at the end of its line.
    r"(?P<blank>[\x00- ]+|/\*.*?(?:\*/|\Z)|/.?[^\r\n]*)"
    r'|"(?P<quoted>(?:[^"\\\r\n]|\\.)*+)"?'
    rf"|(?P<word>[{_LETTER}][{_LETTER}0-9.\-]*)"
    r"|.",
    re.DOTALL,
)
_ESCAPE = re.compile(r"\\([0-3][0-7]{2}|[0-7]{1,2}|.)", re.DOTALL)
_CONTROLS = dict(zip("abfnrtv", "\a\b\f\n\r\t\v", strict=True))
_PROPERTY = re.compile(r"\$\{[^}]*\}")
_FLAGS = ("REQUIRED", "REQUISITE", "SUFFICIENT", "OPTIONAL")


def read_passwords(path: str) -> dict[str, str]:
    """Returns the passwords in a JAAS file, by user name. Raises ConfigError.

    They are the values of the `user_NAME` options in the section `Server`.
    """
    try:
        content = decode(Path(path).read_bytes())
    except OSError as error:
        raise ConfigError(f"zookeeper_sasl_file: can't read {path}: {error.strerror}") from None
    except InvalidDocument as error:
        raise ConfigError(f"zookeeper_sasl_file: {path}: {error}") from None
    passwords = _Parser(path, content).passwords()
    if not passwords:
        raise ConfigError(
            f'zookeeper_sasl_file: {path} has no section {SECTION} with options like user_ann="password"'
        )
    return passwords


class _Parser:
    """Parses the content of a JAAS file. The methods raise ConfigError if it is invalid."""

    def __init__(self, path: str, content: str) -> None:
        self._path = path
        self._content = content
        self._tokens = (each for each in _TOKEN.finditer(content) if each.lastgroup != "blank")
        self._next = next(self._tokens, None)
        self._at = 0
        """The position of the token that was looked at last."""

    def passwords(self) -> dict[str, str]:
        sections: set[str] = set()
        found = {}
        while self._next is not None:
            section = self._text("the name of a section")
            if section in sections:
                raise self._error("there is a section with this name already")
            sections.add(section)
            for name, value in self._options():
                if section != SECTION or not name.startswith(USER):
                    continue
                if _PROPERTY.search(value):
                    raise self._error(
                        "Java would replace ${...} by a system property; write the password itself"
                    )
                found[name.removeprefix(USER)] = value
        return found

    def _options(self) -> Iterator[tuple[str, str]]:
        """Parses one section, and yields the name and value of each option of its login modules."""
        self._require("{")
        while not self._takes("}"):
            self._text("the name of a module, or }")
            if self._text("a flag such as required").upper() not in _FLAGS:
                raise self._error("expected a flag such as required")
            while not self._takes(";"):
                name = self._text("the name of an option, or ;")
                self._require("=")
                yield name, self._text("a value in double quotes")
        self._require(";")

    def _takes(self, sign: str) -> bool:
        if self._next is None or self._next[0] != sign:
            return False
        self._take()
        return True

    def _require(self, sign: str) -> None:
        if not self._takes(sign):
            raise self._unexpected(sign, self._take())

    def _text(self, expected: str) -> str:
        token = self._take()
        if token is None or token.lastgroup is None:
            raise self._unexpected(expected, token)
        return token["word"] or _ESCAPE.sub(_unescaped, token["quoted"])

    def _take(self) -> re.Match[str] | None:
        token, self._next = self._next, next(self._tokens, None)
        self._at = len(self._content.rstrip()) if token is None else token.start()
        return token

    def _unexpected(self, expected: str, token: re.Match[str] | None) -> ConfigError:
        hint = "; comments begin with //" if token is not None and token[0] == "#" else ""
        return self._error(f"expected {expected}{hint}")

    def _error(self, message: str) -> ConfigError:
        line = len(re.findall(r"\r\n?|\n", self._content[: self._at])) + 1
        return ConfigError(f"zookeeper_sasl_file: {self._path}, line {line}: {message}")


def _unescaped(escape: re.Match[str]) -> str:
    code = escape[1]
    return chr(int(code, 8)) if code[0] in "01234567" else _CONTROLS.get(code, code)
