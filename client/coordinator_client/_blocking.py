# Generated from coordinator_client/aio.py by scripts/unasync.py; edit that file instead.
"""The names of `coordinator_client`, for type checkers."""

import typing

from coordinator_client import _names
from coordinator_common import lazy

if typing.TYPE_CHECKING:
    from coordinator_client._model.cached_keys import CacheChange as CacheChange
    from coordinator_client._model.channel_messages import ChannelInfo as ChannelInfo
    from coordinator_client._model.channel_messages import ChannelMessage as ChannelMessage
    from coordinator_client._model.compares import Compare as Compare
    from coordinator_client._model.compares import Key as Key
    from coordinator_client._model.compares import Prefix as Prefix
    from coordinator_client._model.compares import Span as Span
    from coordinator_client._model.operations import Delete as Delete
    from coordinator_client._model.operations import Get as Get
    from coordinator_client._model.operations import Nested as Nested
    from coordinator_client._model.operations import Operation as Operation
    from coordinator_client._model.operations import Put as Put
    from coordinator_client._model.operations import Range as Range
    from coordinator_client._model.quotas import Quota as Quota
    from coordinator_client._model.quotas import Usage as Usage
    from coordinator_client._model.records import Access as Access
    from coordinator_client._model.records import AccessExplanation as AccessExplanation
    from coordinator_client._model.records import Alarm as Alarm
    from coordinator_client._model.records import ApiToken as ApiToken
    from coordinator_client._model.records import AuthStatus as AuthStatus
    from coordinator_client._model.records import Member as Member
    from coordinator_client._model.records import MemberStatus as MemberStatus
    from coordinator_client._model.records import Permission as Permission
    from coordinator_client._model.records import Role as Role
    from coordinator_client._model.records import SavedSnapshot as SavedSnapshot
    from coordinator_client._model.records import SessionRecord as SessionRecord
    from coordinator_client._model.records import Token as Token
    from coordinator_client._model.records import User as User
    from coordinator_client._model.values import Cause as Cause
    from coordinator_client._model.values import DeleteResult as DeleteResult
    from coordinator_client._model.values import Event as Event
    from coordinator_client._model.values import EventBatch as EventBatch
    from coordinator_client._model.values import EventType as EventType
    from coordinator_client._model.values import KeyValue as KeyValue
    from coordinator_client._model.values import KeyVersion as KeyVersion
    from coordinator_client._model.values import PutResult as PutResult
    from coordinator_client._model.values import RangeResult as RangeResult
    from coordinator_client._model.values import TxnResult as TxnResult
    from coordinator_client._model.webhooks import Webhook as Webhook
    from coordinator_client._model.webhooks import WebhookDelivery as WebhookDelivery
    from coordinator_client._process.sigterm import drain_on_sigterm as drain_on_sigterm
    from coordinator_client._recipes.leaders import Leader as Leader
    from coordinator_client._recipes.queue_items import QueueItem as QueueItem
    from coordinator_client._recipes.topic_messages import TopicMessage as TopicMessage
    from coordinator_client._services.balancing import Balancer as Balancer
    from coordinator_client._services.balancing import Call as Call
    from coordinator_client._services.balancing import ConsistentHash as ConsistentHash
    from coordinator_client._services.balancing import Ejection as Ejection
    from coordinator_client._services.balancing import LeastOutstanding as LeastOutstanding
    from coordinator_client._services.balancing import Policy as Policy
    from coordinator_client._services.balancing import PowerOfTwo as PowerOfTwo
    from coordinator_client._services.balancing import RoundRobin as RoundRobin
    from coordinator_client._services.balancing import Weighted as Weighted
    from coordinator_client._services.balancing import ZoneFirst as ZoneFirst
    from coordinator_client._services.checks import Check as Check
    from coordinator_client._services.checks import GrpcCheck as GrpcCheck
    from coordinator_client._services.checks import HttpCheck as HttpCheck
    from coordinator_client._services.checks import TcpCheck as TcpCheck
    from coordinator_client._services.checks import TtlCheck as TtlCheck
    from coordinator_client._services.grpc_channels.blocking_channel import (
        grpc_channel as grpc_channel,
    )
    from coordinator_client._services.instances import CheckResult as CheckResult
    from coordinator_client._services.instances import Instance as Instance
    from coordinator_client._services.instances import InstanceState as InstanceState
    from coordinator_client._services.service_table import Change as Change
    from coordinator_client._services.service_table import ChangeType as ChangeType
    from coordinator_client._sync.client import Client as Client
    from coordinator_client._sync.client import connect as connect
    from coordinator_client._sync.core.session import Session as Session
    from coordinator_client._sync.core.txn import Txn as Txn
    from coordinator_client._sync.core.watch import Watch as Watch
    from coordinator_client._sync.recipes.barrier import Barrier as Barrier
    from coordinator_client._sync.recipes.barrier import DoubleBarrier as DoubleBarrier
    from coordinator_client._sync.recipes.channels import Subscription as Subscription
    from coordinator_client._sync.recipes.counter import Counter as Counter
    from coordinator_client._sync.recipes.election import Election as Election
    from coordinator_client._sync.recipes.election import Leaders as Leaders
    from coordinator_client._sync.recipes.lock import Lock as Lock
    from coordinator_client._sync.recipes.lock import RWLock as RWLock
    from coordinator_client._sync.recipes.lock import Semaphore as Semaphore
    from coordinator_client._sync.recipes.queues import Claim as Claim
    from coordinator_client._sync.recipes.queues import PriorityQueue as PriorityQueue
    from coordinator_client._sync.recipes.queues import Queue as Queue
    from coordinator_client._sync.recipes.topics import Topic as Topic
    from coordinator_client._sync.recipes.topics import TopicReader as TopicReader
    from coordinator_client._sync.services.discovery import Changes as Changes
    from coordinator_client._sync.services.discovery import ServicesView as ServicesView
    from coordinator_client._sync.services.discovery import ServiceView as ServiceView
    from coordinator_client._sync.services.http_transport import http_transport as http_transport
    from coordinator_client._sync.services.registration import Registration as Registration
    from coordinator_client._sync.settings.flags import FlagChanges as FlagChanges
    from coordinator_client._sync.settings.flags import Flags as Flags
    from coordinator_client._sync.settings.live_config import LiveConfig as LiveConfig
    from coordinator_client._sync.views.cache import Cache as Cache
    from coordinator_client._sync.views.cache import CacheChanges as CacheChanges
    from coordinator_client.errors import AlreadyExists as AlreadyExists
    from coordinator_client.errors import Closed as Closed
    from coordinator_client.errors import ClusterMismatch as ClusterMismatch
    from coordinator_client.errors import Compacted as Compacted
    from coordinator_client.errors import CoordinatorError as CoordinatorError
    from coordinator_client.errors import DeadlineExceeded as DeadlineExceeded
    from coordinator_client.errors import FenceStale as FenceStale
    from coordinator_client.errors import FutureRevision as FutureRevision
    from coordinator_client.errors import InvalidArgument as InvalidArgument
    from coordinator_client.errors import InvalidConfig as InvalidConfig
    from coordinator_client.errors import LimitExceeded as LimitExceeded
    from coordinator_client.errors import LockTaken as LockTaken
    from coordinator_client.errors import LoginFailed as LoginFailed
    from coordinator_client.errors import NoInstance as NoInstance
    from coordinator_client.errors import NotFound as NotFound
    from coordinator_client.errors import NotUsableHere as NotUsableHere
    from coordinator_client.errors import OutcomeUnknown as OutcomeUnknown
    from coordinator_client.errors import PartlyDeleted as PartlyDeleted
    from coordinator_client.errors import PermissionDenied as PermissionDenied
    from coordinator_client.errors import ReplyTooLarge as ReplyTooLarge
    from coordinator_client.errors import RequestRefused as RequestRefused
    from coordinator_client.errors import SessionExists as SessionExists
    from coordinator_client.errors import SessionLost as SessionLost
    from coordinator_client.errors import SessionNotFound as SessionNotFound
    from coordinator_client.errors import TlsMismatch as TlsMismatch
    from coordinator_client.errors import Unavailable as Unavailable
    from coordinator_common.flags.evaluation import Evaluation as Evaluation
    from coordinator_common.tls_settings import Tls as Tls
else:
    __all__, __getattr__, __dir__ = lazy.exports(
        globals(), _names.homes("_sync", "blocking_channel")
    )
