"""The interface that a bridge needs from a registry.

Both sides of a bridge speak the same protocol (Consul's or Eureka's), so one class serves for both sides.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from types import MappingProxyType
from typing import Any, TypeVar

from coordinator.errors import CoordinatorError
from coordinator.tools.cluster_identity import Identity
from coordinator.tools.marks import BRIDGED

OURS = "coordinator"
"""The name of our side."""
CALLS_MAX = 8
"""Of one task at a time."""

MALFORMED = (KeyError, TypeError, AttributeError, ValueError)
"""What an answer causes that is not one of the protocol."""

Item = TypeVar("Item")
Say = Callable[[str], None]


class Unavailable(CoordinatorError):
    """A registry does not answer, or does not show all that it has."""


class Hiding(Unavailable):
    """A registry says that a list lacks what the bridge may not read."""


class Mixed(CoordinatorError):
    """The servers of one side belong to several registries, or both sides are the same one."""


class Refused(CoordinatorError):
    """A registry refuses one request."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(f"status {status}: {text}")
        self.status = status


@dataclass(frozen=True)
class Instance:
    """An original or a copy."""

    service: str
    id: str
    status: str
    """In the words of the protocol."""
    metadata: Mapping[str, str]
    fields: Mapping[str, Any]
    """All else that is copied, as a registration has it."""
    node: str = ""
    """Where its id is unique, if not in its service."""

    @property
    def via(self) -> list[str]:
        """The registries that it came through; none for an original."""
        return str(self.metadata[BRIDGED]).split(",") if self.metadata.get(BRIDGED) else []

    def is_copy_from(self, name: str) -> bool:
        """Returns whether a bridge has copied it straight from this registry."""
        return self.via[-1:] == [name]

    def __str__(self) -> str:
        return f"{self.service}/{self.id}" + (f"@{self.node}" if self.node else "")


class Registry(ABC):
    """One side of a bridge. Its methods raise Unavailable, and those for one copy also Refused."""

    name: str
    forgets = False
    """Whether it is empty after a restart, until its instances have registered again."""
    unreadable: Mapping[str, str] = MappingProxyType({})
    """Why the last read lacks a service or an instance, by its name."""
    say: Say = staticmethod(lambda text: None)
    """Tells the user what the registry removes or passes over by itself."""

    async def identify(self) -> Identity:
        """Returns what its servers show of their cluster, as far as they answer. Raises Mixed."""
        return Identity()

    @abstractmethod
    async def read(self) -> list[Instance]:
        """Returns all instances, including copies."""

    @abstractmethod
    async def write(self, copy: Instance) -> None:
        """Adds or replaces a copy, which stops being healthy unless it is renewed within the TTL."""

    @abstractmethod
    async def renew(self, copy: Instance) -> None:
        """Begins the TTL of a copy anew, even of one that has expired. Raises Refused if it has to be written again."""

    async def has_expired(self, copy: Instance) -> bool:
        """Returns whether a copy that is listed may have outlasted its TTL."""
        return False

    @abstractmethod
    async def remove(self, copy: Instance) -> None:
        """Removes a copy, if it exists."""

    def accepted(self, metadata: Mapping[str, str]) -> Mapping[str, str]:
        """Returns the pairs that a copy can have here, besides BRIDGED."""
        return metadata

    def accepted_fields(self, fields: Mapping[str, Any]) -> Mapping[str, Any]:
        """Returns the fields that a copy can have here."""
        return fields

    async def sweep(self, copies: Collection[Instance]) -> None:
        """Removes those of these copies that no bridge renews, unless they end by themselves here."""
        return


def why_unreadable(error: Exception) -> str:
    """Describes an error of a registry, or one of MALFORMED."""
    return str(error) if isinstance(error, CoordinatorError) else f"it is malformed: {error!r}"


async def for_each(items: Iterable[Item], call: Callable[[Item], Awaitable[None]]) -> None:
    """Makes a call for each item, several at a time. The first error ends all, and is raised."""
    left = iter(items)

    async def work() -> None:
        for item in left:
            await call(item)

    try:
        async with asyncio.TaskGroup() as group:
            for _ in range(CALLS_MAX):
                group.create_task(work())
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None
