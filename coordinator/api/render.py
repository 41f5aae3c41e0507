"""Converts results and records of the state machine to messages of the native API."""

import struct
from collections.abc import Sequence
from functools import lru_cache
from typing import cast

from coordinator.net.protobuf import EncodedMessage, PartlyEncoded, field, varint_field
from coordinator.node.interface import Node
from coordinator.node.reads.watches import MatchedBatch
from coordinator.state.model import (
    Cause,
    Event,
    KeyValue,
    Session,
    author_and_time,
    signed_id,
)
from coordinator.state.results import (
    DeleteResult,
    PutResult,
    RangeResult,
    TxnResult,
)
from coordinator_client.pb import common_pb2, kv_pb2, session_pb2

_NONCE = struct.Struct("<BQ")
_NONCE_TAG = 6 << 3 | 1
"""The protobuf tag of `ResponseHeader.nonce`: field 6, with the 64-bit wire type."""


def learners(node: Node) -> common_pb2.Learners:
    """Returns the client addresses of the learners (non-voting members).

    Clients should reopen their streams on these members.
    """
    return common_pb2.Learners(addresses=node.learner_client_addresses)


def header(
    node: Node, revision: int | None = None, *, local: bool = False, nonce: int = 0
) -> common_pb2.ResponseHeader:
    """Returns the header of a reply. `revision` defaults to the store's current revision."""
    return common_pb2.ResponseHeader(
        cluster_id=node.cluster_id,
        member_id=node.member.id,
        revision=node.state.revision if revision is None else revision,
        term=node.term,
        local=local,
        nonce=nonce,
    )


@lru_cache(maxsize=16)
def _encoded_constants(cluster_id: int, member_id: int, term: int, local: bool) -> bytes:
    """Returns the encoded fields that rarely change between headers."""
    message = common_pb2.ResponseHeader(
        cluster_id=cluster_id, member_id=member_id, term=term, local=local
    )
    return message.SerializeToString()


def encoded_header(node: Node, revision: int, *, local: bool = False, nonce: int = 0) -> bytes:
    """Returns a header, encoded as field 1 of a reply."""
    constant = _encoded_constants(node.cluster_id, node.member.id, node.term, local)
    if nonce:
        constant += _NONCE.pack(_NONCE_TAG, nonce)
    return field(1, constant + varint_field(3, revision))


def encoded_put_response(result: PutResult, header: bytes) -> EncodedMessage:
    """Returns the reply to a put, with its encoded header.

    This is the most frequent reply, so it is encoded by hand.
    """
    encoded = header + field(2, result.key)
    if result.prev is not None:
        encoded += field(3, key_value(result.prev).SerializeToString())
    return EncodedMessage(encoded)


def encoded_txn_response(result: TxnResult, header: bytes) -> PartlyEncoded:
    """Returns the reply to a transaction, starting with the already encoded `header`.

    For speed, the results of its puts are encoded without the protobuf library where possible.
    """
    parts = [header]
    for response in result.responses:
        if isinstance(response, PutResult) and response.prev is None:
            parts.append(field(3, field(2, field(2, response.key))))
        else:
            parts.append(field(3, _response_op(response).SerializeToString()))
    return PartlyEncoded(_SUCCEEDED if result.succeeded else _NOT_SUCCEEDED, parts)


_SUCCEEDED = kv_pb2.TxnResponse(succeeded=True)
_NOT_SUCCEEDED = kv_pb2.TxnResponse()


def key_value(kv: KeyValue) -> common_pb2.KeyValue:
    """Converts a key-value pair to its protobuf message."""
    return _fill(common_pb2.KeyValue(), kv)


def _fill(message: common_pb2.KeyValue, kv: KeyValue) -> common_pb2.KeyValue:
    """Writes a key into a message. For an item of a list, this is four times as fast as appending a new message."""
    message.key = kv.key
    message.value = kv.value
    message.create_revision = kv.create_revision
    message.mod_revision = kv.mod_revision
    message.version = kv.version
    if kv.session:
        message.session = signed_id(kv.session)
    return message


def key_columns(kvs: Sequence[KeyValue]) -> kv_pb2.KeyColumns:
    """Converts key-value pairs to a `KeyColumns` message, which has one list per field."""
    return kv_pb2.KeyColumns(
        keys=[kv.key for kv in kvs],
        values=[kv.value for kv in kvs],
        create_revisions=[kv.create_revision for kv in kvs],
        mod_revisions=[kv.mod_revision for kv in kvs],
        versions=[kv.version for kv in kvs],
        sessions=[signed_id(kv.session) for kv in kvs],
    )


def range_response(
    result: RangeResult, header: common_pb2.ResponseHeader | None = None
) -> kv_pb2.RangeResponse:
    """Converts the result of a range read to its response."""
    response = kv_pb2.RangeResponse(header=header, more=result.more, count=result.count)
    if result.children:
        response.children.extend(result.children)
    add = response.kvs.add
    for kv in result.kvs:
        _fill(add(), kv)
    return response


def put_response(result: PutResult) -> kv_pb2.PutResponse:
    """Converts the result of a put to its response."""
    prev = None if result.prev is None else key_value(result.prev)
    return kv_pb2.PutResponse(key=result.key, prev_kv=prev)


def delete_response(
    result: DeleteResult, header: common_pb2.ResponseHeader | None = None
) -> kv_pb2.DeleteRangeResponse:
    """Converts the result of a delete to its response."""
    prevs = [key_value(kv) for kv in result.prevs]
    return kv_pb2.DeleteRangeResponse(header=header, deleted=result.deleted, prev_kvs=prevs)


def txn_response(
    result: TxnResult, header: common_pb2.ResponseHeader | None = None
) -> kv_pb2.TxnResponse:
    """Converts the result of a transaction to its response."""
    responses = [_response_op(r) for r in result.responses]
    return kv_pb2.TxnResponse(header=header, succeeded=result.succeeded, responses=responses)


def _response_op(result: RangeResult | PutResult | DeleteResult | TxnResult) -> kv_pb2.ResponseOp:
    if isinstance(result, RangeResult):
        return kv_pb2.ResponseOp(range=range_response(result))
    if isinstance(result, PutResult):
        return kv_pb2.ResponseOp(put=put_response(result))
    if isinstance(result, DeleteResult):
        return kv_pb2.ResponseOp(delete_range=delete_response(result))
    return kv_pb2.ResponseOp(txn=txn_response(result))


def event(
    event: Event, revision: int, prev_kv: bool, into: common_pb2.Event | None = None
) -> common_pb2.Event:
    """Converts an event that happened at `revision` to its message. Passing the message as `into` saves a copy."""
    message = common_pb2.Event() if into is None else into
    if prev_kv and event.prev is not None:
        _fill(message.prev_kv, event.prev)
    if event.kv is not None:
        message.type = common_pb2.Event.PUT
        _fill(message.kv, event.kv)
    else:
        message.type = common_pb2.Event.DELETE
        message.kv.key, message.kv.mod_revision = event.key, revision
        message.cause = cast("common_pb2.Cause", int(event.cause))
    return message


def event_batches(
    matched: MatchedBatch, prev_kv: bool, size_bytes_max: int
) -> list[common_pb2.EventBatch]:
    """Returns the events of one revision as one batch, or as several partial batches of about `size_bytes_max`."""
    revision = matched.revision
    author, time_ms = author_and_time(matched.stamp)
    batches: list[common_pb2.EventBatch] = []
    size = size_bytes_max
    for each in matched.events:
        if size >= size_bytes_max:
            batches.append(common_pb2.EventBatch(revision=revision, author=author, time_ms=time_ms))
            add, size = batches[-1].events.add, 0
        size += event(each, revision, prev_kv, add()).ByteSize()
    for batch in batches[:-1]:
        batch.partial = True
    return batches


def key_version(kv: KeyValue, cause: Cause) -> kv_pb2.KeyVersion:
    """Converts a version of a key to its protobuf message. A `kv` with version 0 stands for a delete."""
    author, time_ms = author_and_time(kv.stamp)
    if kv.version:
        return kv_pb2.KeyVersion(kv=key_value(kv), author=author, time_ms=time_ms)
    return kv_pb2.KeyVersion(
        kv=common_pb2.KeyValue(key=kv.key, mod_revision=kv.mod_revision),
        deleted=True,
        cause=common_pb2.Cause.Name(int(cause)),
        author=author,
        time_ms=time_ms,
    )


def session(record: Session, key_count: int) -> session_pb2.SessionRecord:
    """Converts a session to its protobuf message."""
    return session_pb2.SessionRecord(
        id=signed_id(record.id),
        ttl_ms=record.ttl_ms,
        disconnect_grace_ms=record.disconnect_grace_ms,
        metadata=dict(record.metadata),
        key_count=key_count,
        open_revision=record.open_revision,
    )
