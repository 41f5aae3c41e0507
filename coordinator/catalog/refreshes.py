"""Tells which instances are reloading their configuration because the leader has asked them to (a refresh).

During a refresh, Spring's Eureka client cancels its registration and reports DOWN, although the program keeps serving.
The leader therefore records such a refresh before it sends the request, so that every node knows of it.
"""

from typing import Self

import msgspec

from coordinator.catalog.instances import Instance
from coordinator.catalog.interface import Services
from coordinator.node.interface import Node
from coordinator.state.commands import UNREADABLE
from coordinator.state.model import KeyValue

RECORDS = b"/system/config/refreshes/"
"""The prefix of the records' keys. It is followed by `SERVICE/INSTANCE`."""
RECORD_BYTES_MAX = 64 * 1024
PATH = "refresh"
"""The entry in an instance's metadata that has the path for refresh requests."""
LATE_MS = 5000
"""How long after its answer to a refresh a Eureka client may still report the DOWN that the refresh has caused."""


class Attempt(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """The state of the latest refresh request to an instance."""

    error: str = ""
    until_ms: int = 0
    """When the request in progress to a Eureka client times out, by the cluster's time. 0 if there is none."""
    accepted_ms: int = 0
    """When a Eureka client last accepted a request."""

    def goes_on(self, now_ms: int, *, late: bool = True) -> bool:
        """Returns whether the request is in progress or, with `late`, was accepted within `LATE_MS`."""
        return now_ms < self.until_ms or (late and now_ms < self.accepted_ms + LATE_MS)

    @classmethod
    def read(cls, kv: KeyValue | None) -> Self:
        """Decodes the value of `kv`. Returns an empty record if `kv` is None or its value is invalid."""
        try:
            return msgspec.json.decode(kv.value[:RECORD_BYTES_MAX], type=cls) if kv else cls()
        except UNREADABLE:
            return cls()


def record_key(service: str, id: str) -> bytes:
    """Returns the key that stores the record of an instance's last refresh."""
    return RECORDS + f"{service}/{id}".encode()


def must_stay(node: Node, services: Services, instance: Instance, *, late: bool) -> bool:
    """Returns whether an instance is being refreshed, while no other instance is sure to serve in its place."""

    def attempt_of(each: Instance) -> Attempt:
        return Attempt.read(node.state.get(record_key(each.service, each.id)))

    now_ms = node.clock.now_ms()
    if not instance.healthy or not attempt_of(instance).goes_on(now_ms, late=late):
        return False
    healthy = (each for each in services.service(instance.service) if each.healthy)
    return all(each.error or each.goes_on(now_ms) for each in map(attempt_of, healthy))
