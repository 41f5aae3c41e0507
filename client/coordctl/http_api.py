"""Asks the nodes' HTTP API for what their gRPC API does not offer.

The requests use HTTP/2, as the client's calls do, so that they also pass a load balancer that is set up for gRPC.
"""

import contextlib
import json
import socket
import time
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any
from urllib.parse import urlencode

from coordctl.calls import ask
from coordctl.options import options
from coordinator_client import Client
from coordinator_client._model.calls import AUTH_STATUS
from coordinator_client._transport.failures import (
    RETRY_TIME_S_MIN,
    Backoff,
    CallFailed,
    Code,
    Decision,
    Failure,
    attempt_timeout_s,
    decide,
    error_of,
)
from coordinator_client._transport.grpc_connection import LIMITS
from coordinator_client.pb.auth_pb2 import AuthStatusRequest
from coordinator_common import dialing, http2, validation
from coordinator_common.addresses import host_and_port, host_in, name_for_tls
from coordinator_common.certificates.tls import Secured, secured

REPLY_SIZE_BYTES_MAX = 256 * 1024 * 1024
READ_SIZE_BYTES = 256 * 1024
NEEDS_HTTP = (
    'this command needs HTTP at the client port, which a node with grpc_host = "grpcio" does not serve, and which a '
    "proxy must pass on"
)


class HttpApi:
    """The HTTP API of a client's nodes, with the client's user and TLS settings. Methods raise CoordinatorError."""

    def __init__(self, client: Client, *, connected: bool = False, anonymous: bool = False) -> None:
        """`connected` says that the client has already tried to log in and to find a node."""
        self._connection = client._connection
        self._tls = None if (tls := options().tls) is None else secured(tls)
        if anonymous:
            self._connection.login.drop()
        if not connected:
            # This call logs in, finds a node that answers, and explains why none does.
            ask(client, AUTH_STATUS, AuthStatusRequest())

    def get(self, path: str, query: Mapping[str, object]) -> dict[str, Any]:
        """Returns the JSON object at a path below /api/v1. Tries other nodes until the timeout if one fails."""
        connection, target = self._connection, f"/api/v1{path}?{urlencode(query)}"
        ends_s = time.monotonic() + connection.timeout_s
        pauses = Backoff(len(connection.endpoints))
        while True:
            endpoint = connection.endpoint
            share_s = attempt_timeout_s(ends_s - time.monotonic(), connection.timeout_s, safe=True)
            try:
                return self._attempt(endpoint, target, share_s)
            except CallFailed as failed:
                failure = failed.failure
            pause_s = pauses.next_s()
            too_late = time.monotonic() + pause_s + RETRY_TIME_S_MIN >= ends_s
            if too_late or decide(failure, safe=True) is not Decision.RETRY:
                raise error_of(failure, safe=True)
            connection.leave(endpoint)
            time.sleep(pause_s)

    def get_once(self, endpoint: str, path: str, timeout_s: float) -> dict[str, Any]:
        """Returns the JSON object at a path below /api/v1. Asks only one node, and only once."""
        try:
            return self._attempt(endpoint, f"/api/v1{path}", timeout_s)
        except CallFailed as failed:
            raise error_of(failed.failure, safe=True) from None

    def post(self, path: str, document: object, extra_s: float) -> dict[str, Any]:
        """Sends a document, or nothing for None, to one node. After a failure, the next request goes to another node.

        The node may take `extra_s` longer than the timeout. The request must be one that does no harm if repeated.
        """
        endpoint, timeout_s = self._connection.endpoint, self._connection.timeout_s + extra_s
        content = b"" if document is None else json.dumps(document).encode()
        try:
            return self._attempt(endpoint, f"/api/v1{path}", timeout_s, content)
        except CallFailed as failed:
            self._connection.leave(endpoint)
            raise error_of(failed.failure, safe=True) from None

    def _attempt(
        self, endpoint: str, target: str, timeout_s: float, content: bytes | None = None
    ) -> dict[str, Any]:
        """Asks one node, with POST if there is `content`. Raises CallFailed."""
        tls, ends_s = self._tls, time.monotonic() + timeout_s
        fields = {
            ":method": "GET" if content is None else "POST",
            ":scheme": "https" if tls else "http",
            ":path": target,
            ":authority": (tls and tls.server_name) or endpoint,
            # Without a length, the node expects a body, and denies such a request to an anonymous caller.
            "content-length": str(len(content or b"")),
        }
        if token := self._connection.login.token:
            fields["authorization"] = f"Bearer {token}"
        try:
            with _connect(endpoint, tls, min(timeout_s, self._connection.timeout_s)) as connected:
                status, body = _exchange(connected, fields, content or b"", ends_s)
        except TimeoutError:
            late = f"no answer from {endpoint} in time; {NEEDS_HTTP}"
            raise CallFailed(Failure(Code.DEADLINE_EXCEEDED, late)) from None
        except OSError as error:
            why = f"the connection to {endpoint} failed: {error.strerror or error}"
            raise CallFailed(Failure(Code.UNAVAILABLE, why)) from None
        match validation.json_object(body):
            case dict(document) if status == HTTPStatus.OK:
                return document
            case {"error": str(message), "code": str(code), "reason": str(reason)}:
                raise CallFailed(Failure(Code.__members__.get(code, Code.UNKNOWN), message, reason))
        why = f"{endpoint} answers with the HTTP status {status}, and not as the HTTP API does; {NEEDS_HTTP}"
        raise CallFailed(Failure(Code.UNAVAILABLE, why))


def _connect(endpoint: str, tls: Secured | None, timeout_s: float) -> socket.socket:
    """Returns a blocking socket that is connected to a node. Raises OSError."""
    connected = dialing.connect(*host_and_port(endpoint), timeout_s, lookup_s=timeout_s)
    connected.settimeout(timeout_s)
    if tls is None:
        return connected
    # A successful `wrap_socket` takes the descriptor over, so only a failure leaves something to close.
    with contextlib.closing(connected):
        name = name_for_tls(tls.server_name or host_in(endpoint))
        return tls.context.get().wrap_socket(connected, server_hostname=name)


def _exchange(
    connected: socket.socket, fields: Mapping[str, str], content: bytes, ends_s: float
) -> tuple[int, bytes]:
    """Sends a request, and returns the status and the body of the reply. Raises OSError."""
    protocol = http2.ClientConnection(LIMITS, http2.Counters())
    protocol.begin()
    head = http2.encode_block([(name.encode(), value.encode()) for name, value in fields.items()])
    protocol.send_request(head, content)
    status, body = 0, bytearray()
    while (left_s := ends_s - time.monotonic()) > 0:
        connected.settimeout(left_s)
        connected.sendall(b"".join(protocol.output()))
        if not (received := connected.recv(READ_SIZE_BYTES)):
            raise ConnectionError("it was closed before the reply was complete")
        for event in protocol.receive(received, time.monotonic()):
            match event:
                case http2.Headers():
                    status, ended = event.block.status, event.ended
                case http2.Content():
                    body += event.payload
                    protocol.consume(event.stream_id, event.credit)
                    ended = event.ended
                case http2.Reset() | http2.ConnectionEnded():
                    raise ConnectionError(f"the request was broken off; {NEEDS_HTTP}")
                case _:
                    ended = isinstance(event, http2.Trailers)
            if ended:
                return status, bytes(body)
        if len(body) > REPLY_SIZE_BYTES_MAX:
            raise ConnectionError("the reply is too large")
    raise TimeoutError
