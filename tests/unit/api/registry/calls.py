"""Short forms of the API's requests."""

from typing import Any

from coordinator_client.pb import registry_pb2 as pb
from tests.unit.api.conftest import Api


def instance(id: str = "p-1", service: str = "pay", **fields: Any) -> pb.Instance:
    fields.setdefault("address", "10.0.0.7")
    fields.setdefault("port", 8080)
    return pb.Instance(service=service, id=id, **fields)


async def register(
    api: Api, described: pb.Instance | None = None, **fields: Any
) -> pb.RegisterResponse:
    if "session" not in fields:
        fields.setdefault("ttl_ms", 10_000)
    request = pb.RegisterRequest(instance=described or instance(), **fields)
    response = await api.call("Registry/Register", request, pb.RegisterResponse)
    assert isinstance(response, pb.RegisterResponse)
    return response


async def deregister(api: Api, id: str = "p-1", **fields: Any) -> pb.DeregisterResponse:
    request = pb.DeregisterRequest(service="pay", id=id, **fields)
    response = await api.call("Registry/Deregister", request, pb.DeregisterResponse)
    assert isinstance(response, pb.DeregisterResponse)
    return response


async def set_state(
    api: Api, state: Any, note: str = "", id: str = "p-1", **fields: Any
) -> pb.SetStateResponse:
    request = pb.SetStateRequest(service="pay", id=id, state=state, note=note, **fields)
    response = await api.call("Registry/SetState", request, pb.SetStateResponse)
    assert isinstance(response, pb.SetStateResponse)
    return response
