"""The service `ServerReflection`, which describes all services and their messages.

See https://github.com/grpc/grpc/blob/master/doc/server-reflection.md. Both its versions have the same messages.
"""

from collections.abc import Iterable
from functools import cached_property
from typing import Any

from grpc_reflection.v1alpha import reflection_pb2 as pb

from coordinator.net.rpc import Bidi, Service, Stream

NAME = "grpc.reflection.v1alpha.ServerReflection"
NAME_V1 = "grpc.reflection.v1.ServerReflection"


class Reflection:
    """Offers the servicer of the package grpcio-reflection under both names of the service."""

    def __init__(self, names: Iterable[str]) -> None:
        """`names` are the services to list, besides the reflection service itself."""
        self._names = {*names, NAME}

    def services(self) -> tuple[Service, Service]:
        """Returns the reflection service for a gRPC server, in the versions v1alpha and v1."""
        method = Bidi(
            "ServerReflectionInfo",
            pb.ServerReflectionRequest,
            pb.ServerReflectionResponse,
            self.answer_all,
        )
        return Service(NAME, (method,)), Service(NAME_V1, (method,), described=False)

    async def answer_all(self, stream: Stream[Any, Any]) -> None:
        """Answers each request of a stream."""
        while (request := await stream.receive()) is not None:
            await stream.send(self.answer(request))

    def answer(self, request: Any) -> Any:
        """Returns the response to one request."""
        return next(self._servicer.ServerReflectionInfo([request], None))

    @cached_property
    def _servicer(self) -> Any:
        # The servicer imports grpcio, which costs 10 MiB of memory, and most nodes never get a request.
        from grpc_reflection.v1alpha.reflection import ReflectionServicer

        return ReflectionServicer(self._names)
