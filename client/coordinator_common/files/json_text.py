"""Reads JSON that a person may have written. It refuses input on which parsers disagree, such as duplicate keys."""

import json
import math
import re
from collections import Counter
from collections.abc import Callable
from typing import Any, NoReturn

from coordinator_common.configuration.text import InvalidDocument, decode

_WORDS = re.compile(r'"(?:[^"\\]++|\\.)*+"|[-+.\w]+')


class _NoNumber(Exception):
    """Raised if the JSON contains NaN, Infinity, or a number beyond the range of floats."""


def as_utf8(content: bytes) -> bytes:
    """Converts JSON to UTF-8 without a byte-order mark, which msgspec requires. Raises InvalidDocument."""
    # Line ends need no conversion, because JSON treats them as white space.
    return content if json.detect_encoding(content) == "utf-8" else decode(content).encode()


def read_json(
    text: str, fraction: Callable[[str], Any] | None = None, integer: Callable[[str], Any] = int
) -> Any:
    """Parses JSON text that `decode` has returned. Raises InvalidDocument, which names the faulty line or object key.

    `fraction` converts the numbers that are written with a decimal point or an exponent. By default they become floats,
    which must be finite. `integer` converts the other numbers.
    """
    try:
        return json.loads(
            text,
            object_pairs_hook=_object,
            parse_constant=_refuse,
            parse_float=fraction or _finite,
            parse_int=integer,
        )
    except json.JSONDecodeError as error:
        comment = text.startswith(("//", "/*", "#"), error.pos)
        reason = "JSON has no comments: remove this one" if comment else error.msg
        raise InvalidDocument(f"{reason}, at column {error.colno}", error.lineno) from None
    except RecursionError:
        raise InvalidDocument("values nest deeper than can be read") from None
    except _NoNumber as error:
        (word,) = error.args
        start = next((each.start() for each in _WORDS.finditer(text) if each[0] == word), 0)
        line = text.count("\n", 0, start) + 1
        # A password such as 12e45678 is a number too.
        what = word if word.lstrip("-").isalpha() else "so large a number"
        raise InvalidDocument(f"{what} is no value in JSON", line) from None
    except InvalidDocument:
        raise
    except ValueError:
        raise InvalidDocument("a number has too many digits") from None


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found = dict(pairs)
    if len(found) < len(pairs):
        name = Counter(name for name, _ in pairs).most_common(1)[0][0]
        raise InvalidDocument(f"the key {name} is there twice")
    return found


def _refuse(name: str) -> NoReturn:
    raise _NoNumber(name)


def _finite(number: str) -> float:
    if math.isinf(found := float(number)):
        raise _NoNumber(number)
    return found
