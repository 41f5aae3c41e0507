"""The HTTP endpoints that show the subscribers of a service, and the dependency graph of all services."""

from __future__ import annotations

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
from coordinator.http_framework.catalog_reads import DisplayNames, display_names
from coordinator.http_framework.endpoints import Endpoint


def using(call: HttpCall, service: str | None) -> AbstractContextManager[None]:
    """Returns a context in which the caller is a subscriber of a service, unless it is the dashboard."""
    if service is None or PAGE_TOKEN in call.request.headers:
        return nullcontext()
    return call.caller.catalog.using(service, call.peer, "http")


class SubscribersQuery(Struct, kw_only=True):
    """Parameters for listing subscribers."""

    service: str
    limit: Annotated[int, Meta(ge=1, le=ITEMS_MAX, description="Return at most this many.")] = 1000


class SubscriberList(ServiceSubscribers, kw_only=True):
    """Those who follow a service; first those who name it, by their own services."""

    display_names: DisplayNames | UnsetType = UNSET


class DependencyList(Dependencies, kw_only=True):
    """The edges of the graph of services, in ascending order."""

    display_names: DisplayNames | UnsetType = UNSET


async def list_subscribers(call: HttpCall, query: SubscribersQuery) -> SubscriberList:
    """Returns who uses a service, as all nodes see it.

    That is who has a watch or a blocking query open for its instances, or has recently looked them up over HTTP,
    Consul's or Eureka's API, or DNS. `coverage` names the nodes that are left out, and what no node sees: an empty list
    is no proof that nobody needs the service.

    It needs the rights to discover and to register the service. The names and addresses of other users need the role
    root.
    """
    found = await UserSubscribers(call.node, call.caller.catalog).of_service(
        query.service, query.limit, call.deadline_s()
    )
    names = (name for each in found.subscribers for name in each.services)
    return SubscriberList(**asdict(found), display_names=await display_names(call, names))


async def list_dependencies(call: HttpCall) -> DependencyList:
    """Returns which services follow which others: the subscribers of all services, grouped by their own service.

    It needs the right to write some keys of services. Without the role root, it has the subscribers of the services
    that the user may discover and register, and the user's own programs.
    """
    found = await UserSubscribers(call.node, call.caller.catalog).dependencies(call.deadline_s())
    names = (name for each in found.dependencies for name in (each.caller, each.service))
    return DependencyList(**asdict(found), display_names=await display_names(call, names))


ENDPOINTS = (
    Endpoint("GET", "/subscribers/{service}", list_subscribers),
    Endpoint("GET", "/dependencies", list_dependencies),
)
