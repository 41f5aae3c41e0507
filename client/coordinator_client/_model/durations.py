"""Lets a duration argument be passed under two names: `ttl_s`, and the former name without the unit, `ttl`."""

import functools
import operator
from collections.abc import Callable, Mapping
from typing import Any, cast

from coordinator_client.errors import InvalidArgument
from coordinator_common import validation


class _Former:
    def __repr__(self) -> str:
        return "<alias of the argument with _s>"


FORMER: Any = _Former()
"""The default value for a parameter that has the former name of a duration, such as `ttl`.

Such a parameter is only in the signature so that type checkers accept the former name.
"""


def with_former_names[Function: Callable[..., Any]](function: Function) -> Function:
    """Decorates a function that has pairs of parameters such as `ttl` and `ttl_s`.

    Whichever of the two names the caller uses, the function receives the value as `ttl_s`.
    """
    code = function.__code__
    names = code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]
    return _renaming(function, {name: f"{name}_s" for name in names if f"{name}_s" in names})


def with_unit_names[Class: type[Any]](cls: Class) -> Class:
    """Decorates a dataclass, so that each field named in its `DURATIONS` can also be passed and read with `_s` added.

    The fields keep their names without the unit, because programs use those names with `dataclasses.replace` and
    `dataclasses.asdict`. If both names are passed, the one with the unit takes precedence: `dataclasses.replace` passes
    the old value of every field along with the program's arguments.
    """
    for name in cls.DURATIONS:
        setattr(cls, f"{name}_s", property(operator.attrgetter(name), doc=f"`{name}` in seconds."))
    cls.__init__ = _renaming(
        cls.__init__, {f"{name}_s": name for name in cls.DURATIONS}, allow_both=True
    )
    return cls


def _renaming[Function: Callable[..., Any]](
    function: Function, renamed: Mapping[str, str], *, allow_both: bool = False
) -> Function:
    """Wraps `function` so that arguments are renamed as in `renamed`.

    Passing both names raises InvalidArgument. With `allow_both`, the renamed argument replaces the other instead,
    unless the other is positional.
    """
    positional = function.__code__.co_varnames[: function.__code__.co_argcount]

    @functools.wraps(function)
    def call(*arguments: Any, **named: Any) -> Any:
        given = dict(zip(positional, arguments, strict=False)) | named
        for alias in renamed.keys() & given.keys():
            name, value = renamed[alias], given[alias]
            if name in given and not (allow_both and name in named):
                raise InvalidArgument(f"{alias} and {name} are the same argument: give only one")
            named.pop(alias, None)
            # The value is validated here too, so that the error message has the name that the program wrote.
            named[name] = None if value is None else validation.wait(value, alias)
        try:
            return function(*arguments, **named)
        except InvalidArgument as error:
            # The function may have narrower limits, and its message begins with its own name of the argument.
            subject, _, rest = error.message.partition(" ")
            for alias in renamed.keys() & given.keys():
                if subject == renamed[alias]:
                    raise InvalidArgument(f"{alias} {rest}", error.reason, error.details) from None
            raise

    return cast(Function, call)
