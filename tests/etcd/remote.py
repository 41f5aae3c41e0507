"""A client that sends raw messages of etcd's API, and returns replies in a form that can be compared."""

import queue
import sys
from collections.abc import Iterator
from types import TracebackType
from typing import Any, Self

import grpc
from google.protobuf.json_format import MessageToDict

from coordinator.gateways.etcd.pb import kv_pb2, maintenance_pb2, watch_pb2

TIMEOUT_S = 10.0
OPTIONS = (
    ("grpc.max_receive_message_length", 64 << 20),
    ("grpc.max_send_message_length", 64 << 20),
)
OWN = frozenset({"cluster_id", "member_id", "raft_term"})
"""Header fields that differ between servers."""

Answer = tuple[str, Any]
"""Name of the status, and the reply or the error message."""

UNTRANSLATED = {
    "auth: permission denied": ("PERMISSION_DENIED", "etcdserver: permission denied"),
    "auth: authentication failed, password was given for no password user": (
        "INVALID_ARGUMENT",
        "etcdserver: authentication failed, invalid user ID or password",
    ),
    "auth: invalid auth token": ("UNAUTHENTICATED", "etcdserver: invalid auth token"),
    "auth: user name is empty": ("INVALID_ARGUMENT", "etcdserver: user name is empty"),
}
"""Errors that etcd returns without a status code.

Our errors have a status code, and do not reveal which users have a password.
"""


def plain(message: Any) -> dict[str, Any]:
    """Returns a message without the fields that differ between servers."""
    fields: dict[str, Any] = MessageToDict(message, preserving_proto_field_name=True)
    strip(fields)
    return fields


def strip(fields: Any) -> None:
    """Removes the fields of headers that differ between servers."""
    if isinstance(fields, dict):
        header = fields.get("header")
        if isinstance(header, dict):
            fields["header"] = {k: v for k, v in header.items() if k not in OWN}
        for value in fields.values():
            strip(value)
    elif isinstance(fields, list):
        for value in fields:
            strip(value)


def _clear_leases(request: Any, response: Any) -> None:
    """Clears the leases in replies to `keys_only` requests. etcd 3.7 omits them, unlike etcd 3.4 and our node."""
    if isinstance(request, kv_pb2.RangeRequest) and request.keys_only:
        for kv in response.kvs:
            kv.lease = 0
    elif isinstance(request, kv_pb2.TxnRequest):
        ops = request.success if response.succeeded else request.failure
        for op, reply in zip(ops, response.responses, strict=True):
            _clear_leases(op.ListFields()[0][1], reply.ListFields()[0][1])


def response_of(request: Any) -> type[Any]:
    """Returns the response type from the module of a request."""
    module = sys.modules[type(request).__module__]
    found: type[Any] = getattr(module, type(request).__name__.removesuffix("Request") + "Response")
    return found


class Remote:
    """A client of one server."""

    def __init__(
        self, address: str, *, newest: bool = False, channel: grpc.Channel | None = None
    ) -> None:
        """Set `newest` to compare replies with etcd 3.7. `channel` replaces the default channel, which has no TLS."""
        self.newest = newest
        self.channel = channel or grpc.insecure_channel(address, options=OPTIONS)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.channel.close()

    def call(self, method: str, request: Any, **more: Any) -> Answer:
        """Returns the result of a unary call."""
        stub: Any = self.channel.unary_unary(
            f"/{method}",
            request_serializer=lambda message: message.SerializeToString(),
            response_deserializer=response_of(request).FromString,
        )
        try:
            return "OK", self.comparable(request, stub(request, timeout=TIMEOUT_S, **more))
        except grpc.RpcError as error:
            return error.code().name, error.details()

    def comparable(self, request: Any, response: Any) -> dict[str, Any]:
        """Returns the fields of a reply that are compared."""
        if self.newest:
            _clear_leases(request, response)
        return plain(response)

    def stream(self, method: str, request: Any) -> tuple[list[dict[str, Any]], Answer]:
        """Sends one message; returns the replies until the stream ends, and its status."""
        stub: Any = self.channel.stream_stream(
            f"/{method}",
            request_serializer=lambda message: message.SerializeToString(),
            response_deserializer=response_of(request).FromString,
        )
        answers: list[dict[str, Any]] = []
        try:
            for response in stub(iter([request]), timeout=TIMEOUT_S):
                answers.append(plain(response))
        except grpc.RpcError as error:
            return answers, (error.code().name, error.details())
        return answers, ("OK", None)

    def leads(self) -> bool:
        """Whether the server answers requests that need a leader."""
        code, _ = self.call("etcdserverpb.KV/Range", kv_pb2.RangeRequest(key=b"\0"))
        return code == "OK"

    def revision(self) -> int:
        _, answer = self.call("etcdserverpb.KV/Range", kv_pb2.RangeRequest(key=b"\0"))
        return int(answer["header"]["revision"])

    def compacted_revision(self) -> int:
        """The revision up to which history was compacted."""
        ask = maintenance_pb2.HashKVRequest()
        _, answer = self.call("etcdserverpb.Maintenance/HashKV", ask)
        # etcd returns -1 if there was no compaction.
        return max(int(answer.get("compact_revision", 0)), 0)


class Watching:
    """One watch stream."""

    def __init__(self, remote: Remote) -> None:
        self._requests: queue.SimpleQueue[watch_pb2.WatchRequest | None] = queue.SimpleQueue()
        stub: Any = remote.channel.stream_stream(
            "/etcdserverpb.Watch/Watch",
            request_serializer=watch_pb2.WatchRequest.SerializeToString,
            response_deserializer=watch_pb2.WatchResponse.FromString,
        )
        self._call = stub(self._sent(), timeout=TIMEOUT_S)

    def _sent(self) -> Iterator[watch_pb2.WatchRequest]:
        while (request := self._requests.get()) is not None:
            yield request

    def create(self, **fields: Any) -> None:
        create = watch_pb2.WatchCreateRequest(**fields)
        self._requests.put(watch_pb2.WatchRequest(create_request=create))

    def cancel(self, watch_id: int) -> None:
        cancel = watch_pb2.WatchCancelRequest(watch_id=watch_id)
        self._requests.put(watch_pb2.WatchRequest(cancel_request=cancel))

    def ask_progress(self) -> None:
        progress = watch_pb2.WatchProgressRequest()
        self._requests.put(watch_pb2.WatchRequest(progress_request=progress))

    def next(self) -> watch_pb2.WatchResponse:
        """Returns the next response. Raises grpc.RpcError if the stream has ended."""
        response: watch_pb2.WatchResponse = next(self._call)
        return response

    def close(self) -> None:
        self._requests.put(None)
        self._call.cancel()
