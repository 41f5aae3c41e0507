from coordinator_client.pb import common_pb2 as _common_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class DeadService(_message.Message):
    __slots__ = ("name", "time_ms", "cause", "failed")
    NAME_FIELD_NUMBER: _ClassVar[int]
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    name: str
    time_ms: int
    cause: str
    failed: int
    def __init__(self, name: _Optional[str] = ..., time_ms: _Optional[int] = ..., cause: _Optional[str] = ..., failed: _Optional[int] = ...) -> None: ...

class ListDeadServicesRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListDeadServicesResponse(_message.Message):
    __slots__ = ("header", "dead", "down", "unavailable")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    DEAD_FIELD_NUMBER: _ClassVar[int]
    DOWN_FIELD_NUMBER: _ClassVar[int]
    UNAVAILABLE_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    dead: _containers.RepeatedCompositeFieldContainer[DeadService]
    down: _containers.RepeatedScalarFieldContainer[str]
    unavailable: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., dead: _Optional[_Iterable[_Union[DeadService, _Mapping]]] = ..., down: _Optional[_Iterable[str]] = ..., unavailable: _Optional[_Iterable[str]] = ...) -> None: ...

class DismissServiceRequest(_message.Message):
    __slots__ = ("service",)
    SERVICE_FIELD_NUMBER: _ClassVar[int]
    service: str
    def __init__(self, service: _Optional[str] = ...) -> None: ...

class DismissServiceResponse(_message.Message):
    __slots__ = ("header", "dismissed")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    DISMISSED_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    dismissed: bool
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., dismissed: _Optional[bool] = ...) -> None: ...
