"""Finds the packages httpx and httpx2, which have the same interface but share no class.

A client accepts only the responses of its own package, and its program catches only that package's errors. So a
balanced transport takes all classes from the package of the request that it is sending.
"""

import contextlib
import importlib
import sys
from typing import Any

from coordinator_common import lazy

NAMES = ("httpx", "httpx2")


def package_of(value: object) -> Any:
    """Returns the package that a request or an error belongs to."""
    for kind in type(value).__mro__:
        if (name := kind.__module__.partition(".")[0]) in NAMES:
            return sys.modules[name]
    raise TypeError(f"a {type(value).__name__} belongs neither to httpx nor to httpx2")


def packages_in_use() -> tuple[Any, ...]:
    """Returns the packages that the program has imported, or else the first one that is installed, if any."""
    found: list[Any] = []
    for name in sorted(NAMES, key=lambda name: name not in sys.modules):
        if name in sys.modules or not found:
            with lazy.importing(), contextlib.suppress(ModuleNotFoundError):
                package = importlib.import_module(name)
                # httpx 1.0 has no such transports. After `httpx2.alias_httpx`, both names mean the same package.
                if hasattr(package, "BaseTransport") and package not in found:
                    found.append(package)
    return tuple(found)
