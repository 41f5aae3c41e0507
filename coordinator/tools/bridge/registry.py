"""The interface that a bridge needs from a registry.

Both sides of a bridge speak the same protocol (Consul's or Eureka's), so one class serves for both sides.
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from coordinator.errors import CoordinatorError
from coordinator.tools.cluster_identity import Identity
from coordinator.tools.marks import BRIDGED

OURS = "coordinator"
"""The name of Coordinator's side of a bridge."""
CALLS_MAX = 8
"""The maximum number of concurrent calls in one `for_each`."""

MALFORMED = (KeyError, TypeError, AttributeError, ValueError)
"""The exceptions that parsing a malformed response can raise."""

Say = Callable[[str], None]


class Unavailable(CoordinatorError):
    """A registry does not answer, or hides some of its services from the bridge."""


class Hiding(Unavailable):
    """A registry reports that it has filtered a list, because the bridge lacks read permissions."""


class Mixed(CoordinatorError):
    """The addresses given for one registry belong to different clusters, or both registries are the same cluster."""


class Refused(CoordinatorError):
    """A registry refuses one request."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(f"status {status}: {text}")
        self.status = status


@dataclass(frozen=True)
class Instance:
    """A service instance in a registry: either an original, or a copy that a bridge has made."""

    service: str
    id: str
    status: str
    """The health status as the protocol spells it, such as `passing` or `UP`."""
    metadata: Mapping[str, str]
    fields: Mapping[str, Any]
    """All other copied fields, in the format of a registration request."""
    node: str = ""
    """The Consul node (machine) within which `id` is unique. Empty if the id is unique within the service."""

    @property
    def via(self) -> list[str]:
        """The names of the registries through which this instance was copied. Empty for an original."""
        return str(self.metadata[BRIDGED]).split(",") if self.metadata.get(BRIDGED) else []

    def is_copy_from(self, name: str) -> bool:
        """Returns whether a bridge has copied this instance directly from the registry `name`."""
        return self.via[-1:] == [name]

    def __str__(self) -> str:
        return f"{self.service}/{self.id}" + (f"@{self.node}" if self.node else "")


class Registry(ABC):
    """One side of a bridge. Methods may raise Unavailable; methods that act on one copy may also raise Refused."""

    name: str
    forgets = False
    """Whether the registry is empty after a restart, until its instances have registered again."""
    unreadable: Mapping[str, str] = frozendict()
    """The services or instances that the last read skipped, as a map from name to reason."""
    say: Say = staticmethod(lambda text: None)
    """Prints a message for the user, such as when this object removes or skips an instance."""

    async def identify(self) -> Identity:
        """Returns the cluster identity that the reachable servers report. Raises Mixed."""
        return Identity()

    @abstractmethod
    async def read(self) -> list[Instance]:
        """Returns all instances, including copies."""

    @abstractmethod
    async def write(self, copy: Instance) -> None:
        """Adds or replaces a copy, which stops being healthy unless it is renewed within the TTL."""

    @abstractmethod
    async def renew(self, copy: Instance) -> None:
        """Restarts the TTL of a copy, even if it has expired. Raises Refused if the copy must be written again."""

    async def has_expired(self, copy: Instance) -> bool:
        """Returns whether a copy may have expired although the registry still lists it."""
        return False

    @abstractmethod
    async def remove(self, copy: Instance) -> None:
        """Removes a copy, if it exists."""

    def accepted(self, metadata: Mapping[str, str]) -> Mapping[str, str]:
        """Returns the entries of `metadata` that this registry accepts.

        The bridge adds the entry `BRIDGED` afterwards, so the result must stay below any limit on the number of
        entries.
        """
        return metadata

    def accepted_fields(self, fields: Mapping[str, Any]) -> Mapping[str, Any]:
        """Returns the fields that this registry accepts in a copy."""
        return fields

    async def sweep(self, copies: Collection[Instance]) -> None:
        """Removes each given copy that no bridge renews. Does nothing if the registry expires copies reliably."""
        return


def why_unreadable(error: Exception) -> str:
    """Returns a message for a registry's error, or for an exception in `MALFORMED`."""
    return str(error) if isinstance(error, CoordinatorError) else f"it is malformed: {error!r}"


async def for_each[Item](items: Iterable[Item], call: Callable[[Item], Awaitable[None]]) -> None:
    """Makes a call for each item, several at a time. The first error cancels the other calls, and is raised."""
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
