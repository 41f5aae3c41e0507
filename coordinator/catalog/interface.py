"""The interface through which APIs and gateways read the catalog of services.

The object behind the interface is either the whole catalog, or a view of it that is filtered by a user's rights.
"""

from collections.abc import Iterable, Mapping
from contextlib import AbstractContextManager
from typing import Protocol

from coordinator.catalog.health import CheckResult
from coordinator.catalog.instances import Instance
from coordinator.catalog.reading.endpoints import EndpointFollower, Wanted
from coordinator.catalog.reading.groups import By, Group
from coordinator.catalog.reading.subscriptions import Subscription
from coordinator.catalog.service_settings import ServiceSettings
from coordinator_common.diagnosis.facts import FailedService, ForeignKeys

FILTERED = "X-Consul-Results-Filtered-By-ACLs"
"""Consul's response header that marks an answer from which the caller's rights hide something."""
PARTIAL_VIEW = "X-Coordinator-Partial-View"
"""The response header that marks a list as incomplete, in the APIs of Consul and Eureka.

Its value is `true` if the user may not see every service.
"""
CLUSTER_ID = "X-Coordinator-Cluster-Id"
"""The response header that carries the cluster's id, because the APIs of Consul and Eureka have no field for the id.

It is sent with Consul's `status/peers` and with Eureka's lists.
"""


class Services(Protocol):
    """Services and their instances. `Catalog` documents each method and property."""

    @property
    def ready(self) -> bool: ...

    @property
    def revision(self) -> int: ...

    @property
    def horizon(self) -> int: ...

    @property
    def seen(self) -> int: ...

    async def reach(self, revision: int, deadline: float) -> None: ...

    def shows(self, service: str) -> bool: ...

    def shows_any(self) -> bool: ...

    def require(self, service: str) -> None: ...

    def services(self) -> tuple[str, ...]: ...

    def gone(self) -> list[str]: ...

    def failed(self) -> tuple[FailedService, ...]: ...

    async def foreign_keys(self) -> tuple[ForeignKeys, ...]: ...

    def display_name(self, name: str) -> str: ...

    def service(self, name: str) -> Group: ...

    def grouped(self, by: By) -> Mapping[str, Group]: ...

    def instance(self, name: str, id: str) -> Instance | None: ...

    def endpoints(self, name: str) -> tuple[Instance, ...]: ...

    def settings(self, name: str) -> ServiceSettings: ...

    def revision_of(self, name: str) -> int: ...

    def at(self, packed: bytes) -> tuple[Instance, ...]: ...

    def subscribe(self, service: str) -> Subscription: ...

    def unsubscribe(self, subscription: Subscription) -> None: ...

    def follow(
        self, wanted: Wanted, interface: str, peer: str
    ) -> AbstractContextManager[EndpointFollower]: ...


class CheckedServices(Services, Protocol):
    """`Services`, extended by the methods that are needed to read the health checks of instances and machines."""

    def result(self, name: str, id: str, check: str) -> CheckResult | None: ...

    def on_node(self, node: str) -> tuple[Instance, ...]: ...

    def record(self, node: str, services: Iterable[str]) -> Instance | None: ...

    def changed_at(self, name: str) -> int: ...

    @property
    def defined_at(self) -> int: ...

    def checked(self) -> list[tuple[str, str]]: ...
