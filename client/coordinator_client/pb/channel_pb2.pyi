from coordinator_client.pb import common_pb2 as _common_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class PublishRequest(_message.Message):
    __slots__ = ("channel", "message")
    CHANNEL_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    channel: bytes
    message: bytes
    def __init__(self, channel: _Optional[bytes] = ..., message: _Optional[bytes] = ...) -> None: ...

class PublishResponse(_message.Message):
    __slots__ = ("header", "receivers")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    RECEIVERS_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    receivers: int
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., receivers: _Optional[int] = ...) -> None: ...

class SubscribeRequest(_message.Message):
    __slots__ = ("channels", "patterns", "end_channels", "end_patterns", "token")
    CHANNELS_FIELD_NUMBER: _ClassVar[int]
    PATTERNS_FIELD_NUMBER: _ClassVar[int]
    END_CHANNELS_FIELD_NUMBER: _ClassVar[int]
    END_PATTERNS_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    channels: _containers.RepeatedScalarFieldContainer[bytes]
    patterns: _containers.RepeatedScalarFieldContainer[bytes]
    end_channels: _containers.RepeatedScalarFieldContainer[bytes]
    end_patterns: _containers.RepeatedScalarFieldContainer[bytes]
    token: str
    def __init__(self, channels: _Optional[_Iterable[bytes]] = ..., patterns: _Optional[_Iterable[bytes]] = ..., end_channels: _Optional[_Iterable[bytes]] = ..., end_patterns: _Optional[_Iterable[bytes]] = ..., token: _Optional[str] = ...) -> None: ...

class SubscribeResponse(_message.Message):
    __slots__ = ("header", "messages")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    messages: _containers.RepeatedCompositeFieldContainer[ChannelMessages]
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., messages: _Optional[_Iterable[_Union[ChannelMessages, _Mapping]]] = ...) -> None: ...

class ChannelMessages(_message.Message):
    __slots__ = ("channel", "pattern", "messages")
    CHANNEL_FIELD_NUMBER: _ClassVar[int]
    PATTERN_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    channel: bytes
    pattern: bytes
    messages: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, channel: _Optional[bytes] = ..., pattern: _Optional[bytes] = ..., messages: _Optional[_Iterable[bytes]] = ...) -> None: ...

class ChannelListRequest(_message.Message):
    __slots__ = ("pattern",)
    PATTERN_FIELD_NUMBER: _ClassVar[int]
    pattern: bytes
    def __init__(self, pattern: _Optional[bytes] = ...) -> None: ...

class ChannelListResponse(_message.Message):
    __slots__ = ("header", "channels", "patterns", "members", "more")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    CHANNELS_FIELD_NUMBER: _ClassVar[int]
    PATTERNS_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    MORE_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    channels: _containers.RepeatedCompositeFieldContainer[ChannelInfo]
    patterns: _containers.RepeatedCompositeFieldContainer[PatternInfo]
    members: _containers.RepeatedCompositeFieldContainer[ChannelMember]
    more: bool
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., channels: _Optional[_Iterable[_Union[ChannelInfo, _Mapping]]] = ..., patterns: _Optional[_Iterable[_Union[PatternInfo, _Mapping]]] = ..., members: _Optional[_Iterable[_Union[ChannelMember, _Mapping]]] = ..., more: _Optional[bool] = ...) -> None: ...

class ChannelInfo(_message.Message):
    __slots__ = ("name", "subscribers", "rate")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIBERS_FIELD_NUMBER: _ClassVar[int]
    RATE_FIELD_NUMBER: _ClassVar[int]
    name: bytes
    subscribers: int
    rate: float
    def __init__(self, name: _Optional[bytes] = ..., subscribers: _Optional[int] = ..., rate: _Optional[float] = ...) -> None: ...

class PatternInfo(_message.Message):
    __slots__ = ("pattern", "subscribers")
    PATTERN_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIBERS_FIELD_NUMBER: _ClassVar[int]
    pattern: bytes
    subscribers: int
    def __init__(self, pattern: _Optional[bytes] = ..., subscribers: _Optional[int] = ...) -> None: ...

class ChannelMember(_message.Message):
    __slots__ = ("name", "subscribers", "published", "delivered", "dropped", "cut_off")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIBERS_FIELD_NUMBER: _ClassVar[int]
    PUBLISHED_FIELD_NUMBER: _ClassVar[int]
    DELIVERED_FIELD_NUMBER: _ClassVar[int]
    DROPPED_FIELD_NUMBER: _ClassVar[int]
    CUT_OFF_FIELD_NUMBER: _ClassVar[int]
    name: str
    subscribers: int
    published: int
    delivered: int
    dropped: int
    cut_off: int
    def __init__(self, name: _Optional[str] = ..., subscribers: _Optional[int] = ..., published: _Optional[int] = ..., delivered: _Optional[int] = ..., dropped: _Optional[int] = ..., cut_off: _Optional[int] = ...) -> None: ...
