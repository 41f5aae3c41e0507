"""The gRPC service `coordinator.v1.Quotas`: shows and sets quotas, and reports usage."""

from coordinator.access.user_node import UserNode
from coordinator.api import render
from coordinator.net.rpc import Call, Service, Unary, deadline_of
from coordinator_client.pb import quota_pb2 as pb


class QuotaService:
    """The methods for quotas and usage."""

    def __init__(self, node: UserNode) -> None:
        self._node = node

    def service(self) -> Service:
        """Returns the service for a gRPC server."""
        return Service(
            "coordinator.v1.Quotas",
            (
                Unary("SetQuota", pb.SetQuotaRequest, pb.SetQuotaResponse, self.set_quota),
                Unary(
                    "DeleteQuota", pb.DeleteQuotaRequest, pb.DeleteQuotaResponse, self.delete_quota
                ),
                Unary("ListQuotas", pb.ListQuotasRequest, pb.ListQuotasResponse, self.list_quotas),
                Unary("Usage", pb.UsageRequest, pb.UsageResponse, self.usage),
            ),
        )

    def _deadline(self, call: Call) -> float:
        return deadline_of(call, self._node.timing)

    async def set_quota(self, call: Call, request: pb.SetQuotaRequest) -> pb.SetQuotaResponse:
        """Sets a quota."""
        revision = await self._node.quotas.put(
            request.prefix, request.user, dict(request.limits), self._deadline(call)
        )
        return pb.SetQuotaResponse(header=render.header(self._node, revision))

    async def delete_quota(
        self, call: Call, request: pb.DeleteQuotaRequest
    ) -> pb.DeleteQuotaResponse:
        """Deletes a quota."""
        revision = await self._node.quotas.delete(
            request.prefix, request.user, self._deadline(call)
        )
        return pb.DeleteQuotaResponse(header=render.header(self._node, revision))

    async def list_quotas(self, call: Call, request: pb.ListQuotasRequest) -> pb.ListQuotasResponse:
        """Returns the quotas that the user may see."""
        self._node.require_user()
        await self._node.read(local=False, min_revision=0, deadline=self._deadline(call))
        found = [pb.Quota(**each._asdict()) for each in self._node.quotas.visible()]
        return pb.ListQuotasResponse(header=render.header(self._node), quotas=found)

    async def usage(self, call: Call, request: pb.UsageRequest) -> pb.UsageResponse:
        """Returns the resource usage of each user whom the caller may see."""
        found = [pb.UserUsage(**each._asdict()) async for each in self._node.quotas.usage()]
        return pb.UsageResponse(header=render.header(self._node, local=True), users=found)
