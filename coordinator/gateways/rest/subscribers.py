"""The HTTP endpoints that show the subscribers of a service, and the dependency graph of all services."""

from contextlib import AbstractContextManager, nullcontext
from typing import Annotated

from msgspec import UNSET, Meta, Struct, UnsetType
from msgspec.structs import asdict

from coordinator.access.browsers import PAGE_TOKEN
from coordinator.access.user_subscribers import (
    ITEMS_MAX,
    Dependencies,
    ServiceSubscribers,
    UserSubscribers,
)
from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.catalog_reads import DisplayNames, ServiceName, display_names
from coordinator.http_framework.endpoints import Endpoint


def using(call: HttpCall, service: str | None) -> AbstractContextManager[None]:
    """Returns a context that records the caller as a subscriber of a service. The dashboard is not recorded."""
    if service is None or PAGE_TOKEN in call.request.headers:
        return nullcontext()
    return call.caller.catalog.using(service, call.peer, "http")


class SubscribersQuery(Struct, kw_only=True):
    """Parameters for listing subscribers."""

    service: ServiceName
    limit: Annotated[
        int, Meta(ge=1, le=ITEMS_MAX, description="The maximum number of subscribers to return.")
    ] = 1000


class SubscriberList(ServiceSubscribers, kw_only=True):
    """The subscribers of a service.

    Clients that ask for this service by name are listed before clients that watch many or all services. Within each of
    these two groups, clients are sorted by the name of the service that they themselves provide.
    """

    display_names: DisplayNames | UnsetType = UNSET


class DependencyList(Dependencies, kw_only=True):
    """The edges of the dependency graph of services, in ascending order."""

    display_names: DisplayNames | UnsetType = UNSET


async def list_subscribers(call: HttpCall, query: SubscribersQuery) -> SubscriberList:
    """Lists the subscribers of a service, collected from all nodes.

    A subscriber is a client that has a watch or a blocking query open for the service's instances. A client is also
    listed for a while after it has looked up the instances through this HTTP API, Consul's API, Eureka's API or DNS.
    The field `coverage` describes the gaps in the result: the nodes whose subscribers are missing, and the kinds of
    clients that nodes can't detect. An empty list does not prove that nobody needs the service.

    The caller needs the rights to discover and to register the service. Only the role root sees the names and addresses
    of other users.
    """
    found = await UserSubscribers(call.node, call.caller.catalog).of_service(
        query.service, query.limit, call.deadline_s()
    )
    names = (name for each in found.subscribers for name in each.services)
    return SubscriberList(**asdict(found), display_names=await display_names(call, names))


async def list_dependencies(call: HttpCall) -> DependencyList:
    """Returns the dependency graph of services. A service depends on each service that its instances subscribe to.

    The caller needs write access to at least one key below `/services/`, where instances are registered. Only the role
    root sees the whole graph. Any other user sees the dependencies of the programs that are logged in as that user.
    Such a user also sees what depends on a service, if the user has the rights to discover and to register that
    service.
    """
    found = await UserSubscribers(call.node, call.caller.catalog).dependencies(call.deadline_s())
    names = (name for each in found.dependencies for name in (each.caller, each.service))
    return DependencyList(**asdict(found), display_names=await display_names(call, names))


ENDPOINTS = (
    Endpoint("GET", "/subscribers/{service}", list_subscribers),
    Endpoint("GET", "/dependencies", list_dependencies),
)
