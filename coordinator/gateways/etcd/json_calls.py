"""Adapts HTTP requests with JSON bodies to the calls and streams that gRPC methods take."""

import json
import re
from collections.abc import Callable, Iterator, Mapping
from http import HTTPStatus
from typing import Any

from aiohttp import web
from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.json_format import MessageToDict, ParseDict, ParseError
from google.protobuf.message import Message

from coordinator.errors import RequestError, Status
from coordinator.gateways.etcd import errors
from coordinator.net.http.statuses import CLIENT_CLOSED_REQUEST, HTTP_STATUS
from coordinator.net.progress import Moved, outflow_of
from coordinator.net.rpc import NestedRequestType
from coordinator.work.json_values import has_more_values
from coordinator.work.steps import TimeSlicer
from coordinator_common.sizes import size_text

BASE64 = re.compile(r"[A-Za-z0-9+/_-]*={0,2}")
METADATA_PREFIX = "grpc-metadata-"
"""The prefix of HTTP headers that become metadata of the call."""
TOKEN = "token"
VALUES_MAX = 256
"""The maximum number of JSON values in a message, apart from the operations of a transaction."""
VALUES_PER_OPERATION = 16
"""The number of JSON values allowed for each operation of a transaction. A range request has at most 15."""

_TEXT = rb'(?:[^"\\]++|\\.)*+'
_IN_TEXT = re.compile(_TEXT, re.DOTALL)
_IN_OBJECT = re.compile(rb'(?:[^{}"]++|"%b")*+' % _TEXT, re.DOTALL)
_BETWEEN = re.compile(rb"[ \t\r\n]*+")


def invalid(message: str) -> RequestError:
    return RequestError(Status.INVALID_ARGUMENT, "INVALID_JSON", message)


def read_message(text: bytes, kind: type[Any] | NestedRequestType, operations_max: int = 0) -> Any:
    """Parses a message from JSON; ignores unknown fields. Raises RequestError.

    An empty text or `null` gives a message without fields. The number of JSON values is limited. For a transaction,
    that limit is raised to leave room for `operations_max` operations.
    """
    values_max = VALUES_MAX + VALUES_PER_OPERATION * operations_max
    if has_more_values(text, values_max):
        if operations_max:
            raise errors.too_many_ops()
        raise invalid(f"a message has more than {values_max} values")
    try:
        fields = json.loads(text.decode("utf-8-sig")) if text.strip() else None
        if fields is None:
            return kind()
        if not isinstance(fields, dict):
            raise invalid("the body is not a JSON object")
        _check_bytes(fields, kind.DESCRIPTOR)
        return ParseDict(fields, kind(), ignore_unknown_fields=True)
    except (ValueError, ParseError, RecursionError) as error:
        raise invalid(str(error) or "nested too deep") from None


def _check_bytes(fields: dict[str, Any], kind: Descriptor) -> None:
    """Raises RequestError if a `bytes` field is not valid base64. Protobuf's parser would skip bad characters."""
    for field in kind.fields:
        for name in {field.name, field.json_name} & fields.keys():
            value = fields[name]
            for each in value if isinstance(value, list) else [value]:
                if field.message_type is not None and isinstance(each, dict):
                    _check_bytes(each, field.message_type)
                elif (
                    field.type == FieldDescriptor.TYPE_BYTES
                    and isinstance(each, str)
                    and not BASE64.fullmatch(each)
                ):
                    raise invalid(f"{name}: illegal base64 data")


def to_json(message: Any, kind: type[Any]) -> dict[str, Any]:
    """Returns a reply as JSON: names as in etcd's messages, 64-bit numbers as strings, bytes in base64."""
    if not isinstance(message, Message):
        message = kind.FromString(message.SerializeToString())
    fields: dict[str, Any] = MessageToDict(message, preserving_proto_field_name=True)
    return fields


class JsonCall:
    """Presents an HTTP request as a gRPC call; implements `rpc.Call`."""

    def __init__(self, request: web.Request) -> None:
        self._request = request

    @property
    def peer(self) -> str:
        """The client's address."""
        return self._request.remote or ""

    @property
    def metadata(self) -> Mapping[str, str]:
        """The call's gRPC metadata, taken from the HTTP headers."""
        found = {
            name.lower().removeprefix(METADATA_PREFIX): value
            for name, value in self._request.headers.items()
            if name.lower().startswith(METADATA_PREFIX)
        }
        if (token := self._request.headers.get("Authorization")) is not None:
            found[TOKEN] = token
        return found

    @property
    def peer_certificate(self) -> Mapping[str, Any] | None:
        """None if the client has no certificate, and otherwise empty: as in etcd, a certificate names no user here."""
        return {} if self._request.get_extra_info("peercert") else None

    @property
    def deadline(self) -> float | None:
        """Always None, because HTTP has no deadlines."""
        return None


class ObjectTooLarge(ValueError):
    """Raised if a JSON object in a request has too many bytes or contains too many values."""


class InvalidJson(ValueError):
    """The body is not a sequence of JSON objects."""


class ObjectSplitter:
    """Splits a stream of bytes into JSON objects. It finds their ends by counting braces, and does not parse them."""

    def __init__(self, size_bytes_max: int) -> None:
        self._size_max = size_bytes_max
        self._buffer = bytearray()
        self._seen = 0
        self._depth = 0
        self._opened = 0
        self._in_text = False

    def feed(self, piece: bytes) -> Iterator[bytes]:
        """Yields the objects that are now complete. Raises ObjectTooLarge or InvalidJson."""
        buffer = self._buffer
        buffer += piece
        while True:
            skip = _IN_TEXT if self._in_text else _IN_OBJECT if self._depth else _BETWEEN
            skipped = skip.match(buffer, self._seen)
            assert skipped is not None
            self._seen = skipped.end()
            if not self._depth:
                del buffer[: self._seen]
                self._seen = 0
            # Wait for more data if the buffer is used up, or ends in the middle of an escape sequence.
            if self._seen == len(buffer) or (self._in_text and buffer[self._seen] == ord("\\")):
                break
            self._seen += 1
            if self._scan(buffer[self._seen - 1]):
                yield bytes(buffer[: self._seen])
        if len(buffer) > self._size_max:
            raise ObjectTooLarge(f"a message is larger than {size_text(self._size_max)}")

    def _scan(self, byte: int) -> bool:
        """Processes a brace, a quote or a stray byte between objects; returns whether it ends a top-level object."""
        if byte == ord("{"):
            self._opened = self._opened + 1 if self._depth else 1
            self._depth += 1
            if self._opened > VALUES_MAX:
                raise ObjectTooLarge(f"a message has more than {VALUES_MAX} values")
        elif not self._depth:
            raise InvalidJson("the body is not made of JSON objects")
        elif byte == ord('"'):
            self._in_text = not self._in_text
        else:
            self._depth -= 1
        return not self._depth

    def end(self) -> None:
        """Called at the end of the stream. Raises InvalidJson if the stream ends within an object."""
        if self._depth:
            raise InvalidJson("the body ends within a JSON object")


class JsonStream(JsonCall):
    """One stream: a sequence of JSON objects in the request, and a line for each reply. Implements `rpc.Stream`."""

    def __init__(
        self,
        request: web.Request,
        kinds: tuple[type[Any], type[Any]],
        message_size_bytes_max: int,
        admit: Callable[[int], None] = lambda size_bytes: None,
    ) -> None:
        """`kinds` are the message types of requests and responses.

        Before more data is parsed, `admit` is called with the number of bytes received so far. It may raise
        RequestError to refuse the stream.
        """
        super().__init__(request)
        self._admit = admit
        self._size_bytes = 0
        self._request_type, self._response_type = kinds
        self._objects = ObjectSplitter(message_size_bytes_max)
        self._waiting: Iterator[bytes] = iter(())
        self._slicer = TimeSlicer(self.peer)
        self._broken: RequestError | None = None
        self._response: web.StreamResponse | None = None

    async def receive(self) -> Any:
        """Returns the client's next message; None at the end. Raises RequestError."""
        while self._broken is None:
            if self._slicer.due:
                await self._slicer.pause()
            try:
                if (text := next(self._waiting, None)) is not None:
                    return read_message(text, self._request_type)
                piece = await self._request.content.readany()
                self._size_bytes += len(piece)
                self._admit(self._size_bytes)
                if not piece:
                    self._objects.end()
                    return None
                self._waiting = self._objects.feed(piece)
            except ObjectTooLarge as error:
                self._broken = RequestError(Status.RESOURCE_EXHAUSTED, "LIMIT_EXCEEDED", str(error))
            except InvalidJson as error:
                self._broken = invalid(str(error))
        raise self._broken

    async def send(self, response: Any) -> None:
        """Sends a message; waits while the client reads slowly."""
        await self._write({"result": to_json(response, self._response_type)})

    def outflow(self) -> Moved:
        """See `rpc.MeteredStream`."""
        return outflow_of(self._request.transport)

    async def _write(self, line: dict[str, Any]) -> None:
        if self._response is None:
            self._response = web.StreamResponse(headers={"Content-Type": "application/json"})
            await self._response.prepare(self._request)
        await self._response.write(json.dumps(line, separators=(",", ":")).encode() + b"\n")

    async def finish(self, error: RequestError | None) -> web.StreamResponse:
        """Ends the response, with the error if the call failed."""
        if self._response is None:
            if error is not None:
                return failure(error)
            self._response = web.StreamResponse(headers={"Content-Type": "application/json"})
            await self._response.prepare(self._request)
        elif error is not None:
            await self._write({"error": _error_line(error)})
        await self._response.write_eof()
        return self._response


def _error_line(error: RequestError) -> dict[str, Any]:
    """Returns an error as JSON, for the last line of a stream that fails after it has sent a reply."""
    status = HTTP_STATUS[error.status]
    known = status != CLIENT_CLOSED_REQUEST
    return {
        "grpc_code": error.status.value,
        "http_code": status,
        "message": error.message,
        "http_status": HTTPStatus(status).phrase if known else "Client Closed Request",
    }


def failure(error: RequestError) -> web.Response:
    """Returns the response for a failed call."""
    body = {"error": error.message, "message": error.message, "code": error.status.value}
    return web.json_response(body, status=HTTP_STATUS[error.status])
