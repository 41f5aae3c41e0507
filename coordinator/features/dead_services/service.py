"""The gRPC service `coordinator.v1.DeadServices`, which lists and dismisses dead services."""

from coordinator.api import render
from coordinator.catalog.reading import listing
from coordinator.features.dead_services.recorder import Recorder
from coordinator.net.rpc import Call, Service, Unary, deadline_of
from coordinator.plugins.interface import User
from coordinator_client.pb import dead_services_pb2 as pb


def service_for(user: User, recorder: Recorder) -> Service:
    """Returns the gRPC service, limited to the rights of one user."""
    node, catalog = user.node, user.catalog

    async def list_all(call: Call, _: pb.ListDeadServicesRequest) -> pb.ListDeadServicesResponse:
        node.require_user()
        await listing.catch_up(node, catalog, deadline_of(call, node.timing), local=False)
        reply = pb.ListDeadServicesResponse(
            header=render.header(node), down=catalog.down(), unavailable=catalog.unavailable()
        )
        for name, death in catalog.dead().items():
            reply.dead.add(name=name, time_ms=death.time_ms, cause=death.cause, failed=death.failed)
        return reply

    async def dismiss(call: Call, request: pb.DismissServiceRequest) -> pb.DismissServiceResponse:
        deadline = deadline_of(call, node.timing)
        done = await recorder.dismiss(user, call.peer, request.service, deadline)
        return pb.DismissServiceResponse(header=render.header(node), dismissed=done)

    return Service(
        "coordinator.v1.DeadServices",
        (
            Unary("List", pb.ListDeadServicesRequest, pb.ListDeadServicesResponse, list_all),
            Unary("Dismiss", pb.DismissServiceRequest, pb.DismissServiceResponse, dismiss),
        ),
    )
