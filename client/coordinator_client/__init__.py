"""Client for Coordinator: keys, watches, sessions, registration and discovery. This is the blocking client.

>>> import coordinator_client
>>> with coordinator_client.connect("127.0.0.1:2379,127.0.0.1:2389,127.0.0.1:2399") as client:
...     client.put("/greeting", "hello")
...     print(client.get("/greeting").text)

`coordinator_client.aio` offers the same names for asyncio. docs/guides/python.md is the guide.
"""

import importlib.util
import typing

from coordinator_client import _moved

if typing.TYPE_CHECKING:
    from coordinator_client._blocking import *  # noqa: F403  the same names, not a second list
    from coordinator_client._blocking import __all__ as __all__

_moved.install()


def __getattr__(name: str) -> object:
    """Loads the blocking client when one of its names is used, as some programs only need `pb` or `aio`."""
    if importlib.util.find_spec(f"{__name__}.{name}") is not None:
        return importlib.import_module(f"{__name__}.{name}")
    _load()
    try:
        return globals()[name]
    except KeyError:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}") from None


def __dir__() -> list[str]:
    _load()
    return sorted(globals())


def _load() -> None:
    blocking = importlib.import_module(f"{__name__}._blocking")
    globals().update({name: getattr(blocking, name) for name in ("__all__", *blocking.__all__)})
