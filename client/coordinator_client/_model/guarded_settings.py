"""Keeps a program without a settings type from reading a value that lacks an environment variable or a key.

Such a program gets all properties, also those that are meant for other programs. So it is only an error to read one.
"""

from collections.abc import Iterator
from typing import Any

from coordinator_client.errors import InvalidConfig
from coordinator_common.configuration.values import Unfilled

_get, _get_item = dict.get, dict.__getitem__


def guarded(settings: Any) -> Any:
    """Returns nested settings in which reading an `Unfilled` value raises InvalidConfig.

    Only the mappings that directly contain such a value become slower than a plain `dict`. A list counts as one value.
    """
    if isinstance(settings, dict):
        values = {name: guarded(each) for name, each in settings.items()}
        return GuardedSettings(values) if Unfilled in map(type, values.values()) else values
    if isinstance(settings, list):
        items = [guarded(each) for each in settings]
        return next((each for each in items if type(each) is Unfilled), items)
    return settings


def _checked(value: Any) -> Any:
    if type(value) is Unfilled:
        raise InvalidConfig(value.fault)
    return value


class GuardedSettings(dict[str, Any]):
    """A dictionary whose methods raise InvalidConfig instead of returning an `Unfilled` value.

    Its names can be listed, and it can be compared, printed and copied.
    """

    __slots__ = ()

    # The two usual ways to read don't call `_checked`, to save time.
    def __getitem__(self, name: str, /) -> Any:
        if type(value := _get_item(self, name)) is Unfilled:
            raise InvalidConfig(value.fault)
        return value

    def get(self, name: str, default: Any = None, /) -> Any:
        if type(value := _get(self, name, default)) is Unfilled:
            raise InvalidConfig(value.fault)
        return value

    def setdefault(self, name: str, default: Any = None, /) -> Any:
        return _checked(super().setdefault(name, default))

    def pop(self, name: str, /, *default: Any) -> Any:
        _checked(_get(self, name))
        return super().pop(name, *default)

    def popitem(self) -> tuple[str, Any]:
        _checked(next(reversed(super().values()), None))
        return super().popitem()

    def values(self) -> Any:
        for value in super().values():
            _checked(value)
        return super().values()

    def items(self) -> Any:
        self.values()
        return super().items()

    def __iter__(self) -> Iterator[str]:
        # Unless this method is overridden, `dict(…)`, `**` and `update` copy the values without `__getitem__`.
        return super().__iter__()

    def __repr__(self) -> str:
        # Unless this method is overridden, `pprint` calls `items`.
        return super().__repr__()

    def copy(self) -> GuardedSettings:
        return GuardedSettings(super().items())

    def __reduce__(self) -> tuple[Any, ...]:
        return GuardedSettings, (list(super().items()),)
