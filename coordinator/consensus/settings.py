"""The settings of one member's consensus engine."""

from dataclasses import dataclass, field
from pathlib import Path

from coordinator.consensus.encryption import PeerTls
from coordinator.consensus.interface import Peer
from coordinator.errors import ConfigError
from coordinator.settings.core import KIB, MIB, Limits, Timing
from coordinator_common.addresses import split_port

_LIMITS = Limits()
_TIMING = Timing()


@dataclass(frozen=True)
class EngineSettings:
    """The settings of one engine. The name of each time or size contains its unit."""

    name: str
    """The name of this member, which must be the name of one of `peers`."""
    peers: tuple[Peer, ...]
    """All members, this one included."""
    cluster_key: int
    """An unsigned 64-bit number that identifies the cluster. Members with a different key are refused."""
    data_dir: Path
    client_address: str
    """The address at which this member serves clients. It is sent to the other members."""
    bind_address: str | None = None
    """The host:port on which to listen for other members; None means this member's own address in `peers`."""
    advertised_address: str = ""
    """The external address that is forwarded to `bind_address`, as behind NAT; empty if none is configured."""
    tls: PeerTls | None = None
    """The TLS configuration for connections between members; None means that they are not encrypted."""

    heartbeat_ms: int = _TIMING.heartbeat_ms
    election_timeout_ms_min: int = _TIMING.election_timeout_ms_min
    election_timeout_ms_max: int = _TIMING.election_timeout_ms_max
    tick_ms: int = _TIMING.tick_ms
    hello_timeout_ms: int = 5_000
    """How long a new connection may take to deliver its first message, the `Hello`, before it is closed."""

    frame_size_bytes_max: int = _LIMITS.peer_frame_size_bytes_max
    send_window_bytes_max: int = _LIMITS.peer_send_window_bytes_max
    journal_size_bytes_max: int = _LIMITS.journal_size_bytes_max
    append_size_bytes: int = 512 * KIB
    """Approximate size of messages with entries. A larger entry is sent alone."""
    append_entries_max: int = 1_024
    appends_in_flight_max: int = 64
    """The largest number of unacknowledged messages with entries that may be in flight to one follower."""
    appends_in_flight_size_bytes_max: int = 4 * MIB
    retained_entries: int = 1_000
    """Number of applied entries that stay in the log after a snapshot, for followers that are slightly behind."""
    snapshot_size_bytes_max: int = 4 * KIB * MIB
    """Largest snapshot that is accepted from another member."""
    snapshot_bytes_per_s_max: int = _LIMITS.snapshot_bytes_per_s_max
    """The highest rate at which a snapshot is sent to each follower."""
    snapshot_chunk_size_bytes: int = 256 * KIB
    snapshot_chunks_in_flight_max: int = 4
    apply_slice_ms: int = 5
    """How long entries are applied in one go, before the engine yields to the event loop."""

    this: Peer = field(init=False)

    def __post_init__(self) -> None:
        """Raises ConfigError for settings that can't work."""
        own = [peer for peer in self.peers if peer.name == self.name]
        if len(own) != 1:
            raise ConfigError(f"member {self.name!r} must appear once in the list of members")
        if len({peer.id for peer in self.peers}) != len(self.peers):
            raise ConfigError("two members have the same id: give them other names")
        if len({peer.name for peer in self.peers}) != len(self.peers):
            raise ConfigError("two members have the same name")
        if not all(0 < peer.id < 1 << 63 for peer in self.peers):
            raise ConfigError("member ids must be between 1 and 2^63-1")
        if not 0 <= self.cluster_key < 1 << 64:
            raise ConfigError("the cluster key must fit in 64 bits")
        if self.heartbeat_ms <= 0 or self.tick_ms <= 0:
            raise ConfigError("heartbeat_ms and tick_ms must be positive")
        if self.election_timeout_ms_min <= 3 * self.heartbeat_ms:
            raise ConfigError("election_timeout_ms_min must be more than three heartbeats")
        if self.election_timeout_ms_max <= self.election_timeout_ms_min:
            raise ConfigError("election_timeout_ms_max must be more than election_timeout_ms_min")
        if self.frame_size_bytes_max < 2 * self.snapshot_chunk_size_bytes:
            raise ConfigError("peer_frame_size_bytes_max must hold two chunks of a snapshot")
        if self.frame_size_bytes_max < 2 * self.append_size_bytes:
            raise ConfigError("peer_frame_size_bytes_max must hold two batches of entries")
        if self.snapshot_bytes_per_s_max < 4 * self.snapshot_chunk_size_bytes:
            raise ConfigError("snapshot_bytes_per_s_max must be at least four chunks of a snapshot")
        if self.send_window_bytes_max < 2 * self.frame_size_bytes_max:
            raise ConfigError("peer_send_window_bytes_max must hold two of the largest frames")
        object.__setattr__(self, "this", own[0])

    @property
    def entry_size_bytes_max(self) -> int:
        """The size of the largest entry that fits in one message between members, beside the message's other fields."""
        return self.frame_size_bytes_max - 4 * KIB

    @property
    def segment_size_bytes(self) -> int:
        """The file size at which the journal (the Raft log on disk) begins another file."""
        return max(self.journal_size_bytes_max // 8, 4 * KIB)

    @property
    def silence_ms_max(self) -> int:
        """How long a connection may deliver no data before it counts as dead."""
        return 2 * self.election_timeout_ms_max


def split_address(address: str) -> tuple[str, int]:
    """Splits host:port or [ipv6]:port. Raises ConfigError if the address has neither form."""
    host, port = split_port(address)
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    if not host or not port.isascii() or not port.isdigit() or int(port) > 65_535:
        raise ConfigError(f"{address!r} is not an address of the form host:port")
    return host, int(port)
