from coordinator_client.pb import common_pb2 as _common_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class StatusRequest(_message.Message):
    __slots__ = ("digest",)
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    digest: bool
    def __init__(self, digest: _Optional[bool] = ...) -> None: ...

class StatusResponse(_message.Message):
    __slots__ = ("header", "name", "version", "role", "leader_id", "leader_name", "term", "commit_index", "applied_index", "revision", "compacted_revision", "snapshot_index", "journal_size_bytes", "snapshot_size_bytes", "key_count", "session_count", "watch_count", "digest", "uptime_s", "state_size_bytes", "history_size_bytes", "state_size_bytes_max", "disk_free_bytes", "alarms", "format", "format_max", "format_held", "certificate_expiry_ms", "backup_time_ms", "staleness_s", "trouble")
    class Role(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        ROLE_UNSPECIFIED: _ClassVar[StatusResponse.Role]
        FOLLOWER: _ClassVar[StatusResponse.Role]
        CANDIDATE: _ClassVar[StatusResponse.Role]
        LEADER: _ClassVar[StatusResponse.Role]
        LEARNER: _ClassVar[StatusResponse.Role]
    ROLE_UNSPECIFIED: StatusResponse.Role
    FOLLOWER: StatusResponse.Role
    CANDIDATE: StatusResponse.Role
    LEADER: StatusResponse.Role
    LEARNER: StatusResponse.Role
    HEADER_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    ROLE_FIELD_NUMBER: _ClassVar[int]
    LEADER_ID_FIELD_NUMBER: _ClassVar[int]
    LEADER_NAME_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    COMMIT_INDEX_FIELD_NUMBER: _ClassVar[int]
    APPLIED_INDEX_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    COMPACTED_REVISION_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOT_INDEX_FIELD_NUMBER: _ClassVar[int]
    JOURNAL_SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOT_SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    KEY_COUNT_FIELD_NUMBER: _ClassVar[int]
    SESSION_COUNT_FIELD_NUMBER: _ClassVar[int]
    WATCH_COUNT_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    UPTIME_S_FIELD_NUMBER: _ClassVar[int]
    STATE_SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    HISTORY_SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    STATE_SIZE_BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    DISK_FREE_BYTES_FIELD_NUMBER: _ClassVar[int]
    ALARMS_FIELD_NUMBER: _ClassVar[int]
    FORMAT_FIELD_NUMBER: _ClassVar[int]
    FORMAT_MAX_FIELD_NUMBER: _ClassVar[int]
    FORMAT_HELD_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_EXPIRY_MS_FIELD_NUMBER: _ClassVar[int]
    BACKUP_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    STALENESS_S_FIELD_NUMBER: _ClassVar[int]
    TROUBLE_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    name: str
    version: str
    role: StatusResponse.Role
    leader_id: int
    leader_name: str
    term: int
    commit_index: int
    applied_index: int
    revision: int
    compacted_revision: int
    snapshot_index: int
    journal_size_bytes: int
    snapshot_size_bytes: int
    key_count: int
    session_count: int
    watch_count: int
    digest: str
    uptime_s: float
    state_size_bytes: int
    history_size_bytes: int
    state_size_bytes_max: int
    disk_free_bytes: int
    alarms: _containers.RepeatedCompositeFieldContainer[Alarm]
    format: int
    format_max: int
    format_held: bool
    certificate_expiry_ms: int
    backup_time_ms: int
    staleness_s: float
    trouble: str
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., name: _Optional[str] = ..., version: _Optional[str] = ..., role: _Optional[_Union[StatusResponse.Role, str]] = ..., leader_id: _Optional[int] = ..., leader_name: _Optional[str] = ..., term: _Optional[int] = ..., commit_index: _Optional[int] = ..., applied_index: _Optional[int] = ..., revision: _Optional[int] = ..., compacted_revision: _Optional[int] = ..., snapshot_index: _Optional[int] = ..., journal_size_bytes: _Optional[int] = ..., snapshot_size_bytes: _Optional[int] = ..., key_count: _Optional[int] = ..., session_count: _Optional[int] = ..., watch_count: _Optional[int] = ..., digest: _Optional[str] = ..., uptime_s: _Optional[float] = ..., state_size_bytes: _Optional[int] = ..., history_size_bytes: _Optional[int] = ..., state_size_bytes_max: _Optional[int] = ..., disk_free_bytes: _Optional[int] = ..., alarms: _Optional[_Iterable[_Union[Alarm, _Mapping]]] = ..., format: _Optional[int] = ..., format_max: _Optional[int] = ..., format_held: _Optional[bool] = ..., certificate_expiry_ms: _Optional[int] = ..., backup_time_ms: _Optional[int] = ..., staleness_s: _Optional[float] = ..., trouble: _Optional[str] = ...) -> None: ...

class Alarm(_message.Message):
    __slots__ = ("kind", "member_id", "message")
    class Kind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        KIND_UNSPECIFIED: _ClassVar[Alarm.Kind]
        DIVERGED: _ClassVar[Alarm.Kind]
        DISAGREEMENT: _ClassVar[Alarm.Kind]
        SPACE_QUOTA: _ClassVar[Alarm.Kind]
        DISK: _ClassVar[Alarm.Kind]
        RAISED_NO_SPACE: _ClassVar[Alarm.Kind]
        RAISED_CORRUPT: _ClassVar[Alarm.Kind]
        FORKED_HISTORY: _ClassVar[Alarm.Kind]
        SHRUNK_LOG: _ClassVar[Alarm.Kind]
        CLONE: _ClassVar[Alarm.Kind]
    KIND_UNSPECIFIED: Alarm.Kind
    DIVERGED: Alarm.Kind
    DISAGREEMENT: Alarm.Kind
    SPACE_QUOTA: Alarm.Kind
    DISK: Alarm.Kind
    RAISED_NO_SPACE: Alarm.Kind
    RAISED_CORRUPT: Alarm.Kind
    FORKED_HISTORY: Alarm.Kind
    SHRUNK_LOG: Alarm.Kind
    CLONE: Alarm.Kind
    KIND_FIELD_NUMBER: _ClassVar[int]
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    kind: Alarm.Kind
    member_id: int
    message: str
    def __init__(self, kind: _Optional[_Union[Alarm.Kind, str]] = ..., member_id: _Optional[int] = ..., message: _Optional[str] = ...) -> None: ...

class ExamineRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ExamineResponse(_message.Message):
    __slots__ = ("header", "node", "leader", "members", "alarms", "state_size_bytes", "state_size_bytes_max", "quotas", "foreign_keys", "clone", "failed_services", "stuck_webhooks")
    class Certificate(_message.Message):
        __slots__ = ("setting", "expires_s", "warn_s", "missing_host", "authorities", "id", "revoked", "issuer_ids", "expiring_authority", "parents", "intermediates", "fault", "reload_error")
        SETTING_FIELD_NUMBER: _ClassVar[int]
        EXPIRES_S_FIELD_NUMBER: _ClassVar[int]
        WARN_S_FIELD_NUMBER: _ClassVar[int]
        MISSING_HOST_FIELD_NUMBER: _ClassVar[int]
        AUTHORITIES_FIELD_NUMBER: _ClassVar[int]
        ID_FIELD_NUMBER: _ClassVar[int]
        REVOKED_FIELD_NUMBER: _ClassVar[int]
        ISSUER_IDS_FIELD_NUMBER: _ClassVar[int]
        EXPIRING_AUTHORITY_FIELD_NUMBER: _ClassVar[int]
        PARENTS_FIELD_NUMBER: _ClassVar[int]
        INTERMEDIATES_FIELD_NUMBER: _ClassVar[int]
        FAULT_FIELD_NUMBER: _ClassVar[int]
        RELOAD_ERROR_FIELD_NUMBER: _ClassVar[int]
        setting: str
        expires_s: float
        warn_s: float
        missing_host: str
        authorities: _containers.RepeatedScalarFieldContainer[str]
        id: str
        revoked: bool
        issuer_ids: _containers.RepeatedScalarFieldContainer[str]
        expiring_authority: str
        parents: _containers.RepeatedScalarFieldContainer[str]
        intermediates: _containers.RepeatedScalarFieldContainer[str]
        fault: str
        reload_error: str
        def __init__(self, setting: _Optional[str] = ..., expires_s: _Optional[float] = ..., warn_s: _Optional[float] = ..., missing_host: _Optional[str] = ..., authorities: _Optional[_Iterable[str]] = ..., id: _Optional[str] = ..., revoked: _Optional[bool] = ..., issuer_ids: _Optional[_Iterable[str]] = ..., expiring_authority: _Optional[str] = ..., parents: _Optional[_Iterable[str]] = ..., intermediates: _Optional[_Iterable[str]] = ..., fault: _Optional[str] = ..., reload_error: _Optional[str] = ...) -> None: ...
    class Backups(_message.Message):
        __slots__ = ("interval_s", "newest_s", "error")
        INTERVAL_S_FIELD_NUMBER: _ClassVar[int]
        NEWEST_S_FIELD_NUMBER: _ClassVar[int]
        ERROR_FIELD_NUMBER: _ClassVar[int]
        interval_s: float
        newest_s: float
        error: str
        def __init__(self, interval_s: _Optional[float] = ..., newest_s: _Optional[float] = ..., error: _Optional[str] = ...) -> None: ...
    class Vitals(_message.Message):
        __slots__ = ("version", "format", "format_max", "format_held", "time_s", "uptime_s", "connected", "sync_s", "disk_free_bytes", "disk_free_bytes_min", "certificates", "backups", "staleness_s", "trouble", "waiting_share", "postponements", "settings", "revocations_revision", "listens_elsewhere", "memory_limit_bytes", "lookup_fault", "dns_refusal", "stamps_ahead_s", "large_ranges", "skipped_keys", "tight_limits", "client_certificates")
        class SettingsEntry(_message.Message):
            __slots__ = ("key", "value")
            KEY_FIELD_NUMBER: _ClassVar[int]
            VALUE_FIELD_NUMBER: _ClassVar[int]
            key: str
            value: str
            def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
        VERSION_FIELD_NUMBER: _ClassVar[int]
        FORMAT_FIELD_NUMBER: _ClassVar[int]
        FORMAT_MAX_FIELD_NUMBER: _ClassVar[int]
        FORMAT_HELD_FIELD_NUMBER: _ClassVar[int]
        TIME_S_FIELD_NUMBER: _ClassVar[int]
        UPTIME_S_FIELD_NUMBER: _ClassVar[int]
        CONNECTED_FIELD_NUMBER: _ClassVar[int]
        SYNC_S_FIELD_NUMBER: _ClassVar[int]
        DISK_FREE_BYTES_FIELD_NUMBER: _ClassVar[int]
        DISK_FREE_BYTES_MIN_FIELD_NUMBER: _ClassVar[int]
        CERTIFICATES_FIELD_NUMBER: _ClassVar[int]
        BACKUPS_FIELD_NUMBER: _ClassVar[int]
        STALENESS_S_FIELD_NUMBER: _ClassVar[int]
        TROUBLE_FIELD_NUMBER: _ClassVar[int]
        WAITING_SHARE_FIELD_NUMBER: _ClassVar[int]
        POSTPONEMENTS_FIELD_NUMBER: _ClassVar[int]
        SETTINGS_FIELD_NUMBER: _ClassVar[int]
        REVOCATIONS_REVISION_FIELD_NUMBER: _ClassVar[int]
        LISTENS_ELSEWHERE_FIELD_NUMBER: _ClassVar[int]
        MEMORY_LIMIT_BYTES_FIELD_NUMBER: _ClassVar[int]
        LOOKUP_FAULT_FIELD_NUMBER: _ClassVar[int]
        DNS_REFUSAL_FIELD_NUMBER: _ClassVar[int]
        STAMPS_AHEAD_S_FIELD_NUMBER: _ClassVar[int]
        LARGE_RANGES_FIELD_NUMBER: _ClassVar[int]
        SKIPPED_KEYS_FIELD_NUMBER: _ClassVar[int]
        TIGHT_LIMITS_FIELD_NUMBER: _ClassVar[int]
        CLIENT_CERTIFICATES_FIELD_NUMBER: _ClassVar[int]
        version: str
        format: int
        format_max: int
        format_held: bool
        time_s: float
        uptime_s: float
        connected: _containers.RepeatedScalarFieldContainer[int]
        sync_s: float
        disk_free_bytes: int
        disk_free_bytes_min: int
        certificates: _containers.RepeatedCompositeFieldContainer[ExamineResponse.Certificate]
        backups: ExamineResponse.Backups
        staleness_s: float
        trouble: str
        waiting_share: float
        postponements: _containers.RepeatedCompositeFieldContainer[ExamineResponse.Postponement]
        settings: _containers.ScalarMap[str, str]
        revocations_revision: int
        listens_elsewhere: str
        memory_limit_bytes: int
        lookup_fault: str
        dns_refusal: str
        stamps_ahead_s: float
        large_ranges: _containers.RepeatedCompositeFieldContainer[ExamineResponse.LargeRange]
        skipped_keys: _containers.RepeatedCompositeFieldContainer[ExamineResponse.SkippedKey]
        tight_limits: _containers.RepeatedCompositeFieldContainer[ExamineResponse.TightLimit]
        client_certificates: _containers.RepeatedCompositeFieldContainer[ExamineResponse.ClientCertificate]
        def __init__(self, version: _Optional[str] = ..., format: _Optional[int] = ..., format_max: _Optional[int] = ..., format_held: _Optional[bool] = ..., time_s: _Optional[float] = ..., uptime_s: _Optional[float] = ..., connected: _Optional[_Iterable[int]] = ..., sync_s: _Optional[float] = ..., disk_free_bytes: _Optional[int] = ..., disk_free_bytes_min: _Optional[int] = ..., certificates: _Optional[_Iterable[_Union[ExamineResponse.Certificate, _Mapping]]] = ..., backups: _Optional[_Union[ExamineResponse.Backups, _Mapping]] = ..., staleness_s: _Optional[float] = ..., trouble: _Optional[str] = ..., waiting_share: _Optional[float] = ..., postponements: _Optional[_Iterable[_Union[ExamineResponse.Postponement, _Mapping]]] = ..., settings: _Optional[_Mapping[str, str]] = ..., revocations_revision: _Optional[int] = ..., listens_elsewhere: _Optional[str] = ..., memory_limit_bytes: _Optional[int] = ..., lookup_fault: _Optional[str] = ..., dns_refusal: _Optional[str] = ..., stamps_ahead_s: _Optional[float] = ..., large_ranges: _Optional[_Iterable[_Union[ExamineResponse.LargeRange, _Mapping]]] = ..., skipped_keys: _Optional[_Iterable[_Union[ExamineResponse.SkippedKey, _Mapping]]] = ..., tight_limits: _Optional[_Iterable[_Union[ExamineResponse.TightLimit, _Mapping]]] = ..., client_certificates: _Optional[_Iterable[_Union[ExamineResponse.ClientCertificate, _Mapping]]] = ...) -> None: ...
    class ClientCertificate(_message.Message):
        __slots__ = ("user", "expires_s", "due", "first_s", "connected_s", "idle_s", "pause_s")
        USER_FIELD_NUMBER: _ClassVar[int]
        EXPIRES_S_FIELD_NUMBER: _ClassVar[int]
        DUE_FIELD_NUMBER: _ClassVar[int]
        FIRST_S_FIELD_NUMBER: _ClassVar[int]
        CONNECTED_S_FIELD_NUMBER: _ClassVar[int]
        IDLE_S_FIELD_NUMBER: _ClassVar[int]
        PAUSE_S_FIELD_NUMBER: _ClassVar[int]
        user: str
        expires_s: float
        due: bool
        first_s: float
        connected_s: float
        idle_s: float
        pause_s: float
        def __init__(self, user: _Optional[str] = ..., expires_s: _Optional[float] = ..., due: _Optional[bool] = ..., first_s: _Optional[float] = ..., connected_s: _Optional[float] = ..., idle_s: _Optional[float] = ..., pause_s: _Optional[float] = ...) -> None: ...
    class TightLimit(_message.Message):
        __slots__ = ("kind", "user", "prefix", "resource", "used", "limit", "refused_for_s")
        KIND_FIELD_NUMBER: _ClassVar[int]
        USER_FIELD_NUMBER: _ClassVar[int]
        PREFIX_FIELD_NUMBER: _ClassVar[int]
        RESOURCE_FIELD_NUMBER: _ClassVar[int]
        USED_FIELD_NUMBER: _ClassVar[int]
        LIMIT_FIELD_NUMBER: _ClassVar[int]
        REFUSED_FOR_S_FIELD_NUMBER: _ClassVar[int]
        kind: str
        user: str
        prefix: str
        resource: str
        used: int
        limit: int
        refused_for_s: float
        def __init__(self, kind: _Optional[str] = ..., user: _Optional[str] = ..., prefix: _Optional[str] = ..., resource: _Optional[str] = ..., used: _Optional[int] = ..., limit: _Optional[int] = ..., refused_for_s: _Optional[float] = ...) -> None: ...
    class FailedService(_message.Message):
        __slots__ = ("name", "cause", "down_s")
        NAME_FIELD_NUMBER: _ClassVar[int]
        CAUSE_FIELD_NUMBER: _ClassVar[int]
        DOWN_S_FIELD_NUMBER: _ClassVar[int]
        name: str
        cause: str
        down_s: float
        def __init__(self, name: _Optional[str] = ..., cause: _Optional[str] = ..., down_s: _Optional[float] = ...) -> None: ...
    class StuckWebhook(_message.Message):
        __slots__ = ("id", "owner", "failing_s", "gone")
        ID_FIELD_NUMBER: _ClassVar[int]
        OWNER_FIELD_NUMBER: _ClassVar[int]
        FAILING_S_FIELD_NUMBER: _ClassVar[int]
        GONE_FIELD_NUMBER: _ClassVar[int]
        id: str
        owner: str
        failing_s: float
        gone: bool
        def __init__(self, id: _Optional[str] = ..., owner: _Optional[str] = ..., failing_s: _Optional[float] = ..., gone: _Optional[bool] = ...) -> None: ...
    class LargeRange(_message.Message):
        __slots__ = ("start", "deleted", "used", "limit", "assumed")
        START_FIELD_NUMBER: _ClassVar[int]
        DELETED_FIELD_NUMBER: _ClassVar[int]
        USED_FIELD_NUMBER: _ClassVar[int]
        LIMIT_FIELD_NUMBER: _ClassVar[int]
        ASSUMED_FIELD_NUMBER: _ClassVar[int]
        start: str
        deleted: bool
        used: int
        limit: int
        assumed: bool
        def __init__(self, start: _Optional[str] = ..., deleted: _Optional[bool] = ..., used: _Optional[int] = ..., limit: _Optional[int] = ..., assumed: _Optional[bool] = ...) -> None: ...
    class SkippedKey(_message.Message):
        __slots__ = ("key", "reason", "total")
        KEY_FIELD_NUMBER: _ClassVar[int]
        REASON_FIELD_NUMBER: _ClassVar[int]
        TOTAL_FIELD_NUMBER: _ClassVar[int]
        key: str
        reason: str
        total: int
        def __init__(self, key: _Optional[str] = ..., reason: _Optional[str] = ..., total: _Optional[int] = ...) -> None: ...
    class Postponement(_message.Message):
        __slots__ = ("cause", "member", "sessions", "delay_s")
        CAUSE_FIELD_NUMBER: _ClassVar[int]
        MEMBER_FIELD_NUMBER: _ClassVar[int]
        SESSIONS_FIELD_NUMBER: _ClassVar[int]
        DELAY_S_FIELD_NUMBER: _ClassVar[int]
        cause: str
        member: int
        sessions: int
        delay_s: float
        def __init__(self, cause: _Optional[str] = ..., member: _Optional[int] = ..., sessions: _Optional[int] = ..., delay_s: _Optional[float] = ...) -> None: ...
    class ExaminedMember(_message.Message):
        __slots__ = ("id", "name", "voter", "client_address", "peer_address", "lag", "vitals", "clock_offset_s", "clock_error_s")
        ID_FIELD_NUMBER: _ClassVar[int]
        NAME_FIELD_NUMBER: _ClassVar[int]
        VOTER_FIELD_NUMBER: _ClassVar[int]
        CLIENT_ADDRESS_FIELD_NUMBER: _ClassVar[int]
        PEER_ADDRESS_FIELD_NUMBER: _ClassVar[int]
        LAG_FIELD_NUMBER: _ClassVar[int]
        VITALS_FIELD_NUMBER: _ClassVar[int]
        CLOCK_OFFSET_S_FIELD_NUMBER: _ClassVar[int]
        CLOCK_ERROR_S_FIELD_NUMBER: _ClassVar[int]
        id: int
        name: str
        voter: bool
        client_address: str
        peer_address: str
        lag: int
        vitals: ExamineResponse.Vitals
        clock_offset_s: float
        clock_error_s: float
        def __init__(self, id: _Optional[int] = ..., name: _Optional[str] = ..., voter: _Optional[bool] = ..., client_address: _Optional[str] = ..., peer_address: _Optional[str] = ..., lag: _Optional[int] = ..., vitals: _Optional[_Union[ExamineResponse.Vitals, _Mapping]] = ..., clock_offset_s: _Optional[float] = ..., clock_error_s: _Optional[float] = ...) -> None: ...
    class RaisedAlarm(_message.Message):
        __slots__ = ("kind", "member", "message")
        KIND_FIELD_NUMBER: _ClassVar[int]
        MEMBER_FIELD_NUMBER: _ClassVar[int]
        MESSAGE_FIELD_NUMBER: _ClassVar[int]
        kind: str
        member: str
        message: str
        def __init__(self, kind: _Optional[str] = ..., member: _Optional[str] = ..., message: _Optional[str] = ...) -> None: ...
    class QuotaUse(_message.Message):
        __slots__ = ("prefix", "user", "resource", "used", "limit")
        PREFIX_FIELD_NUMBER: _ClassVar[int]
        USER_FIELD_NUMBER: _ClassVar[int]
        RESOURCE_FIELD_NUMBER: _ClassVar[int]
        USED_FIELD_NUMBER: _ClassVar[int]
        LIMIT_FIELD_NUMBER: _ClassVar[int]
        prefix: str
        user: str
        resource: str
        used: int
        limit: int
        def __init__(self, prefix: _Optional[str] = ..., user: _Optional[str] = ..., resource: _Optional[str] = ..., used: _Optional[int] = ..., limit: _Optional[int] = ...) -> None: ...
    class ForeignKeys(_message.Message):
        __slots__ = ("service", "exists", "count", "example")
        SERVICE_FIELD_NUMBER: _ClassVar[int]
        EXISTS_FIELD_NUMBER: _ClassVar[int]
        COUNT_FIELD_NUMBER: _ClassVar[int]
        EXAMPLE_FIELD_NUMBER: _ClassVar[int]
        service: str
        exists: bool
        count: int
        example: str
        def __init__(self, service: _Optional[str] = ..., exists: _Optional[bool] = ..., count: _Optional[int] = ..., example: _Optional[str] = ...) -> None: ...
    HEADER_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    ALARMS_FIELD_NUMBER: _ClassVar[int]
    STATE_SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    STATE_SIZE_BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    QUOTAS_FIELD_NUMBER: _ClassVar[int]
    FOREIGN_KEYS_FIELD_NUMBER: _ClassVar[int]
    CLONE_FIELD_NUMBER: _ClassVar[int]
    FAILED_SERVICES_FIELD_NUMBER: _ClassVar[int]
    STUCK_WEBHOOKS_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    node: str
    leader: str
    members: _containers.RepeatedCompositeFieldContainer[ExamineResponse.ExaminedMember]
    alarms: _containers.RepeatedCompositeFieldContainer[ExamineResponse.RaisedAlarm]
    state_size_bytes: int
    state_size_bytes_max: int
    quotas: _containers.RepeatedCompositeFieldContainer[ExamineResponse.QuotaUse]
    foreign_keys: _containers.RepeatedCompositeFieldContainer[ExamineResponse.ForeignKeys]
    clone: bool
    failed_services: _containers.RepeatedCompositeFieldContainer[ExamineResponse.FailedService]
    stuck_webhooks: _containers.RepeatedCompositeFieldContainer[ExamineResponse.StuckWebhook]
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., node: _Optional[str] = ..., leader: _Optional[str] = ..., members: _Optional[_Iterable[_Union[ExamineResponse.ExaminedMember, _Mapping]]] = ..., alarms: _Optional[_Iterable[_Union[ExamineResponse.RaisedAlarm, _Mapping]]] = ..., state_size_bytes: _Optional[int] = ..., state_size_bytes_max: _Optional[int] = ..., quotas: _Optional[_Iterable[_Union[ExamineResponse.QuotaUse, _Mapping]]] = ..., foreign_keys: _Optional[_Iterable[_Union[ExamineResponse.ForeignKeys, _Mapping]]] = ..., clone: _Optional[bool] = ..., failed_services: _Optional[_Iterable[_Union[ExamineResponse.FailedService, _Mapping]]] = ..., stuck_webhooks: _Optional[_Iterable[_Union[ExamineResponse.StuckWebhook, _Mapping]]] = ...) -> None: ...

class MemberListRequest(_message.Message):
    __slots__ = ("linearizable", "lag")
    LINEARIZABLE_FIELD_NUMBER: _ClassVar[int]
    LAG_FIELD_NUMBER: _ClassVar[int]
    linearizable: bool
    lag: bool
    def __init__(self, linearizable: _Optional[bool] = ..., lag: _Optional[bool] = ...) -> None: ...

class Member(_message.Message):
    __slots__ = ("id", "name", "peer_address", "client_address", "leader", "connected", "voter", "lag")
    ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    PEER_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    CLIENT_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    CONNECTED_FIELD_NUMBER: _ClassVar[int]
    VOTER_FIELD_NUMBER: _ClassVar[int]
    LAG_FIELD_NUMBER: _ClassVar[int]
    id: int
    name: str
    peer_address: str
    client_address: str
    leader: bool
    connected: bool
    voter: bool
    lag: int
    def __init__(self, id: _Optional[int] = ..., name: _Optional[str] = ..., peer_address: _Optional[str] = ..., client_address: _Optional[str] = ..., leader: _Optional[bool] = ..., connected: _Optional[bool] = ..., voter: _Optional[bool] = ..., lag: _Optional[int] = ...) -> None: ...

class MemberListResponse(_message.Message):
    __slots__ = ("header", "members")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    members: _containers.RepeatedCompositeFieldContainer[Member]
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., members: _Optional[_Iterable[_Union[Member, _Mapping]]] = ...) -> None: ...

class MemberAddRequest(_message.Message):
    __slots__ = ("name", "peer_address")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PEER_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    name: str
    peer_address: str
    def __init__(self, name: _Optional[str] = ..., peer_address: _Optional[str] = ...) -> None: ...

class MemberAddResponse(_message.Message):
    __slots__ = ("header", "member", "join_secret")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    JOIN_SECRET_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    member: Member
    join_secret: str
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., member: _Optional[_Union[Member, _Mapping]] = ..., join_secret: _Optional[str] = ...) -> None: ...

class MemberPromoteRequest(_message.Message):
    __slots__ = ("id",)
    ID_FIELD_NUMBER: _ClassVar[int]
    id: int
    def __init__(self, id: _Optional[int] = ...) -> None: ...

class MemberPromoteResponse(_message.Message):
    __slots__ = ("header", "member")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    member: Member
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., member: _Optional[_Union[Member, _Mapping]] = ...) -> None: ...

class MemberRemoveRequest(_message.Message):
    __slots__ = ("id", "force")
    ID_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    id: int
    force: bool
    def __init__(self, id: _Optional[int] = ..., force: _Optional[bool] = ...) -> None: ...

class MemberRemoveResponse(_message.Message):
    __slots__ = ("header",)
    HEADER_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ...) -> None: ...

class MemberUpdateAddressRequest(_message.Message):
    __slots__ = ("id", "peer_address")
    ID_FIELD_NUMBER: _ClassVar[int]
    PEER_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    id: int
    peer_address: str
    def __init__(self, id: _Optional[int] = ..., peer_address: _Optional[str] = ...) -> None: ...

class MemberUpdateAddressResponse(_message.Message):
    __slots__ = ("header", "member")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    member: Member
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., member: _Optional[_Union[Member, _Mapping]] = ...) -> None: ...

class TransferLeadershipRequest(_message.Message):
    __slots__ = ("target_id",)
    TARGET_ID_FIELD_NUMBER: _ClassVar[int]
    target_id: int
    def __init__(self, target_id: _Optional[int] = ...) -> None: ...

class TransferLeadershipResponse(_message.Message):
    __slots__ = ("header", "leader_id", "leader_name")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    LEADER_ID_FIELD_NUMBER: _ClassVar[int]
    LEADER_NAME_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    leader_id: int
    leader_name: str
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., leader_id: _Optional[int] = ..., leader_name: _Optional[str] = ...) -> None: ...

class FinalizeUpgradeRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class FinalizeUpgradeResponse(_message.Message):
    __slots__ = ("header", "format")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    FORMAT_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    format: int
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., format: _Optional[int] = ...) -> None: ...

class JoinRequest(_message.Message):
    __slots__ = ("name", "join_secret")
    NAME_FIELD_NUMBER: _ClassVar[int]
    JOIN_SECRET_FIELD_NUMBER: _ClassVar[int]
    name: str
    join_secret: str
    def __init__(self, name: _Optional[str] = ..., join_secret: _Optional[str] = ...) -> None: ...

class JoinResponse(_message.Message):
    __slots__ = ("header", "member_id", "cluster_key", "members")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_KEY_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    member_id: int
    cluster_key: int
    members: _containers.RepeatedCompositeFieldContainer[Member]
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., member_id: _Optional[int] = ..., cluster_key: _Optional[int] = ..., members: _Optional[_Iterable[_Union[Member, _Mapping]]] = ...) -> None: ...

class SnapshotSaveRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class SnapshotSaveResponse(_message.Message):
    __slots__ = ("about", "chunk")
    ABOUT_FIELD_NUMBER: _ClassVar[int]
    CHUNK_FIELD_NUMBER: _ClassVar[int]
    about: SnapshotAbout
    chunk: bytes
    def __init__(self, about: _Optional[_Union[SnapshotAbout, _Mapping]] = ..., chunk: _Optional[bytes] = ...) -> None: ...

class SnapshotAbout(_message.Message):
    __slots__ = ("header", "index", "term", "revision", "size_bytes")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    header: _common_pb2.ResponseHeader
    index: int
    term: int
    revision: int
    size_bytes: int
    def __init__(self, header: _Optional[_Union[_common_pb2.ResponseHeader, _Mapping]] = ..., index: _Optional[int] = ..., term: _Optional[int] = ..., revision: _Optional[int] = ..., size_bytes: _Optional[int] = ...) -> None: ...
