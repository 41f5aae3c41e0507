"""Adds hints to Python's own errors for an unknown attribute and for arguments that don't fit a function.

The errors keep their class and the beginning of their message. The hints come from `guesses`, which is only loaded when
such an error occurs. If that module can't be loaded, for example at exit, the error stays as Python made it.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, cast

from coordinator_common import lazy

if TYPE_CHECKING:
    from coordinator_client._model import guesses
else:
    guesses = lazy.Module("._model.guesses")


class ForAttributes:
    """A base class whose objects say what to use instead of an attribute that they don't have.

    In Python 3.11, `__getattr__` slows down every read of an attribute. So only the classes whose names users often
    guess have this base.
    """

    __slots__ = ()

    if not TYPE_CHECKING:  # Type checkers would accept every name.

        def __getattr__(self, name):
            if following := getattr(super(), "__getattr__", None):
                return following(name)  # A subclass of the program has another base class.
            try:
                # Python has dropped its error, which may have come from a property. This raises it again.
                return object.__getattribute__(self, name)
            except AttributeError as error:
                if not name.startswith("_"):
                    with contextlib.suppress(Exception):
                        guesses.explain_attribute(error, self, name)
                raise


def add(
    error: TypeError,
    function: Callable[..., Any],
    arguments: tuple[Any, ...],
    named: dict[str, Any],
) -> None:
    """Adds the function's parameters to the error of a call, if the call's arguments don't fit them."""
    with contextlib.suppress(Exception):
        guesses.explain_call(error, function, arguments, named)


def for_calls[Function: Callable[..., Any]](function: Function) -> Function:
    """Decorates a function so that its errors pass through `add`, as those of the methods of `LoopBound` do."""

    @functools.wraps(function)
    def call(*arguments: Any, **named: Any) -> Any:
        try:
            return function(*arguments, **named)
        except TypeError as error:
            add(error, function, arguments, named)
            raise

    return cast(Function, call)
