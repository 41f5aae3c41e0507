"""The values that describe sessions, members and accounts. Use them through `values`, which loads this module."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime

from coordinator_client._model.values import Access
from coordinator_common.prefixes import prefix_end


@dataclass(frozen=True, slots=True)
class SessionRecord:
    """A session as the cluster knows it."""

    id: int
    ttl_s: float
    disconnect_grace_s: float | None
    metadata: Mapping[str, str]
    key_count: int
    open_revision: int
    """The revision when the session was opened."""
    keys: tuple[bytes, ...] = ()
    """The keys that it owns; only if a single session was requested. Not all, if they don't fit into one reply."""


@dataclass(frozen=True, slots=True)
class Member:
    """A member of the cluster, as the member that answered knows it."""

    id: int
    name: str
    peer_address: str
    client_address: str
    """host:port for clients; empty if not known."""
    leader: bool
    connected: bool
    """Whether the member that answered is connected to it; True for itself."""
    voter: bool = True
    """False: a learner, which receives all entries and does not vote."""
    lag: int | None = None
    """The number of committed entries that it has not applied yet; None: not requested, or not known."""
    join_secret: str = field(default="", repr=False)
    """From `add_member` only: what its node must be started with, as `--join-secret`; empty: nothing."""


@dataclass(frozen=True, slots=True)
class Alarm:
    """A problem of the cluster that the member that answered knows about."""

    kind: str
    """`diverged`, `disagreement`, `forked-history`, `shrunk-log`, `clone`, `space-quota`, `disk`, `raised-no-space` or
    `raised-corrupt`.
    """
    member_id: int
    """The member with the problem; 0: the whole cluster."""
    message: str


@dataclass(frozen=True, slots=True)
class MemberStatus:
    """The status of the member that answered."""

    cluster_id: int
    member_id: int
    name: str
    version: str
    role: str
    """`follower`, `candidate`, `leader` or `learner`."""
    leader_id: int
    """0 while no leader is known."""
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
    digest: str = ""
    """In hexadecimal; empty if not requested."""
    uptime_s: float = 0.0
    state_size_bytes: int = 0
    """The size of keys, history, sessions and results."""
    history_size_bytes: int = 0
    state_size_bytes_max: int = 0
    """Above this size, writes that add to the state are refused."""
    disk_free_bytes: int | None = None
    """None: not known."""
    alarms: tuple[Alarm, ...] = ()
    endpoint: str = field(default="", compare=False)
    """The endpoint that was called."""
    format: int | None = None
    """The format of the state and the journal that is in use; None: the member is too old to say."""
    format_max: int | None = None
    """The newest format that the member knows."""
    format_held: bool = False
    """Whether the member holds back the switch to that format; see `Client.finalize_upgrade`."""
    certificate_expiry: datetime | None = None
    """When the first of the certificates and authorities that the member uses expires; None: it reports none."""
    backup_time: datetime | None = None
    """When the member took its newest scheduled backup; None: it has none."""
    staleness_s: float | None = None
    """How long ago the member last had applied everything that the cluster had committed; None: not known."""
    trouble: str = ""
    """What is wrong with it, such as `disk-hangs` or `cut-off`; empty: nothing."""


@dataclass(frozen=True, slots=True)
class Permission:
    """Access to one key, or to a range of keys."""

    access: Access
    key: bytes
    range_end: bytes = b""
    """Empty: only `key`; one zero byte: all keys from `key` on; else the keys in [key, range_end)."""

    @property
    def prefix(self) -> bool:
        """Whether it is for all keys that start with `key`."""
        return self.range_end == prefix_end(self.key)


@dataclass(frozen=True, slots=True)
class Role:
    """A role with its permissions."""

    name: str
    permissions: tuple[Permission, ...]


@dataclass(frozen=True, slots=True)
class User:
    """A user of the cluster."""

    name: str
    roles: tuple[str, ...]
    has_password: bool
    """False: it can only use a client certificate."""


@dataclass(frozen=True, slots=True)
class AuthStatus:
    """Whether authentication is on, and who the caller is."""

    enabled: bool
    user: str
    """Empty if the client did not log in and has no certificate."""
    roles: tuple[str, ...]
    revision: int
    """Raised by each change of users and roles."""


@dataclass(frozen=True, slots=True)
class ApiToken:
    """A token that acts as a user until it is revoked, or the user is deleted."""

    id: str
    user: str
    description: str
    created: datetime | None
    secret: str = field(repr=False)
    """What programs send as their token; empty unless it was just created."""


@dataclass(frozen=True, slots=True)
class Token:
    """A log-in of a user."""

    token: str = field(repr=False)
    ttl_s: float
    """How many seconds it is valid, unless the password is changed."""


@dataclass(frozen=True, slots=True)
class AccessExplanation:
    """Whether a user may access keys; true if so."""

    allowed: bool
    reason: str
    """The role that allows it, or what is missing."""

    def __bool__(self) -> bool:
        return self.allowed


@dataclass(frozen=True)
class SavedSnapshot:
    """A snapshot file that was received from a member and verified."""

    path: str
    cluster_id: int
    member_id: int
    """The member that sent it."""
    index: int
    """The index of the last log entry that it contains."""
    term: int
    revision: int
    """The newest revision that it contains."""
    size_bytes: int
    checksum: str
    """The BLAKE2b-128 hash at the end of the file, in hexadecimal."""
