"""Recognises sealed values, which only programs with a private key can read. `sealing.py` has the cryptography."""

from collections.abc import Callable
from typing import NoReturn, TypeGuard

PREFIX = "{cipher}"
"""The start of a sealed value, as in Spring Cloud Config."""

type Opener = Callable[[str], str]
"""Returns the text in a sealed value. Raises CannotOpen."""


class CannotOpen(ValueError):
    """A sealed value can't be opened. The message says why, and has no part of the value."""


class InvalidKey(ValueError):
    """A file has no key that can be used."""


def is_sealed(value: object) -> TypeGuard[str]:
    """Returns whether the value of a property is sealed."""
    return isinstance(value, str) and value.startswith(PREFIX)


def without_key(value: str) -> NoReturn:
    """The `Opener` of a program that has no key."""
    raise CannotOpen("the value is sealed, and no private key was given")
