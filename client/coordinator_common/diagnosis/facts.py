"""The data that is collected when a cluster is examined. `rules.py` looks for problems in this data.

`ExamineResponse` in cluster.proto has the same fields, and describes them. Each field has protobuf's default value.
"""

from typing import Annotated

from msgspec import Meta, Struct, field

FULL_SHARE = 0.9
"""The share of a quota that may be used before there is a warning."""

Seconds = Annotated[float, Meta(ge=-1e12, le=1e12)]
"""A duration, or a time since 1970. The bounds make the decoder reject infinite values from other members."""
Count = Annotated[int, Meta(ge=0, le=2**63 - 1)]


class Certificate(Struct, frozen=True, kw_only=True):
    """A file of certificates that a member uses."""

    setting: str = ""
    expires_s: Seconds = 0.0
    warn_s: Seconds = 0.0
    missing_host: str = ""
    authorities: tuple[str, ...] = ()
    id: str = ""
    revoked: bool = False
    issuer_ids: tuple[str, ...] = ()
    expiring_authority: str = ""
    parents: tuple[str, ...] = ()
    intermediates: tuple[str, ...] = ()
    fault: str = ""
    reload_error: str = ""


class ClientCertificate(Struct, frozen=True, kw_only=True):
    """A certificate that a client has lately used with a member."""

    user: str = ""
    expires_s: Seconds = 0.0
    due: bool = False
    first_s: Seconds = 0.0
    connected_s: Seconds = 0.0
    idle_s: Seconds | None = None
    pause_s: Seconds = 0.0


class Backups(Struct, frozen=True, kw_only=True):
    """The scheduled backups of a member."""

    interval_s: Seconds = 0.0
    newest_s: Seconds = 0.0
    error: str = ""


class Postponement(Struct, frozen=True, kw_only=True):
    """A group of sessions whose expiry the leader postpones, all for the same reason."""

    cause: str = ""
    member: int = 0
    sessions: int = 0
    delay_s: Seconds = 0.0


class LargeRange(Struct, frozen=True, kw_only=True):
    """A range of keys that etcd clients read or delete in one call, and that is nearly too large for one call."""

    start: str = ""
    deleted: bool = False
    assumed: bool = False
    used: Count = 0
    limit: Count = 0


class SkippedKey(Struct, frozen=True, kw_only=True):
    """A key that the service catalog ignores.

    The catalog can import the instances that other service registries store in etcd. The ignored key holds either such
    an instance, or the configuration for importing from such a registry.
    """

    key: str = ""
    reason: str = ""
    total: Count = 0


class TightLimit(Struct, frozen=True, kw_only=True):
    """A limit that is nearly used up, or that has recently refused a request."""

    kind: str = ""
    user: str = ""
    prefix: str = ""
    resource: str = ""
    used: Count = 0
    limit: Count = 0
    refused_for_s: Seconds | None = None


class Vitals(Struct, frozen=True, kw_only=True):
    """A member's report on its own state.

    Members also send it to each other, as a map. So the fields of this class and of its parts must keep their names and
    types, and a new field needs a default.
    """

    version: str = ""
    format: int = 0
    format_max: int = 0
    format_held: bool = False
    time_s: Seconds = 0.0
    stamps_ahead_s: Seconds = 0.0
    uptime_s: Seconds = 0.0
    connected: tuple[int, ...] = ()
    sync_s: Seconds = 0.0
    disk_free_bytes: int | None = None
    disk_free_bytes_min: int = 0
    certificates: tuple[Certificate, ...] = ()
    backups: Backups | None = None
    postponements: tuple[Postponement, ...] = ()
    large_ranges: tuple[LargeRange, ...] = ()
    skipped_keys: tuple[SkippedKey, ...] = ()
    staleness_s: Seconds | None = None
    trouble: str = ""
    waiting_share: Annotated[float, Meta(ge=0, le=1e12)] = 0.0
    settings: dict[str, str] = field(default_factory=dict)
    revocations_revision: Count = 0
    listens_elsewhere: str = ""
    lookup_fault: str = ""
    dns_refusal: str = ""
    memory_limit_bytes: Count = 0
    tight_limits: tuple[TightLimit, ...] = ()
    client_certificates: tuple[ClientCertificate, ...] = ()

    @property
    def complete(self) -> bool:
        """Whether the report is complete. If only a member's status is known, it has little more than the version."""
        return self.format > 0


class ExaminedMember(Struct, kw_only=True):
    """A member of the examined cluster. `vitals` is None if it did not answer."""

    id: int = 0
    name: str = ""
    voter: bool = False
    client_address: str = ""
    peer_address: str = ""
    lag: int = 0
    vitals: Vitals | None = None
    clock_offset_s: float | None = None
    clock_error_s: float = 0.0


class RaisedAlarm(Struct, frozen=True, kw_only=True):
    """An alarm of a node."""

    kind: str = ""
    member: str = ""
    message: str = ""


class QuotaUse(Struct, frozen=True, kw_only=True):
    """One limit of a quota, and how much of it is used."""

    prefix: str = ""
    user: str = ""
    resource: str = ""
    used: int = 0
    limit: int = 0


class ForeignKeys(Struct, frozen=True, kw_only=True):
    """Keys that are stored under the key prefix of a service, but are not part of the service catalog."""

    service: str = ""
    exists: bool = False
    count: int = 0
    example: str = ""


class FailedService(Struct, frozen=True, kw_only=True):
    """A service that is dead, or that has critical instances and no healthy one."""

    name: str = ""
    cause: str = ""
    down_s: float = 0.0


class StuckWebhook(Struct, frozen=True, kw_only=True):
    """A webhook whose last request failed."""

    id: str = ""
    owner: str = ""
    failing_s: float = 0.0
    gone: bool = False


class Examination(Struct, kw_only=True):
    """The state of the cluster, as collected by one member."""

    node: str = ""
    leader: str = ""
    members: tuple[ExaminedMember, ...] = ()
    alarms: tuple[RaisedAlarm, ...] = ()
    state_size_bytes: int = 0
    state_size_bytes_max: int = 0
    quotas: tuple[QuotaUse, ...] = ()
    foreign_keys: tuple[ForeignKeys, ...] = ()
    clone: bool = False
    failed_services: tuple[FailedService, ...] = ()
    stuck_webhooks: tuple[StuckWebhook, ...] = ()
