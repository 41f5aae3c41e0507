"""The types for sessions, members and accounts. A program loads them when it first needs one."""

import enum
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from coordinator_common.prefixes import prefix_end


class Access(enum.Enum):
    """The kind of access that a permission grants."""

    READ = "read"
    WRITE = "write"
    READ_WRITE = "read-write"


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
    """The keys that the session owns. They are only returned for a single session, not in a list of sessions.

    The list is incomplete if the keys don't fit into one reply.
    """


@dataclass(frozen=True, slots=True)
class Member:
    """A member of the cluster, as the member that answered knows it."""

    id: int
    name: str
    peer_address: str
    client_address: str
    """The host:port at which the member serves clients; empty if unknown."""
    leader: bool
    connected: bool
    """Whether the member that answered is connected to this member. It counts as connected to itself."""
    voter: bool = True
    """Whether the member votes. False means that it is a learner, which only replicates the Raft log."""
    lag: int | None = None
    """How many committed Raft log entries the member has not applied yet; None if not requested or unknown."""
    join_secret: str = field(default="", repr=False)
    """The secret that the new member's node must be started with, as `--join-secret`.

    Only `add_member` returns it. It is empty if no secret is needed.
    """


@dataclass(frozen=True, slots=True)
class Alarm:
    """A problem of the cluster, as reported by the member that answered."""

    kind: str
    """The kind of the problem.

    It is one of `diverged`, `disagreement`, `forked-history`, `shrunk-log`, `clone`, `space-quota`, `disk`,
    `raised-no-space` and `raised-corrupt`. docs/operate/monitoring.md explains the alarms.
    """
    member_id: int
    """The id of the member with the problem; 0 if the problem concerns the whole cluster."""
    message: str


@dataclass(frozen=True, slots=True)
class MemberStatus:
    """The status of the member that answered."""

    cluster_id: int
    member_id: int
    name: str
    version: str
    role: str
    """The member's Raft role: `follower`, `candidate`, `leader` or `learner`."""
    leader_id: int
    """The id of the leader; 0 while no leader is known."""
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
    """A hash of the member's state, in hexadecimal; empty if not requested."""
    uptime_s: float = 0.0
    state_size_bytes: int = 0
    """The total size of the member's state: keys, key history, sessions, and cached replies to writes."""
    history_size_bytes: int = 0
    state_size_bytes_max: int = 0
    """The limit for `state_size_bytes`. Above it, writes that add to the state are refused."""
    disk_free_bytes: int | None = None
    """The free space on the member's disk; None if unknown."""
    alarms: tuple[Alarm, ...] = ()
    endpoint: str = field(default="", compare=False)
    """The address from which the client requested this status."""
    format: int | None = None
    """The version of the data format (of the state and the Raft log) in use; None if the member does not report it."""
    format_max: int | None = None
    """The newest version of the data format (of the state and the Raft log) that the member supports."""
    format_held: bool = False
    """Whether this member keeps the cluster on an older data format, so that nodes can still be downgraded.

    `Client.finalize_upgrade` switches the cluster to the newest format.
    """
    certificate_expiry: datetime | None = None
    """The earliest expiry time of the certificates and CAs that the member uses; None if it reports none."""
    backup_time: datetime | None = None
    """When the member took its newest scheduled backup; None if it has no such backup."""
    staleness_s: float | None = None
    """How many seconds ago the member was last up to date, with all committed entries applied; None if unknown."""
    trouble: str = ""
    """Why the member is unhealthy, such as `disk-hangs` or `cut-off`; empty if nothing is wrong.

    docs/operate/monitoring.md explains the values.
    """


@dataclass(frozen=True, slots=True)
class Permission:
    """Access to one key, or to a range of keys."""

    access: Access
    key: bytes
    range_end: bytes = b""
    """The end of the range [key, range_end).

    Empty means only `key`, and a single zero byte means all keys from `key` on.
    """

    @property
    def prefix(self) -> bool:
        """Whether the permission covers all keys that start with `key`."""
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
    """Whether the user has a password. Without one, the user needs a client certificate or an API token."""


@dataclass(frozen=True, slots=True)
class AuthStatus:
    """Whether authentication is on, and who the caller is."""

    enabled: bool
    user: str
    """The caller's user name; empty if the client did not log in and has no certificate."""
    roles: tuple[str, ...]
    revision: int
    """A counter that increases with each change of users and roles."""


@dataclass(frozen=True, slots=True)
class ApiToken:
    """A token that authenticates as a user until the token is revoked or the user is deleted."""

    id: str
    user: str
    description: str
    created: datetime | None
    secret: str = field(repr=False)
    """The secret that programs send as their token; empty unless the token was just created."""


@dataclass(frozen=True, slots=True)
class Token:
    """The token that a user gets from a login."""

    token: str = field(repr=False)
    ttl_s: float
    """How many seconds the token is valid. Changing the user's password invalidates it earlier."""
    user: str = ""
    """The user as whom the token acts."""


@dataclass(frozen=True, slots=True)
class SignOnChange:
    """The result of `set_sign_on`."""

    section: dict[str, Any]
    """The section as `get_sign_on` returns it: sorted, and without defaults."""
    changed: bool
    """Whether the section or the client's secret differs from what the cluster had."""


@dataclass(frozen=True, slots=True)
class AccessExplanation:
    """The answer to whether a user may access certain keys. The object is truthy if the access is allowed."""

    allowed: bool
    reason: str
    """Names the role that allows the access, or the permission that is missing."""

    def __bool__(self) -> bool:
        return self.allowed


@dataclass(frozen=True)
class SavedSnapshot:
    """A snapshot file that was received from a member and verified."""

    path: str
    cluster_id: int
    member_id: int
    """The member that sent the snapshot."""
    index: int
    """The index of the last log entry that the snapshot contains."""
    term: int
    revision: int
    """The newest revision that the snapshot contains."""
    size_bytes: int
    checksum: str
    """The BLAKE2b-128 hash at the end of the file, in hexadecimal."""
