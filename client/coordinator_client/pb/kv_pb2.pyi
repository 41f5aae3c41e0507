from coordinator_client.pb import common_pb2 as _common_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class SizesRequest(_message.Message):
    __slots__ = ("prefix", "depth", "start", "local")
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    DEPTH_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    LOCAL_FIELD_NUMBER: _ClassVar[int]
    prefix: bytes
    depth: int
    start: SizesPosition
    local: bool
    def __init__(self, prefix: _Optional[bytes] = ..., depth: _Optional[int] = ..., start: _Optional[_Union[SizesPosition, _Mapping]] = ..., local: _Optional[bool] = ...) -> None: ...

class SizesPosition(_message.Message):
    __slots__ = ("key", "after_revision")
    KEY_FIELD_NUMBER: _ClassVar[int]
    AFTER_REVISION_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    after_revision: int
    def __init__(self, key: _Optional[bytes] = ..., after_revision: _Optional[int] = ...) -> None: ...

class SizesResponse(_message.Message):
    __slots__ = ("header", "prefixes", "next", "partial", "state_size_bytes", "state_size_bytes_max")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    PREFIXES_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    PARTIAL_FIELD_NUMBER: _ClassVar[int]
    STATE_SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    STATE_SIZE_BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    prefixes: _containers.RepeatedCompositeFieldContainer[PrefixSize]
    next: SizesPosition
    partial: bool
    state_size_bytes: int
    state_size_bytes_max: int
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., prefixes: _Optional[_Iterable[_Union[PrefixSize, _Mapping]]] = ..., next: _Optional[_Union[SizesPosition, _Mapping]] = ..., partial: _Optional[bool] = ..., state_size_bytes: _Optional[int] = ..., state_size_bytes_max: _Optional[int] = ...) -> None: ...

class PrefixSize(_message.Message):
    __slots__ = ("prefix", "keys", "size_bytes", "history_size_bytes")
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    HISTORY_SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    prefix: bytes
    keys: int
    size_bytes: int
    history_size_bytes: int
    def __init__(self, prefix: _Optional[bytes] = ..., keys: _Optional[int] = ..., size_bytes: _Optional[int] = ..., history_size_bytes: _Optional[int] = ...) -> None: ...

class HistoryRequest(_message.Message):
    __slots__ = ("key", "limit", "before_revision", "local", "prefix")
    KEY_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    BEFORE_REVISION_FIELD_NUMBER: _ClassVar[int]
    LOCAL_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    limit: int
    before_revision: int
    local: bool
    prefix: bytes
    def __init__(self, key: _Optional[bytes] = ..., limit: _Optional[int] = ..., before_revision: _Optional[int] = ..., local: _Optional[bool] = ..., prefix: _Optional[bytes] = ...) -> None: ...

class HistoryResponse(_message.Message):
    __slots__ = ("header", "versions", "more")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    VERSIONS_FIELD_NUMBER: _ClassVar[int]
    MORE_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    versions: _containers.RepeatedCompositeFieldContainer[KeyVersion]
    more: bool
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., versions: _Optional[_Iterable[_Union[KeyVersion, _Mapping]]] = ..., more: _Optional[bool] = ...) -> None: ...

class KeyVersion(_message.Message):
    __slots__ = ("kv", "deleted", "cause", "author", "time_ms")
    KV_FIELD_NUMBER: _ClassVar[int]
    DELETED_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    AUTHOR_FIELD_NUMBER: _ClassVar[int]
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    kv: _common_pb2.KeyValue
    deleted: bool
    cause: _common_pb2.Cause
    author: str
    time_ms: int
    def __init__(self, kv: _Optional[_Union[_common_pb2.KeyValue, _Mapping]] = ..., deleted: _Optional[bool] = ..., cause: _Optional[_Union[_common_pb2.Cause, str]] = ..., author: _Optional[str] = ..., time_ms: _Optional[int] = ...) -> None: ...

class RangeRequest(_message.Message):
    __slots__ = ("selector", "revision", "limit", "keys_only", "count_only", "delimiter", "local", "min_revision", "start_after", "columns")
    SELECTOR_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    KEYS_ONLY_FIELD_NUMBER: _ClassVar[int]
    COUNT_ONLY_FIELD_NUMBER: _ClassVar[int]
    DELIMITER_FIELD_NUMBER: _ClassVar[int]
    LOCAL_FIELD_NUMBER: _ClassVar[int]
    MIN_REVISION_FIELD_NUMBER: _ClassVar[int]
    START_AFTER_FIELD_NUMBER: _ClassVar[int]
    COLUMNS_FIELD_NUMBER: _ClassVar[int]
    selector: _common_pb2.Selector
    revision: int
    limit: int
    keys_only: bool
    count_only: bool
    delimiter: bytes
    local: bool
    min_revision: int
    start_after: bytes
    columns: bool
    def __init__(self, selector: _Optional[_Union[_common_pb2.Selector, _Mapping]] = ..., revision: _Optional[int] = ..., limit: _Optional[int] = ..., keys_only: _Optional[bool] = ..., count_only: _Optional[bool] = ..., delimiter: _Optional[bytes] = ..., local: _Optional[bool] = ..., min_revision: _Optional[int] = ..., start_after: _Optional[bytes] = ..., columns: _Optional[bool] = ...) -> None: ...

class RangeResponse(_message.Message):
    __slots__ = ("header", "kvs", "children", "more", "count", "columns")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    KVS_FIELD_NUMBER: _ClassVar[int]
    CHILDREN_FIELD_NUMBER: _ClassVar[int]
    MORE_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    COLUMNS_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    kvs: _containers.RepeatedCompositeFieldContainer[_common_pb2.KeyValue]
    children: _containers.RepeatedScalarFieldContainer[bytes]
    more: bool
    count: int
    columns: KeyColumns
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., kvs: _Optional[_Iterable[_Union[_common_pb2.KeyValue, _Mapping]]] = ..., children: _Optional[_Iterable[bytes]] = ..., more: _Optional[bool] = ..., count: _Optional[int] = ..., columns: _Optional[_Union[KeyColumns, _Mapping]] = ...) -> None: ...

class KeyColumns(_message.Message):
    __slots__ = ("keys", "values", "create_revisions", "mod_revisions", "versions", "sessions")
    KEYS_FIELD_NUMBER: _ClassVar[int]
    VALUES_FIELD_NUMBER: _ClassVar[int]
    CREATE_REVISIONS_FIELD_NUMBER: _ClassVar[int]
    MOD_REVISIONS_FIELD_NUMBER: _ClassVar[int]
    VERSIONS_FIELD_NUMBER: _ClassVar[int]
    SESSIONS_FIELD_NUMBER: _ClassVar[int]
    keys: _containers.RepeatedScalarFieldContainer[bytes]
    values: _containers.RepeatedScalarFieldContainer[bytes]
    create_revisions: _containers.RepeatedScalarFieldContainer[int]
    mod_revisions: _containers.RepeatedScalarFieldContainer[int]
    versions: _containers.RepeatedScalarFieldContainer[int]
    sessions: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, keys: _Optional[_Iterable[bytes]] = ..., values: _Optional[_Iterable[bytes]] = ..., create_revisions: _Optional[_Iterable[int]] = ..., mod_revisions: _Optional[_Iterable[int]] = ..., versions: _Optional[_Iterable[int]] = ..., sessions: _Optional[_Iterable[int]] = ...) -> None: ...

class PutRequest(_message.Message):
    __slots__ = ("key", "value", "session", "prev_kv", "sequence", "request")
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    PREV_KV_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    REQUEST_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    value: bytes
    session: int
    prev_kv: bool
    sequence: bool
    request: _common_pb2.RequestId
    def __init__(self, key: _Optional[bytes] = ..., value: _Optional[bytes] = ..., session: _Optional[int] = ..., prev_kv: _Optional[bool] = ..., sequence: _Optional[bool] = ..., request: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ...) -> None: ...

class PutResponse(_message.Message):
    __slots__ = ("header", "key", "prev_kv")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    PREV_KV_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    key: bytes
    prev_kv: _common_pb2.KeyValue
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., key: _Optional[bytes] = ..., prev_kv: _Optional[_Union[_common_pb2.KeyValue, _Mapping]] = ...) -> None: ...

class DeleteRangeRequest(_message.Message):
    __slots__ = ("selector", "prev_kv", "request")
    SELECTOR_FIELD_NUMBER: _ClassVar[int]
    PREV_KV_FIELD_NUMBER: _ClassVar[int]
    REQUEST_FIELD_NUMBER: _ClassVar[int]
    selector: _common_pb2.Selector
    prev_kv: bool
    request: _common_pb2.RequestId
    def __init__(self, selector: _Optional[_Union[_common_pb2.Selector, _Mapping]] = ..., prev_kv: _Optional[bool] = ..., request: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ...) -> None: ...

class DeleteRangeResponse(_message.Message):
    __slots__ = ("header", "deleted", "prev_kvs")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    DELETED_FIELD_NUMBER: _ClassVar[int]
    PREV_KVS_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    deleted: int
    prev_kvs: _containers.RepeatedCompositeFieldContainer[_common_pb2.KeyValue]
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., deleted: _Optional[int] = ..., prev_kvs: _Optional[_Iterable[_Union[_common_pb2.KeyValue, _Mapping]]] = ...) -> None: ...

class Compare(_message.Message):
    __slots__ = ("selector", "operator", "value", "version", "create_revision", "mod_revision", "session", "exists")
    class Operator(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        EQUAL: _ClassVar[Compare.Operator]
        NOT_EQUAL: _ClassVar[Compare.Operator]
        LESS: _ClassVar[Compare.Operator]
        LESS_OR_EQUAL: _ClassVar[Compare.Operator]
        GREATER: _ClassVar[Compare.Operator]
        GREATER_OR_EQUAL: _ClassVar[Compare.Operator]
    EQUAL: Compare.Operator
    NOT_EQUAL: Compare.Operator
    LESS: Compare.Operator
    LESS_OR_EQUAL: Compare.Operator
    GREATER: Compare.Operator
    GREATER_OR_EQUAL: Compare.Operator
    SELECTOR_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    CREATE_REVISION_FIELD_NUMBER: _ClassVar[int]
    MOD_REVISION_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    EXISTS_FIELD_NUMBER: _ClassVar[int]
    selector: _common_pb2.Selector
    operator: Compare.Operator
    value: bytes
    version: int
    create_revision: int
    mod_revision: int
    session: int
    exists: bool
    def __init__(self, selector: _Optional[_Union[_common_pb2.Selector, _Mapping]] = ..., operator: _Optional[_Union[Compare.Operator, str]] = ..., value: _Optional[bytes] = ..., version: _Optional[int] = ..., create_revision: _Optional[int] = ..., mod_revision: _Optional[int] = ..., session: _Optional[int] = ..., exists: _Optional[bool] = ...) -> None: ...

class RequestOp(_message.Message):
    __slots__ = ("range", "put", "delete_range", "txn")
    RANGE_FIELD_NUMBER: _ClassVar[int]
    PUT_FIELD_NUMBER: _ClassVar[int]
    DELETE_RANGE_FIELD_NUMBER: _ClassVar[int]
    TXN_FIELD_NUMBER: _ClassVar[int]
    range: RangeRequest
    put: PutRequest
    delete_range: DeleteRangeRequest
    txn: TxnRequest
    def __init__(self, range: _Optional[_Union[RangeRequest, _Mapping]] = ..., put: _Optional[_Union[PutRequest, _Mapping]] = ..., delete_range: _Optional[_Union[DeleteRangeRequest, _Mapping]] = ..., txn: _Optional[_Union[TxnRequest, _Mapping]] = ...) -> None: ...

class ResponseOp(_message.Message):
    __slots__ = ("range", "put", "delete_range", "txn")
    RANGE_FIELD_NUMBER: _ClassVar[int]
    PUT_FIELD_NUMBER: _ClassVar[int]
    DELETE_RANGE_FIELD_NUMBER: _ClassVar[int]
    TXN_FIELD_NUMBER: _ClassVar[int]
    range: RangeResponse
    put: PutResponse
    delete_range: DeleteRangeResponse
    txn: TxnResponse
    def __init__(self, range: _Optional[_Union[RangeResponse, _Mapping]] = ..., put: _Optional[_Union[PutResponse, _Mapping]] = ..., delete_range: _Optional[_Union[DeleteRangeResponse, _Mapping]] = ..., txn: _Optional[_Union[TxnResponse, _Mapping]] = ...) -> None: ...

class TxnRequest(_message.Message):
    __slots__ = ("compares", "success", "failure", "request", "local", "bulk")
    COMPARES_FIELD_NUMBER: _ClassVar[int]
    SUCCESS_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    REQUEST_FIELD_NUMBER: _ClassVar[int]
    LOCAL_FIELD_NUMBER: _ClassVar[int]
    BULK_FIELD_NUMBER: _ClassVar[int]
    compares: _containers.RepeatedCompositeFieldContainer[Compare]
    success: _containers.RepeatedCompositeFieldContainer[RequestOp]
    failure: _containers.RepeatedCompositeFieldContainer[RequestOp]
    request: _common_pb2.RequestId
    local: bool
    bulk: bool
    def __init__(self, compares: _Optional[_Iterable[_Union[Compare, _Mapping]]] = ..., success: _Optional[_Iterable[_Union[RequestOp, _Mapping]]] = ..., failure: _Optional[_Iterable[_Union[RequestOp, _Mapping]]] = ..., request: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ..., local: _Optional[bool] = ..., bulk: _Optional[bool] = ...) -> None: ...

class TxnResponse(_message.Message):
    __slots__ = ("header", "succeeded", "responses")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    SUCCEEDED_FIELD_NUMBER: _ClassVar[int]
    RESPONSES_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    succeeded: bool
    responses: _containers.RepeatedCompositeFieldContainer[ResponseOp]
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., succeeded: _Optional[bool] = ..., responses: _Optional[_Iterable[_Union[ResponseOp, _Mapping]]] = ...) -> None: ...

class CompactRequest(_message.Message):
    __slots__ = ("revision", "request")
    REVISION_FIELD_NUMBER: _ClassVar[int]
    REQUEST_FIELD_NUMBER: _ClassVar[int]
    revision: int
    request: _common_pb2.RequestId
    def __init__(self, revision: _Optional[int] = ..., request: _Optional[_Union[_common_pb2.RequestId, _Mapping]] = ...) -> None: ...

class CompactResponse(_message.Message):
    __slots__ = ("header",)
    HEADER_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ...) -> None: ...
