"""Types of arguments: bytes, keys, text, whole numbers, percentages, NAME=VALUE pairs."""

import os
from typing import Any, BinaryIO

import click

from coordinator_common.printing import read_key, visible

INT64_MAX = (1 << 63) - 1


def raw(value: str | bytes) -> bytes:
    """Returns the bytes of an argument, whether or not they are UTF-8."""
    return os.fsencode(value)


def key(value: str | bytes) -> bytes:
    r"""Returns the bytes of a key, which may be quoted as `coordctl` prints it: `$'/a\xff'`."""
    return read_key(os.fsencode(value))


def text(value: str) -> str:
    """Returns the argument unchanged. Raises BadParameter if it is not UTF-8."""
    if not is_utf8(value):
        raise click.BadParameter(f"{visible(value)} is not UTF-8")
    return value


def number(value: str | int) -> int:
    """Parses an argument, such as a revision, an id or a limit, as a whole number from 0 to 2^63 - 1."""
    try:
        found = int(value)
    except ValueError:
        found = -1
    if not 0 <= found <= INT64_MAX:
        raise click.BadParameter(
            f"{visible(str(value))} is not a whole number from 0 to {INT64_MAX}"
        )
    return found


def percent(value: str | float) -> float:
    """Parses a percentage from 0 to 100. The argument may end with a percent sign."""
    try:
        found = float(str(value).strip().removesuffix("%"))
    except ValueError:
        found = -1
    if not 0 <= found <= 100:
        raise click.BadParameter(
            f"{visible(str(value))} is not a percentage from 0 to 100, such as 12.5 or 50%"
        )
    return found


def session_id(value: str | int) -> int:
    """Parses a session id. Negative ids are allowed, because the id of an etcd client's lease can be negative."""
    text = str(value)
    return -number(text[1:]) if text.startswith("-") else number(text)


def is_utf8(text: str) -> bool:
    """Returns whether text can be encoded as UTF-8. Python turns invalid bytes in arguments into surrogates."""
    try:
        text.encode()
    except UnicodeEncodeError:
        return False
    return True


def pairs(context: click.Context, parameter: click.Parameter, given: tuple[str, ...]) -> Any:
    """Returns `NAME=VALUE` options as a dictionary."""
    found = {}
    for number, pair in enumerate(given, 1):
        name, equals, value = pair.partition("=")
        if not equals or not name:
            raise click.BadParameter(f"entry {number} is not of the form NAME=VALUE")
        found[name] = value
    return found


def name_of(file: BinaryIO) -> str:
    """Returns what messages call a file that click has opened."""
    name = getattr(file, "name", "<stdin>")
    return "standard input" if name == "<stdin>" else str(name)
