"""The gRPC service `coordinator.v1.Subscribers`: reports which programs subscribe to which services."""

from collections.abc import Callable, Iterable

from msgspec import Struct
from msgspec.structs import asdict

from coordinator.access.user_catalog import UserCatalog
from coordinator.access.user_node import UserNode
from coordinator.access.user_subscribers import ITEMS_MAX, UserSubscribers
from coordinator.api import render
from coordinator.net.rpc import Call, Service, Unary, deadline_of
from coordinator.work.steps import TimeSlicer
from coordinator_client.pb import subscribers_pb2 as pb


class SubscriberService:
    """Reports which programs use which services."""

    def __init__(self, node: UserNode, catalog: UserCatalog) -> None:
        self._node = node
        self._catalog = catalog

    def service(self) -> Service:
        """Returns the service for a gRPC server."""
        return Service(
            "coordinator.v1.Subscribers",
            (
                Unary("List", pb.ListSubscribersRequest, pb.ListSubscribersResponse, self.list),
                Unary("Dependencies", pb.DependenciesRequest, pb.DependenciesResponse, self.graph),
            ),
        )

    async def list(
        self, call: Call, request: pb.ListSubscribersRequest
    ) -> pb.ListSubscribersResponse:
        """Returns the programs that subscribe to changes of a service's instances."""
        node = self._node
        found = await UserSubscribers(node, self._catalog).of_service(
            request.service, ITEMS_MAX, deadline_of(call, node.timing)
        )
        response = pb.ListSubscribersResponse(
            header=render.header(node), total=found.total, coverage=asdict(found.coverage)
        )
        await self._fill(response.subscribers.add, found.subscribers)
        return response

    async def graph(self, call: Call, request: pb.DependenciesRequest) -> pb.DependenciesResponse:
        """Returns the dependency graph, in which a service depends on each service that it subscribes to."""
        node = self._node
        deadline = deadline_of(call, node.timing)
        found = await UserSubscribers(node, self._catalog).dependencies(deadline)
        response = pb.DependenciesResponse(
            header=render.header(node), total=found.total, coverage=asdict(found.coverage)
        )
        await self._fill(response.dependencies.add, found.dependencies)
        return response

    async def _fill(self, add: Callable[..., object], items: Iterable[Struct]) -> None:
        slicer = TimeSlicer(self._node.user)
        for item in items:
            add(**asdict(item))
            await slicer.step()
