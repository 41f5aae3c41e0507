from coordinator_client.pb import common_pb2 as _common_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Coverage(_message.Message):
    __slots__ = ("missing", "not_seen")
    class MissingEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    MISSING_FIELD_NUMBER: _ClassVar[int]
    NOT_SEEN_FIELD_NUMBER: _ClassVar[int]
    missing: _containers.ScalarMap[str, str]
    not_seen: str
    def __init__(self, missing: _Optional[_Mapping[str, str]] = ..., not_seen: _Optional[str] = ...) -> None: ...

class Subscriber(_message.Message):
    __slots__ = ("user", "address", "interface", "services", "guessed", "follows_all", "watches", "idle_s")
    USER_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    INTERFACE_FIELD_NUMBER: _ClassVar[int]
    SERVICES_FIELD_NUMBER: _ClassVar[int]
    GUESSED_FIELD_NUMBER: _ClassVar[int]
    FOLLOWS_ALL_FIELD_NUMBER: _ClassVar[int]
    WATCHES_FIELD_NUMBER: _ClassVar[int]
    IDLE_S_FIELD_NUMBER: _ClassVar[int]
    user: str
    address: str
    interface: str
    services: _containers.RepeatedScalarFieldContainer[str]
    guessed: bool
    follows_all: bool
    watches: int
    idle_s: int
    def __init__(self, user: _Optional[str] = ..., address: _Optional[str] = ..., interface: _Optional[str] = ..., services: _Optional[_Iterable[str]] = ..., guessed: _Optional[bool] = ..., follows_all: _Optional[bool] = ..., watches: _Optional[int] = ..., idle_s: _Optional[int] = ...) -> None: ...

class ListSubscribersRequest(_message.Message):
    __slots__ = ("service",)
    SERVICE_FIELD_NUMBER: _ClassVar[int]
    service: str
    def __init__(self, service: _Optional[str] = ...) -> None: ...

class ListSubscribersResponse(_message.Message):
    __slots__ = ("header", "subscribers", "total", "coverage")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIBERS_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    COVERAGE_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    subscribers: _containers.RepeatedCompositeFieldContainer[Subscriber]
    total: int
    coverage: Coverage
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., subscribers: _Optional[_Iterable[_Union[Subscriber, _Mapping]]] = ..., total: _Optional[int] = ..., coverage: _Optional[_Union[Coverage, _Mapping]] = ...) -> None: ...

class Dependency(_message.Message):
    __slots__ = ("caller", "user", "service", "subscribers", "guessed")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    SERVICE_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIBERS_FIELD_NUMBER: _ClassVar[int]
    GUESSED_FIELD_NUMBER: _ClassVar[int]
    caller: str
    user: str
    service: str
    subscribers: int
    guessed: bool
    def __init__(self, caller: _Optional[str] = ..., user: _Optional[str] = ..., service: _Optional[str] = ..., subscribers: _Optional[int] = ..., guessed: _Optional[bool] = ...) -> None: ...

class DependenciesRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class DependenciesResponse(_message.Message):
    __slots__ = ("header", "dependencies", "total", "coverage")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    DEPENDENCIES_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    COVERAGE_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    dependencies: _containers.RepeatedCompositeFieldContainer[Dependency]
    total: int
    coverage: Coverage
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., dependencies: _Optional[_Iterable[_Union[Dependency, _Mapping]]] = ..., total: _Optional[int] = ..., coverage: _Optional[_Union[Coverage, _Mapping]] = ...) -> None: ...
