"""A service for tests of gRPC servers: it echoes, waits, fails, and reports its metadata."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from coordinator.errors import RequestError, Status
from coordinator.net.protobuf import PartlyEncoded
from coordinator.net.rpc import (
    Bidi,
    Call,
    DrainingStream,
    LargeReply,
    Service,
    SplitMethod,
    Stream,
    Unary,
)
from coordinator.settings.core import Limits
from coordinator_client.pb import kv_pb2 as pb
from tests.support.hosts import SERVERS, GrpcServer

NAME = "test.Service"
SHARED = (
    pb.PutResponse(key=b"a" * 10_000).SerializeToString(),
    pb.PutResponse(key=b"b" * 10).SerializeToString(),
)
TalkStream = Stream[pb.PutRequest, pb.PutResponse]


class Echoing:
    """The service, with counters of its calls."""

    def __init__(self) -> None:
        self.begun = 0
        self.cancelled = 0
        self.ended = 0
        self.sent = 0
        self.made = 0
        self.go_on = asyncio.Event()

    def service(self) -> Service:
        request, response = pb.PutRequest, pb.PutResponse
        return Service(
            NAME,
            (
                Unary("Echo", request, response, self.echo),
                Unary("Slow", request, response, self.slow),
                Unary("Big", request, response, self.big),
                Unary("Large", request, response, SplitMethod(self.echo, self.enlarge)),
                Unary("Tell", request, response, self.tell),
                Unary("Odd", request, response, self.odd),
                Bidi("Talk", request, response, self.talk),
                Bidi("Collect", request, response, self.collect),
                Bidi("Linger", request, response, self.linger),
                Bidi("Feed", request, response, self.feed),
                Bidi("Share", request, response, self.share),
                Bidi("Drain", request, response, self.drain, drains=True),
            ),
        )

    async def echo(self, call: Call, request: pb.PutRequest) -> pb.PutResponse:
        """Echoes the request; refuses or fails if the request says so."""
        refuse_or_fail(request.key)
        return pb.PutResponse(key=request.key)

    async def _wait(self) -> None:
        self.begun += 1
        try:
            await self.go_on.wait()
        except asyncio.CancelledError:
            self.cancelled += 1
            raise
        finally:
            self.ended += 1

    async def slow(self, call: Call, request: pb.PutRequest) -> pb.PutResponse:
        """Echoes the request once the test sets `go_on`."""
        await self._wait()
        return pb.PutResponse(key=request.key)

    async def big(self, call: Call, request: pb.PutRequest) -> pb.PutResponse:
        """Returns as many bytes as requested."""
        return pb.PutResponse(key=b"x" * int(request.key))

    async def enlarge(self, echoed: pb.PutResponse) -> LargeReply:
        """Returns a reply of the requested size, which is built only when the server asks for it."""

        async def make() -> pb.PutResponse:
            self.made += 1
            await asyncio.sleep(0)
            return pb.PutResponse(key=b"x" * int(echoed.key))

        return LargeReply(make)

    async def tell(self, call: Call, request: pb.PutRequest) -> pb.PutResponse:
        """Returns the call's metadata and properties."""
        loop = asyncio.get_running_loop()
        left = None if call.deadline is None else round(call.deadline - loop.time())
        kept = {k: v for k, v in call.metadata.items() if k != "user-agent"}
        reported = (call.peer.split(":")[0], sorted(kept.items()), left, call.peer_certificate)
        return pb.PutResponse(key=repr(reported).encode())

    async def odd(self, call: Call, request: pb.PutRequest) -> Any:
        """Cancels itself, or returns something that is not a message."""
        if request.key == b"cancel":
            raise asyncio.CancelledError
        return None

    async def talk(self, stream: TalkStream) -> None:
        """Echoes each message."""
        while (request := await stream.receive()) is not None:
            refuse_or_fail(request.key)
            await stream.send(pb.PutResponse(key=request.key))

    async def collect(self, stream: TalkStream) -> None:
        """Returns the number and size of all messages at the end."""
        sizes = []
        while (request := await stream.receive()) is not None:
            sizes.append(len(request.key))
        await stream.send(pb.PutResponse(key=b"%d %d" % (len(sizes), sum(sizes))))

    async def linger(self, stream: TalkStream) -> None:
        """Sends one message, and waits until the test sets `go_on`."""
        await stream.send(pb.PutResponse(key=b"here"))
        await self._wait()

    async def feed(self, stream: TalkStream) -> None:
        """Sends messages whose number and size the first request sets."""
        request = await stream.receive()
        assert request is not None
        count, size = map(int, request.key.split())
        response = pb.PutResponse(key=b"x" * size)
        try:
            for _ in range(count):
                await stream.send(response)
                self.sent += 1
        finally:
            self.ended += 1

    async def share(self, stream: TalkStream) -> None:
        """Sends the same encoded parts on each stream when the test allows it."""
        await self._wait()
        await stream.send(PartlyEncoded(pb.PutResponse(), SHARED))  # type: ignore[arg-type]  # bytes of such a message

    async def drain(self, stream: DrainingStream[pb.PutRequest, pb.PutResponse]) -> None:
        """Sends a last message when the server stops."""
        await stream.send(pb.PutResponse(key=b"here"))
        await stream.stopping()
        await stream.send(pb.PutResponse(key=b"bye"))


def refuse_or_fail(key: bytes) -> None:
    if key == b"refuse":
        raise RequestError(Status.NOT_FOUND, "NO_SUCH", "there is none: 100 % ä\n", {"a": "b"})
    if key == b"fail":
        raise ZeroDivisionError("a bug")


def put(key: bytes) -> bytes:
    """Returns a serialized request."""
    return pb.PutRequest(key=key).SerializeToString()


@asynccontextmanager
async def serving(
    host: str = "front", limits: Limits | None = None, **options: Any
) -> AsyncIterator[tuple[GrpcServer, Echoing, int]]:
    """Yields a server, its service and its port."""
    echoing = Echoing()
    make: Any = SERVERS[host]
    server = make([echoing.service()], limits or Limits(), **options)
    port = server.bind("127.0.0.1:0")
    await server.start()
    await server.set_serving(True)
    try:
        yield server, echoing, port
    finally:
        await server.stop(0)
