"""The service `grpc.health.v1.Health`; see https://github.com/grpc/grpc/blob/master/doc/health-checking.md."""

import asyncio
from typing import Any

from grpc_health.v1 import health_pb2 as pb

from coordinator.errors import RequestError, Status
from coordinator.net.rpc import Bidi, Call, DrainingStream, Service, Unary

NAME = "grpc.health.v1.Health"
WHOLE = ""
"""The service name with which clients ask for the health of the whole server."""


class Health:
    """Keeps the health status of each gRPC service, and reports it to clients."""

    def __init__(self) -> None:
        self._states: dict[str, int] = {WHOLE: pb.HealthCheckResponse.SERVING}
        self._changed = asyncio.Event()
        """Set and replaced whenever a state changes."""
        self._shut = False

    def service(self) -> Service:
        """Returns the definition of the health service, to be registered with a gRPC server."""
        return Service(
            NAME,
            (
                Unary("Check", pb.HealthCheckRequest, pb.HealthCheckResponse, self.check),
                Bidi(
                    "Watch", pb.HealthCheckRequest, pb.HealthCheckResponse, self.watch, drains=True
                ),
            ),
        )

    def set(self, name: str, state: int) -> None:
        """Sets the state of a service; has no effect after `shut`."""
        if not self._shut and self._states.get(name) != state:
            self._states[name] = state
            self._notify()

    def shut(self) -> None:
        """Sets all services to NOT_SERVING, for good."""
        self._shut = True
        self._states = dict.fromkeys(self._states, pb.HealthCheckResponse.NOT_SERVING)
        self._notify()

    def _notify(self) -> None:
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()

    async def check(self, call: Call, request: Any) -> Any:
        """Returns the state of one service."""
        state = self._states.get(request.service)
        if state is None:
            raise RequestError(Status.NOT_FOUND, "", "")
        return pb.HealthCheckResponse(status=state)

    async def watch(self, stream: DrainingStream[Any, Any]) -> None:
        """Sends the state of one service, now and whenever it changes."""
        request = await stream.receive()
        if request is None:
            raise RequestError(Status.UNIMPLEMENTED, "", "a call of this method has one message")
        stops = asyncio.ensure_future(stream.stopping())
        try:
            sent = None
            while not stops.done():
                changed = self._changed
                state = self._states.get(
                    request.service, int(pb.HealthCheckResponse.SERVICE_UNKNOWN)
                )
                if state != sent:
                    sent = state
                    await stream.send(pb.HealthCheckResponse(status=state))
                await self._next(changed, stops)
        finally:
            stops.cancel()
        raise stops.result()

    async def _next(self, changed: asyncio.Event, stops: asyncio.Future[RequestError]) -> None:
        """Waits for a change, or until the server stops."""
        change = asyncio.ensure_future(changed.wait())
        try:
            await asyncio.wait((change, stops), return_when=asyncio.FIRST_COMPLETED)
        finally:
            change.cancel()
