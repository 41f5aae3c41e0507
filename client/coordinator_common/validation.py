"""Checks arguments, and raises InvalidArgument if they are invalid. Most checks return the argument, ready to send.

The error message is a sentence that starts with the name of the argument.
"""

import json
import math
import os
import re
from collections.abc import Coroutine, Iterable, Mapping
from datetime import timedelta
from numbers import Number
from typing import Any, NoReturn

from coordinator_client.errors import InvalidArgument

INT64_MAX = 2**63 - 1
TIMEOUT_S_MAX = 1e8
"""The maximum timeout, about three years.

A larger timeout probably has the wrong unit, and is too large for some system functions.
"""
NAME_PATTERN = re.compile(r"[A-Za-z0-9_][A-Za-z0-9._:-]{0,127}")


def shown(value: object) -> str:
    """Formats a value for an error message, as one short line."""
    if isinstance(value, str):
        # Valid strings are formatted too, for example every metadata key of a registration. They stay out of the `try`
        # below, which would also catch a ValueError from the program's signal handler, and so hide it from the program.
        line = repr(value)
    else:
        try:
            line = repr(value)
        except ValueError:
            # Python does not convert integers with thousands of digits to text.
            line = f"a very large {type(value).__name__}"
    return line if len(line) <= 80 else f"{line[:77]}..."


def advice(value: object, wanted: type) -> str:
    """Returns the end of an error message, which says how to make the `wanted` type from a value; it may be empty."""
    if isinstance(value, Coroutine):
        return ": await it first"
    if wanted is str:
        return ": convert it with str()" if isinstance(value, Number | os.PathLike) else ""
    if wanted is float and isinstance(value, timedelta):
        return ": pass its total_seconds()"
    return f": convert it with {wanted.__name__}()" if isinstance(value, str) else ""


def to_bytes(value: str | bytes, name: str) -> bytes:
    """Returns a key or value as bytes; text becomes UTF-8."""
    if type(value) is bytes:
        return value
    if isinstance(value, str):
        try:
            return value.encode()
        except UnicodeEncodeError as error:
            raise InvalidArgument(
                f"{name} has a character that UTF-8 can't express, at {error.start}; "
                "give bytes instead"
            ) from None
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value)
    step = advice(value, str)
    if name in ("value", "message") and isinstance(value, dict | list | tuple):
        step = ": encode it, for example with json.dumps()"
    raise InvalidArgument(f"{name} must be str or bytes, not {type(value).__name__}{step}")


def text(value: str, name: str) -> str:
    """Checks that a value is a string that can be encoded as UTF-8, and returns it."""
    if not isinstance(value, str):
        raise InvalidArgument(f"{name} is {shown(value)}, not text{advice(value, str)}")
    to_bytes(value, name)
    return value


def _finite(number: str) -> float:
    found = float(number)
    if math.isinf(found):
        raise ValueError(f"{number} is too large")
    return found


def _refuse(constant: str) -> NoReturn:
    raise ValueError(f"{constant} is no value in JSON")


_decode = json.JSONDecoder(parse_float=_finite, parse_constant=_refuse).decode


def json_object(value: bytes) -> dict[str, Any] | None:
    """Parses `value` as a JSON object. Returns None if it is anything else.

    A byte order mark is ignored. A lone surrogate, which JavaScript writes when it cuts an emoji in half, becomes
    U+FFFD. NaN and numbers beyond the range of floats are invalid, as they are in the server.
    """
    try:
        text = value.decode("utf-8-sig")
        if "\\ud" in text or "\\uD" in text:
            text = json.dumps(_decode(text), ensure_ascii=False)
            text = text.encode("utf-16", "surrogatepass").decode("utf-16", "replace")
        parsed = _decode(text)
    except ValueError, RecursionError:
        return None
    return parsed if isinstance(parsed, dict) else None


def name(value: str, kind: str) -> str:
    """Validates and returns a name that will be used inside a key, such as the name of a lock.

    `kind` is the word for the named object in the error message, such as `lock`.
    """
    if not isinstance(value, str) or not NAME_PATTERN.fullmatch(value):
        raise InvalidArgument(
            f"{kind} name {shown(value)} is not 1 to 128 letters, digits, '.', '_', ':' and '-', "
            "the first a letter, a digit or '_'"
        )
    return value


def texts(values: Iterable[str], name: str) -> tuple[str, ...]:
    """Checks a sequence of strings, and returns it as a tuple. A single string is refused, not split up."""
    if isinstance(values, str | bytes) or not isinstance(values, Iterable):
        step = f": write [{shown(values)}]" if isinstance(values, str) else ""
        raise InvalidArgument(f"{name} is {shown(values)}, not a sequence of texts{step}")
    return tuple(text(value, name) for value in values)


def pairs(values: Mapping[str, str] | None, name: str) -> dict[str, str]:
    """Checks a mapping of strings to strings, and returns it as a dict. None becomes an empty dict."""
    if values is None:
        return {}
    if not isinstance(values, Mapping):
        raise InvalidArgument(f"{name} is {shown(values)}, not a mapping of text to text")
    return {text(key, name): text(value, f"{name}[{shown(key)}]") for key, value in values.items()}


def whole(value: int, name: str, at_least: int = 0, at_most: int = INT64_MAX) -> int:
    """Checks that a value is an integer between `at_least` and `at_most`, and returns it."""
    if type(value) is not int and (isinstance(value, bool) or not isinstance(value, int)):
        raise InvalidArgument(f"{name} is {shown(value)}, not a whole number{advice(value, int)}")
    if not at_least <= value <= at_most:
        most = "2**63 - 1" if at_most == INT64_MAX else at_most
        raise InvalidArgument(f"{name} is {shown(value)}, not between {at_least} and {most}")
    return value


def port(value: int | str, name: str) -> int:
    """Returns the number of a port, which may also be given as text, as in environment variables.

    The caller must check whether the number is in the range of ports.
    """
    if not isinstance(value, str):
        return whole(value, name)
    digits = value.strip()
    if not (digits.isascii() and digits.isdigit() and len(digits) <= 19):
        raise InvalidArgument(f"{name} is {shown(value)}, not a number")
    return int(digits)


def callbacks(**named: object) -> None:
    """Raises InvalidArgument if one of these arguments is neither a function nor None."""
    for name, value in named.items():
        if value is not None and not callable(value):
            raise InvalidArgument(f"{name} is {shown(value)}, not a function")


def no_coroutine(result: Any, name: str) -> Any:
    """Returns the result of one of the program's callbacks. Raises InvalidArgument if the result is a coroutine."""
    if isinstance(result, Coroutine):
        result.close()
        raise InvalidArgument(f"{name} returned a coroutine, but must be a plain function here")
    return result


def flag(value: bool, name: str) -> bool:
    """Checks that a value is True, False, 1 or 0, and returns it as a boolean."""
    if value is False or value is True:
        return value
    if not isinstance(value, int) or value not in (0, 1):
        raise InvalidArgument(f"{name} is {shown(value)}, not True or False")
    return bool(value)


def timeout(value: float, name: str = "timeout_s") -> float:
    """Checks that a timeout is a number of seconds above 0 and at most `TIMEOUT_S_MAX`, and returns it."""
    if not wait(value, name) > 0:
        raise InvalidArgument(
            f"{name} is {shown(value)}, not more than 0 seconds", details={"field": name}
        )
    return value


def wait(value: float, name: str = "timeout_s") -> float:
    """Like `timeout`, but also accepts 0, which means checking once without waiting."""
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise InvalidArgument(
            f"{name} is {shown(value)}, not a number of seconds{advice(value, float)}",
            details={"field": name},
        )
    if not 0 <= value <= TIMEOUT_S_MAX:
        raise InvalidArgument(
            f"{name} is {shown(value)}, not between 0 and {TIMEOUT_S_MAX:.0f} seconds",
            details={"field": name},
        )
    return value
