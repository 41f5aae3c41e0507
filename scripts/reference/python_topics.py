"""The layout of the Python API reference: the page, section and position of each public name.

A class is described together with its methods, except `Client`, whose methods appear under their topics.
"""

TOPICS: dict[str, dict[str, str]] = {
    "python-client.md": {
        "Connecting": "connect Client Client.close Tls",
        "Traces": "instrument uninstrument",
    },
    "python-keys.md": {
        "Reading and writing": """
            Client.get Client.put Client.delete Client.range Client.range_all Client.children Client.history
            KeyValue PutResult DeleteResult RangeResult KeyVersion""",
        "Transactions": """
            Client.txn Txn TxnResult Key Prefix Span Compare Operation Put Get Range Delete Nested""",
        "Watches": "Client.watch Watch EventBatch Event EventType Cause",
        "Caches": "Client.cache Cache CacheChanges CacheChange",
        "Sessions": """
            Client.session Session Client.sessions Client.get_session Client.close_session SessionRecord""",
    },
    "python-services.md": {
        "Registration": "Client.register Registration drain_on_sigterm",
        "Discovery": """
            Client.discover ServiceView Client.discover_all ServicesView Client.instances Client.services
            Instance InstanceState Changes Change ChangeType""",
        "Health checks": "HttpCheck TcpCheck GrpcCheck TtlCheck Check CheckResult",
        "Managing services": """
            Client.set_instance_state Client.resume_instance Client.deregister
            Client.set_service_proxies Client.service_proxies""",
    },
    "python-balancing.md": {
        "HTTP and gRPC": "http_transport grpc_channel",
        "Balancers": "Balancer Call Ejection",
        "Policies": "RoundRobin Weighted LeastOutstanding PowerOfTwo ConsistentHash ZoneFirst Policy",
    },
    "python-settings.md": {
        "Application settings": "Client.config LiveConfig",
        "Feature flags": "Client.flags Flags Evaluation FlagChanges Client.put_flag Client.switch_flag",
        "OpenFeature": "FlagProvider",
    },
    "python-locks.md": {
        "Locks": "Client.lock Lock Client.guarded_put Client.rwlock RWLock",
        "Elections": "Client.election Election Leader Leaders",
        "Semaphores": "Client.semaphore Semaphore",
        "Barriers": "Client.barrier Barrier Client.double_barrier DoubleBarrier",
        "Counters": "Client.counter Counter",
    },
    "python-messages.md": {
        "Queues": "Client.queue Queue Claim QueueItem Client.priority_queue PriorityQueue",
        "Channels": "Client.publish Client.subscribe Subscription ChannelMessage Client.channels ChannelInfo",
        "Topics": "Client.topic Topic TopicReader TopicMessage",
        "Webhooks": """
            Client.create_webhook Client.webhooks Client.webhook Client.change_webhook Client.test_webhook
            Client.delete_webhook Webhook WebhookDelivery""",
    },
    "python-admin.md": {
        "Members": """
            Client.status Client.members Client.add_member Client.promote_member Client.remove_member
            Client.update_member_address Client.transfer_leadership Client.finalize_upgrade
            MemberStatus Member Alarm""",
        "Backups and compaction": "Client.save_snapshot SavedSnapshot Client.compact",
        "Authentication": """
            Client.auth_status Client.enable_auth Client.disable_auth Client.issue_token Client.log_out
            Client.create_api_token Client.api_tokens Client.revoke_api_token Client.issue_job_token
            Client.get_sign_on Client.set_sign_on AuthStatus Token ApiToken SignOnChange""",
        "Users": """
            Client.add_user Client.users Client.get_user Client.change_password Client.grant_role
            Client.revoke_role Client.delete_user User""",
        "Roles": """
            Client.add_role Client.roles Client.get_role Client.grant_permission Client.revoke_permission
            Client.delete_role Client.explain_access Role Permission Access AccessExplanation""",
        "Quotas": "Client.set_quota Client.quotas Client.delete_quota Client.usage Quota Usage",
    },
    "python-testing.md": {
        "Real nodes": "Nodes Node NodeError",
    },
}
ERRORS_PAGE = "python-client.md"
"""This page ends with a table of the package's exceptions, which therefore need no entry above."""
