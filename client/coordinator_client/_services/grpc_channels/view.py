"""The interface through which gRPC channels and HTTP transports read a view: a local copy of a service's instances."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Protocol

from coordinator_client._services.instances import Instance

__all__ = ["View"]


class View(Protocol):
    """A blocking or asyncio ServiceView, or an object with the same methods."""

    @property
    def service(self) -> str:
        """The name of the service."""
        ...

    def instances(self) -> Sequence[Instance]:
        """Returns the service's instances. The result is the same object as long as nothing changes."""
        ...

    def changes(self) -> Any:
        """Returns an iterator that yields whenever an instance changes, until the iterator is closed."""
        ...
