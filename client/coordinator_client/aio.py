"""The asyncio client: the same names as `coordinator_client`, with `await` and `async`.

>>> from coordinator_client import aio
>>> async with aio.connect("127.0.0.1:2379,127.0.0.1:2389,127.0.0.1:2399") as client:
...     await client.put("/greeting", "hello")
...     print((await client.get("/greeting")).text)

docs/guides/python.md is the guide.
"""

from coordinator_client._async.barrier import Barrier, DoubleBarrier
from coordinator_client._async.cache import Cache, CacheChanges
from coordinator_client._async.channels import Subscription
from coordinator_client._async.client import Client, connect
from coordinator_client._async.counter import Counter
from coordinator_client._async.discovery import Changes, ServiceView
from coordinator_client._async.election import Election, Leaders
from coordinator_client._async.flags import FlagChanges, Flags
from coordinator_client._async.http_transport import http_transport
from coordinator_client._async.live_config import LiveConfig
from coordinator_client._async.lock import Lock, RWLock, Semaphore
from coordinator_client._async.queues import Claim, PriorityQueue, Queue
from coordinator_client._async.registration import Registration
from coordinator_client._async.session import Session
from coordinator_client._async.topics import Topic, TopicReader
from coordinator_client._async.txn import Txn
from coordinator_client._async.watch import Watch
from coordinator_client._model.cached_keys import CacheChange
from coordinator_client._model.channel_messages import ChannelInfo, ChannelMessage
from coordinator_client._model.compares import Compare, Key, Prefix, Span
from coordinator_client._model.operations import Delete, Get, Nested, Operation, Put, Range
from coordinator_client._model.quotas import Quota, Usage
from coordinator_client._model.values import (
    Access,
    AccessExplanation,
    Alarm,
    ApiToken,
    AuthStatus,
    Cause,
    DeleteResult,
    Event,
    EventBatch,
    EventType,
    KeyValue,
    KeyVersion,
    Member,
    MemberStatus,
    Permission,
    PutResult,
    RangeResult,
    Role,
    SavedSnapshot,
    SessionRecord,
    Token,
    TxnResult,
    User,
)
from coordinator_client._model.webhooks import Webhook, WebhookDelivery
from coordinator_client._recipes.leaders import Leader
from coordinator_client._recipes.queue_items import QueueItem
from coordinator_client._recipes.topic_messages import TopicMessage
from coordinator_client._services.balancing import (
    Balancer,
    Call,
    ConsistentHash,
    Ejection,
    LeastOutstanding,
    Policy,
    PowerOfTwo,
    RoundRobin,
    Weighted,
    ZoneFirst,
)
from coordinator_client._services.checks import (
    Check,
    CheckResult,
    GrpcCheck,
    HttpCheck,
    TcpCheck,
    TtlCheck,
)
from coordinator_client._services.grpc_channels.aio_channel import grpc_channel
from coordinator_client._services.instances import Instance, InstanceState
from coordinator_client._services.service_table import Change, ChangeType
from coordinator_client._shared.flags.evaluation import Evaluation
from coordinator_client._shared.tls import Tls
from coordinator_client.errors import (
    AlreadyExists,
    Closed,
    ClusterMismatch,
    Compacted,
    CoordinatorError,
    DeadlineExceeded,
    FenceStale,
    FutureRevision,
    InvalidArgument,
    InvalidConfig,
    LimitExceeded,
    LoginFailed,
    NoInstance,
    NotFound,
    NotUsableHere,
    OutcomeUnknown,
    PartlyDeleted,
    PermissionDenied,
    ReplyTooLarge,
    RequestRefused,
    SessionExists,
    SessionLost,
    SessionNotFound,
    TlsMismatch,
    Unavailable,
)

__all__ = [
    "Access",
    "AccessExplanation",
    "Alarm",
    "AlreadyExists",
    "ApiToken",
    "AuthStatus",
    "Balancer",
    "Barrier",
    "Cache",
    "CacheChange",
    "CacheChanges",
    "Call",
    "Cause",
    "Change",
    "ChangeType",
    "Changes",
    "ChannelInfo",
    "ChannelMessage",
    "Check",
    "CheckResult",
    "Claim",
    "Client",
    "Closed",
    "ClusterMismatch",
    "Compacted",
    "Compare",
    "ConsistentHash",
    "CoordinatorError",
    "Counter",
    "DeadlineExceeded",
    "Delete",
    "DeleteResult",
    "DoubleBarrier",
    "Ejection",
    "Election",
    "Evaluation",
    "Event",
    "EventBatch",
    "EventType",
    "FenceStale",
    "FlagChanges",
    "Flags",
    "FutureRevision",
    "Get",
    "GrpcCheck",
    "HttpCheck",
    "Instance",
    "InstanceState",
    "InvalidArgument",
    "InvalidConfig",
    "Key",
    "KeyValue",
    "KeyVersion",
    "Leader",
    "Leaders",
    "LeastOutstanding",
    "LimitExceeded",
    "LiveConfig",
    "Lock",
    "LoginFailed",
    "Member",
    "MemberStatus",
    "Nested",
    "NoInstance",
    "NotFound",
    "NotUsableHere",
    "Operation",
    "OutcomeUnknown",
    "PartlyDeleted",
    "Permission",
    "PermissionDenied",
    "Policy",
    "PowerOfTwo",
    "Prefix",
    "PriorityQueue",
    "Put",
    "PutResult",
    "Queue",
    "QueueItem",
    "Quota",
    "RWLock",
    "Range",
    "RangeResult",
    "Registration",
    "ReplyTooLarge",
    "RequestRefused",
    "Role",
    "RoundRobin",
    "SavedSnapshot",
    "Semaphore",
    "ServiceView",
    "Session",
    "SessionExists",
    "SessionLost",
    "SessionNotFound",
    "SessionRecord",
    "Span",
    "Subscription",
    "TcpCheck",
    "Tls",
    "TlsMismatch",
    "Token",
    "Topic",
    "TopicMessage",
    "TopicReader",
    "TtlCheck",
    "Txn",
    "TxnResult",
    "Unavailable",
    "Usage",
    "User",
    "Watch",
    "Webhook",
    "WebhookDelivery",
    "Weighted",
    "ZoneFirst",
    "connect",
    "grpc_channel",
    "http_transport",
]
