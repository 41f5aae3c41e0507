"""If an endpoint is not a Coordinator node, the client's error reports what it observed and guesses no cause."""

import contextlib
import re
import socketserver
import threading

import grpc
import pytest

from coordinator_client import CoordinatorError, aio

pytestmark = pytest.mark.ci

GUESSES = re.compile(r"upgrade|older|probably|requires|Failed parsing|\?")


async def check(port: int, observed: str) -> None:
    async with aio.connect(f"127.0.0.1:{port}", timeout_s=1) as client:
        with pytest.raises(CoordinatorError) as raised:
            await client.get("/a")
    said = str(raised.value)
    assert observed in said and "Coordinator node" in said and not GUESSES.search(said), said


@pytest.mark.parametrize(
    ("answer", "observed"),
    [
        pytest.param(b"HTTP/1.1 400 Bad Request\r\n\r\n", "not HTTP/2", id="Consul"),
        pytest.param(b"-ERR unknown command 'PRI'\r\n", "not HTTP/2", id="Redis"),
        pytest.param(b"", "closed the connection at once", id="ZooKeeper"),
    ],
)
async def test_servers_of_other_protocols(answer: bytes, observed: str) -> None:
    class Answering(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with contextlib.suppress(ConnectionError):
                while self.request.recv(4096) and answer:
                    self.request.sendall(answer)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Answering) as server:
        serving = threading.Thread(target=server.serve_forever, args=(0.05,))
        serving.start()
        try:
            await check(server.server_address[1], observed)
        finally:
            server.shutdown()
            serving.join()


@pytest.mark.parametrize(
    ("answer", "observed"),
    [
        pytest.param("unknown service coordinator.v1.KV", "the server is not a", id="etcd"),
        pytest.param("Method not found!", "does not know this call", id="grpcio"),
    ],
)
async def test_other_grpc_servers(answer: str, observed: str) -> None:
    async def refuse(requests, context):
        await context.abort(grpc.StatusCode.UNIMPLEMENTED, answer)

    class Refusing(grpc.GenericRpcHandler):
        def service(self, details):
            return grpc.stream_stream_rpc_method_handler(refuse)

    server = grpc.aio.server(handlers=[Refusing()])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        await check(port, observed)
    finally:
        await server.stop(None)
