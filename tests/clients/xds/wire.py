"""A raw xDS stream, and functions that decode the resources that it receives."""

from typing import Any, NamedTuple

import grpc
from google.protobuf.empty_pb2 import Empty
from google.protobuf.unknown_fields import UnknownFieldSet

from coordinator.gateways.xds.gateway import SERVICE
from coordinator.gateways.xds.pb.discovery_pb2 import DiscoveryRequest, DiscoveryResponse
from coordinator.gateways.xds.resources import ASSIGNMENT


def fields(message: bytes, *path: int) -> list[Any]:
    """Returns all values at a path of field numbers."""
    found = [message]
    for number in path:
        parsed = [Empty.FromString(each) for each in found]
        found = [f.data for m in parsed for f in UnknownFieldSet(m) if f.field_number == number]
    return found


class Locality(NamedTuple):
    priority: int
    weight: int
    ports: list[int]


def localities(assignment: bytes) -> list[Locality]:
    return [
        Locality(*fields(each, 5), *fields(each, 3, 1), fields(each, 2, 1, 1, 1, 3))
        for each in fields(assignment, 2)
    ]


class XdsStream:
    """A stream of the Aggregated Discovery Service."""

    def __init__(
        self,
        channel: grpc.aio.Channel,
        zone: str = "",
        agent: str = "gRPC test",
        method: str = "StreamAggregatedResources",
        id: str = "",
        **options: Any,
    ) -> None:
        codecs = DiscoveryRequest.SerializeToString, DiscoveryResponse.FromString
        self.call = channel.stream_stream(f"/{SERVICE}/{method}", *codecs)(**options)
        self._first = {"node": {"id": id, "locality": {"zone": zone}, "user_agent_name": agent}}
        self._nonces: dict[str, str] = {}

    async def ask(self, *names: str, type_url: str = ASSIGNMENT, **more: Any) -> None:
        """Requests the named resources. The request also acknowledges the last response."""
        more, self._first = more | self._first, {}
        nonce = self._nonces.get(type_url, "")
        await self.call.write(
            DiscoveryRequest(type_url=type_url, resource_names=names, response_nonce=nonce, **more)
        )

    async def read(self) -> DiscoveryResponse:
        response = await self.call.read()
        self._nonces[response.type_url] = response.nonce
        return response

    async def next(self, type_url: str = ASSIGNMENT) -> dict[str, bytes]:
        """Returns the resources of the next response, which must have this type, by name."""
        response = await self.read()
        assert {response.type_url, *(each.type_url for each in response.resources)} == {type_url}
        return {fields(each.value, 1)[0].decode(): each.value for each in response.resources}

    async def ports(self, name: str) -> list[int]:
        """Returns the ports in the next response, which must be the endpoint assignment of the target `name`."""
        return [port for each in localities((await self.next())[name]) for port in each.ports]
