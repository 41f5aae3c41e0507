"""Lists the library's public names by the module that defines them. `aio.py` repeats the list for type checkers."""


def homes(client: str, channel: str) -> dict[str, str]:
    """Returns a mapping from each module to its public names, for either the blocking or the asyncio client.

    `client` is the package of that client (`_sync` or `_async`). `channel` is the module that defines that client's
    `grpc_channel`.
    """
    return {
        f".{client}.recipes.barrier": "Barrier DoubleBarrier",
        f".{client}.views.cache": "Cache CacheChanges",
        f".{client}.recipes.channels": "Subscription",
        f".{client}.client": "Client connect",
        f".{client}.recipes.counter": "Counter",
        f".{client}.services.discovery": "Changes ServiceView ServicesView",
        f".{client}.recipes.election": "Election Leaders",
        f".{client}.settings.flags": "FlagChanges Flags",
        f".{client}.services.http_transport": "http_transport",
        f".{client}.settings.live_config": "LiveConfig",
        f".{client}.recipes.lock": "Lock RWLock Semaphore",
        f".{client}.recipes.queues": "Claim PriorityQueue Queue",
        f".{client}.services.registration": "Registration",
        f".{client}.core.session": "Session",
        f".{client}.recipes.topics": "Topic TopicReader",
        f".{client}.core.txn": "Txn",
        f".{client}.core.watch": "Watch",
        "._model.cached_keys": "CacheChange",
        "._model.channel_messages": "ChannelInfo ChannelMessage",
        "._model.compares": "Compare Key Prefix Span",
        "._model.operations": "Delete Get Nested Operation Put Range",
        "._model.quotas": "Quota Usage",
        "._model.records": (
            "Access AccessExplanation Alarm ApiToken AuthStatus Member MemberStatus Permission Role "
            "SavedSnapshot SessionRecord Token User"
        ),
        "._model.values": (
            "Cause DeleteResult Event EventBatch EventType KeyValue KeyVersion PutResult RangeResult "
            "TxnResult"
        ),
        "._model.webhooks": "Webhook WebhookDelivery",
        "._process.sigterm": "drain_on_sigterm",
        "._recipes.leaders": "Leader",
        "._recipes.queue_items": "QueueItem",
        "._recipes.topic_messages": "TopicMessage",
        "._services.balancing": (
            "Balancer Call ConsistentHash Ejection LeastOutstanding Policy PowerOfTwo RoundRobin "
            "Weighted ZoneFirst"
        ),
        "._services.checks": "Check GrpcCheck HttpCheck TcpCheck TtlCheck",
        f"._services.grpc_channels.{channel}": "grpc_channel",
        "._services.instances": "CheckResult Instance InstanceState",
        "._services.service_table": "Change ChangeType",
        "coordinator_common.flags.evaluation": "Evaluation",
        "coordinator_common.tls_settings": "Tls",
        ".errors": (
            "AlreadyExists Closed ClusterMismatch Compacted CoordinatorError DeadlineExceeded "
            "FenceStale FutureRevision InvalidArgument InvalidConfig LimitExceeded LockTaken "
            "LoginFailed NoInstance NotFound NotUsableHere OutcomeUnknown PartlyDeleted "
            "PermissionDenied ReplyTooLarge RequestRefused SessionExists SessionLost "
            "SessionNotFound TlsMismatch Unavailable"
        ),
    }
