"""The settings of a node's core. Gateways and features declare theirs in their own folders."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import TypeVar

from coordinator.errors import ConfigError
from coordinator.net.naming import NAME_PATTERN, NAME_RULE, reachable
from coordinator.settings.fields import (
    Section,
    Setting,
    address,
    choice,
    declare,
    file,
    items,
    limit,
    parse_address,
    remote_address,
    switch,
    text,
    timing,
)
from coordinator_common.schemes import without_schemes

KIB = 1024
MIB = 1024 * KIB
GIB = 1024 * MIB

JOIN_ADDRESSES_MAX = 64

SectionT = TypeVar("SectionT", bound=Section)


@dataclass(frozen=True)
class Limits(Section):
    """Limits of what clients, peers and files can make this node hold. Larger requests are refused, never truncated."""

    request_size_bytes_max: int = limit(
        3 * MIB // 2, "Size of a request message.", capped_by=("proposals_size_bytes_max",)
    )
    key_size_bytes_max: int = limit(
        8 * KIB, "Size of a key.", capped_by=("request_size_bytes_max",)
    )
    txn_ops_max: int = limit(
        128, "Operations and compares in a transaction, including nested ones."
    )
    txn_depth_max: int = limit(16, "Levels of nested transactions; can only be lowered.")
    range_reply_size_bytes_max: int = limit(
        3 * MIB,
        "Size of a range reply; a longer one ends early, with `more` set. The default is below the 4 MiB that gRPC "
        "clients accept.",
    )
    encodings_size_bytes_max: int = limit(
        8 * MIB,
        "Each of a node's caches of encoded keys: for ranges, and for snapshots.",
        internal=True,
    )
    txn_reply_size_bytes_max: int = limit(14 * MIB, "Size of the reply to a transaction or delete.")
    etcd_reply_size_bytes_max: int = limit(
        48 * MIB,
        "Size of the keys in a reply of etcd's API. Above it, a range with a limit ends early, with `more` set, and "
        "one without is refused.",
    )
    watches_per_stream_max: int = limit(
        10_000, "Watches on one stream.", capped_by=("watches_max",)
    )
    watches_max: int = limit(250_000, "Watches on one node.")
    watch_backlog_batches_max: int = limit(
        1_000,
        "Revisions queued for one watch. A watch further behind replays them from history; a watch of `Registry` "
        "starts over with the current instances.",
        internal=True,
    )
    watch_message_size_bytes_max: int = limit(
        1 * MIB, "Approximate size of a message of watch events.", internal=True
    )
    sessions_max: int = limit(250_000, "Open sessions.")
    session_ttl_ms_min: int = limit(500, "Shortest TTL of a session.")
    session_ttl_ms_max: int = limit(86_400_000, "Longest TTL of a session.")
    session_metadata_size_bytes_max: int = limit(
        4 * KIB, "Size of a session's metadata.", capped_by=("request_size_bytes_max",)
    )
    keep_alive_ids_max: int = limit(10_000, "Sessions in one keep-alive message.", internal=True)
    pipeline_calls_max: int = limit(
        4_096,
        "Concurrent calls on one pipeline; at the limit, the node reads no further calls until some have ended.",
        internal=True,
    )
    pipeline_size_bytes_max: int = limit(
        16 * MIB,
        "Total size of these calls' requests and unsent replies; at this limit, too, the node stops reading calls.",
        internal=True,
    )
    sequence_parents_max: int = limit(
        100_000,
        "Parent keys with a sequence counter; above half of this, the counters of those without keys are freed.",
        internal=True,
    )
    bundle_size_bytes_max: int = limit(
        64 * KIB,
        "Size of a bundle of commands in the log, which each node applies without a pause; a larger command gets a "
        "bundle of its own.",
        internal=True,
    )
    proposals_max: int = limit(10_000, "Writes in progress through one node.")
    proposals_size_bytes_max: int = limit(64 * MIB, "Size of these writes.")
    streams_max: int = limit(20_000, "Concurrent calls and streams of all clients of a node.")
    connections_max: int = limit(
        10_000, "Client connections; further ones are closed. Only for `front`.", descriptors=True
    )
    connection_unread_bytes_max: int = limit(
        64 * MIB,
        "Unread data buffered for one client. Above this limit, replies to unary calls wait, and the client is "
        "disconnected if it reads nothing for `client_stall_ms`; at four times the limit, it is disconnected at once. "
        "Only for `front`.",
    )
    history_revisions_max: int = limit(100_000, "Revisions in history; older ones are compacted.")
    history_size_bytes_max: int = limit(
        256 * MIB,
        "Size of history, including old versions of keys; older revisions are compacted.",
        capped_by=("state_size_bytes_max",),
    )
    archive_versions_min: int = limit(
        100,
        "Earlier versions that are kept of each document and flag, however old they are.",
        least=0,
    )
    archive_size_bytes_max: int = limit(
        256 * MIB,
        "Size of the earlier versions of all documents and flags; above it, the application that takes the most "
        "loses its oldest ones.",
        capped_by=("state_size_bytes_max",),
    )
    state_size_bytes_max: int = limit(
        2 * GIB, "Size of the whole state; above it, writes that add data are refused."
    )
    disk_free_bytes_min: int = limit(
        128 * MIB,
        "Free disk space below which a node drops out. If no majority has that much, writes that add data are refused. "
        "0 disables the check.",
        least=0,
    )
    peer_frame_size_bytes_max: int = limit(
        8 * MIB, "Size of a message between nodes; at least two of the largest requests."
    )
    peer_send_window_bytes_max: int = limit(16 * MIB, "Data in flight to one node.", internal=True)
    snapshot_bytes_per_s_max: int = limit(
        64 * MIB,
        "Bytes per second when sending a snapshot to a node that is too far behind to catch up from the log.",
    )
    snapshot_saves_max: int = limit(
        2, "Clients that download a snapshot from this node at the same time."
    )
    journal_size_bytes_max: int = limit(
        64 * MIB,
        "Size of the journal; above it, the node takes a snapshot and truncates the journal. With a larger state, the "
        "journal grows to the size of the state. The node keeps about this much of the journal in memory.",
    )
    logins_per_s_max: int = limit(
        10,
        "Passwords that this node checks per second; further ones wait, and addresses and names take turns. A password "
        "that this node has accepted before does not count.",
    )
    logins_max: int = limit(
        200,
        "Waiting logins and requests that set a password. Beyond it, those of the address or name with the most are "
        "refused.",
    )
    account_name_size_bytes_max: int = limit(256, "Size of the name of a user or role.")
    password_size_bytes_max: int = limit(
        1 * KIB, "Size of a password.", capped_by=("request_size_bytes_max",)
    )
    audit_file_size_bytes_max: int = limit(
        32 * MIB, "Size of a file of the audit log before it is rotated."
    )
    audit_files_max: int = limit(
        5, "Files of the audit log, including the current one; the oldest is deleted."
    )
    audit_entries_per_min_max: int = limit(
        200,
        "Distinct logins and, separately, distinct denials that the audit log records in full per minute; others are "
        "only counted.",
    )
    guard_share_percent: int = limit(
        50,
        "If more than this percentage of a service's instances are overdue or were lost within `guard_window_ms`, the "
        "guard (self-preservation) keeps them listed for a while.",
    )
    guard_instances_min: int = limit(
        4, "Services with fewer instances are not protected by the guard."
    )
    http_connections_max: int = limit(
        8_000,
        "Concurrent HTTP/1 connections, including those to the client port, plus HTTP requests over HTTP/2; further "
        "ones get status 503. Of these, 80% may wait for changes or hold a registration.",
        descriptors=True,
    )
    import_keys_max: int = limit(
        10_000,
        "Keys that one copy, rename or import over HTTP may affect, and a bulk transaction, as of `coordctl config "
        "push`. Over HTTP, all keys and values together may take half of `peer_frame_size_bytes_max`.",
    )
    check_interval_ms_min: int = limit(1_000, "Shortest interval of a health check.")
    channel_size_bytes_max: int = limit(
        1 * KIB,
        "Size of the name of a channel, and of a pattern.",
        capped_by=("request_size_bytes_max",),
    )
    subscriptions_max: int = limit(100_000, "Subscriptions to channels and patterns on one node.")
    subscriptions_per_client_max: int = limit(
        10_000, "Subscriptions of one client.", capped_by=("subscriptions_max",)
    )
    subscriber_unread_bytes_max: int = limit(
        8 * MIB,
        "Size of unread messages queued for one subscriber; above it, the subscriber is cut off.",
    )
    published_size_bytes_max: int = limit(
        64 * MIB,
        "Size of messages published through one node that are not delivered yet; above it, further ones are refused.",
    )
    peer_messages_size_bytes_max: int = limit(
        16 * MIB,
        "Size of messages that wait to be sent to one other node; above it, that node misses messages.",
        internal=True,
    )

    def check(self, settings: Settings) -> None:
        if self.session_ttl_ms_min > self.session_ttl_ms_max:
            raise ConfigError("limits.session_ttl_ms_min is above session_ttl_ms_max")
        if self.peer_frame_size_bytes_max < 2 * self.request_size_bytes_max:
            raise ConfigError(
                "limits.peer_frame_size_bytes_max must admit two of the largest requests"
            )
        if self.peer_send_window_bytes_max < self.peer_frame_size_bytes_max:
            raise ConfigError(
                "limits.peer_send_window_bytes_max must admit one of the largest frames"
            )


@dataclass(frozen=True)
class Timing(Section):
    """Timeouts and periods."""

    heartbeat_ms: int = timing(100, "Interval of an idle leader's heartbeats.")
    election_timeout_ms_min: int = timing(
        600,
        "Shortest election timeout: how long a follower waits for a leader's message before it stands for election.",
    )
    election_timeout_ms_max: int = timing(
        900, "Longest election timeout; each timeout is drawn at random between the two."
    )
    tick_ms: int = timing(
        20,
        "How soon a member whose election timeout has passed checks again whether it may stand for election.",
        internal=True,
    )
    request_timeout_ms_default: int = timing(10_000, "Timeout of requests without a deadline.")
    token_ttl_ms: int = timing(
        30 * 86_400_000,
        "How long the token of a login is valid. Clients of etcd that do not log in again need a long time.",
    )
    history_age_ms_max: int = timing(
        86_400_000, "Older history is compacted; 0: no limit on age.", least=0
    )
    archive_age_ms_min: int = timing(
        30 * 86_400_000,
        "How long a version of a document or flag is kept after it was replaced, however many follow it.",
        least=0,
    )
    digest_check_ms: int = timing(
        30_000,
        "How often the nodes compare their states; if nothing changed, only every tenth interval; 0: never.",
        least=0,
    )
    scrub_pause_ms: int = timing(
        1000,
        "Pause between steps of the memory scrub. Each step verifies that up to 1000 records in memory still match "
        "what was applied. A pass over a million small keys takes 17 minutes. If new writes fill the whole history "
        "meanwhile, the pass is cancelled, and the next one is up to eight times as fast; under constant heavy "
        "writes, none may complete. 0: never.",
        least=0,
        internal=True,
    )
    session_check_ms: int = timing(
        50, "How often the leader looks for expired sessions.", internal=True
    )
    znode_sweep_ms: int = timing(
        60_000,
        "How often the leader removes ZooKeeper's empty containers and expired TTL nodes.",
        internal=True,
    )
    guard_window_ms: int = timing(
        30_000,
        "Period over which a service's losses are counted for `guard_share_percent`, and for which its instances are "
        "then kept; 0 turns this protection off.",
        least=0,
    )
    watch_progress_ms: int = timing(
        10_000, "How often an idle watch receives a progress message, if it asked for them."
    )
    etcd_progress_ms: int = timing(
        600_000,
        "How often an idle watch of etcd's API receives a progress message, if it asked for them.",
    )
    client_greeting_ms: int = timing(
        10_000,
        "How long a new client connection may take to start speaking HTTP/2 (only for `front`), and how long a client "
        "of a gateway with a port of its own, such as Redis, may take to log in, if users are set up. With TLS, "
        "a client first has this time to begin its handshake, and again to finish it.",
        internal=True,
    )
    client_stall_ms: int = timing(
        30_000,
        "How long a client above `connection_unread_bytes_max` may go without reading, and how long the request "
        "message of a call may take to arrive (both only for `front`); also how long a client may take to read one "
        "part of etcd's `RangeStream` or of a streamed HTTP response, such as an export or a watch. A client that "
        "pauses for longer is cut off, even below `connection_unread_bytes_max`.",
        internal=True,
    )
    drain_ms: int = timing(
        2_000,
        "How long requests may take to finish when a node stops; a leader first uses up to half of this time to "
        "transfer leadership.",
    )
    snapshot_stall_ms: int = timing(
        60_000,
        "How long a client that downloads a snapshot may take to read one piece.",
        internal=True,
    )
    join_ms: int = timing(
        30_000, "How long a new member tries to reach a running member of the cluster."
    )
    resolve_ms: int = timing(
        60_000,
        "How long a starting node waits until the host names in its own addresses resolve, as in a new pod.",
        least=0,
    )
    http_request_ms: int = timing(
        10_000,
        "How long an HTTP client may take to send its first request, and the body of each request that is not a "
        "stream.",
        internal=True,
    )
    checks_session_ttl_ms: int = timing(
        5_000,
        "How long until another node takes over a dead node's health checks and webhooks, 500 to 600000.",
        least=500,
        most=600_000,
        internal=True,
    )

    def deadline(self) -> float:
        """Returns the time of the event loop by which a request without a deadline, begun now, must be done."""
        import asyncio  # Not at the top, as `coordinator --help` needs this module.

        return asyncio.get_running_loop().time() + self.request_timeout_ms_default / 1000

    def check(self, settings: Settings) -> None:
        if self.election_timeout_ms_max <= self.election_timeout_ms_min:
            raise ConfigError(
                "timing.election_timeout_ms_max must be above election_timeout_ms_min"
            )
        if self.heartbeat_ms * 3 >= self.election_timeout_ms_min:
            raise ConfigError(
                "timing.heartbeat_ms must be less than a third of election_timeout_ms_min"
            )


@dataclass(frozen=True)
class Member:
    """One of the first members, configured as `name=host:port`."""

    name: str
    peer_address: str


def parse_cluster(setting: str, value: object) -> tuple[Member, ...]:
    """Returns the members from `n1=host:port,n2=host:port`, or from a TOML table."""
    pairs: list[tuple[str, str]] = []
    if isinstance(value, dict):
        pairs = [(str(name), str(address)) for name, address in value.items()]
    elif isinstance(value, str):
        for part in filter(None, (p.strip() for p in value.split(","))):
            name, equals, address = part.partition("=")
            if not equals:
                raise ConfigError(f"{setting}: {part!r} is not of the form name=host:port")
            pairs.append((name.strip(), address.strip()))
    else:
        raise ConfigError(f"{setting} must be text like n1=host:port,n2=host:port, or a table")
    return tuple(Member(name, address) for name, address in pairs)


def cluster_text(members: tuple[Member, ...]) -> str:
    """Returns the text that `parse_cluster` reads."""
    return ",".join(f"{each.name}={each.peer_address}" for each in members)


@dataclass(frozen=True)
class Settings(Section):
    """All settings of a node. The defaults run a cluster of one node on loopback."""

    name: str = text("n1", "Name of this node.", metavar="NAME")
    data_dir: str = text("coordinator-data", "Folder for journal and snapshots.", metavar="DIR")
    client_address: str = address(
        "Where the node listens for clients.", "127.0.0.1:2379", local_port=0
    )
    peer_address: str = address(
        "Where the node listens for other nodes.", "127.0.0.1:2380", tls=False, local_port=1
    )
    advertised_client_address: str = remote_address(
        "Where clients reach this node, if that is not `client_address`, as behind NAT or in a container. Empty: "
        "`client_address`; if that names all interfaces, its port at the host by which other nodes know this one."
    )
    advertised_peer_address: str = remote_address(
        "Where other nodes reach this one, if `cluster` does not say so. Empty: `peer_address`; if that names all "
        "interfaces, its port at this machine's host name."
    )
    cluster: tuple[Member, ...] = declare(
        (),
        Setting(
            "The initial nodes with their peer addresses, including this one; empty: a cluster of one. Only used while "
            "`data_dir` is empty.",
            parse_cluster,
            "NAME=HOST:PORT,...",
        ),
    )
    join: tuple[str, ...] = items(
        "host:port",
        "Instead of `cluster`: client addresses of a running cluster to which this node was added. Only used while "
        "`data_dir` is empty. They may begin with `http://`, or with `https://` if this node has `tls_cert_file`.",
        lambda name, each: parse_address(name, without_schemes(each)[0]),
        JOIN_ADDRESSES_MAX,
    )
    rejoin: bool = switch(
        "For a node that takes the place of a member, after `coordctl member replace`: while `data_dir` is empty, join "
        "the others, and become a voter after catching up. Without `join`, it asks the other hosts in `cluster`, at "
        "the port of `client_address`."
    )
    join_secret: str = text(
        "",
        "The secret that `coordctl member add` printed for this node, if the cluster has users.",
        secret=True,
    )
    cluster_token: str = text(
        "coordinator",
        "Separates clusters whose nodes have the same names; must be the same on all initial nodes.",
    )
    hold_format: bool = switch(
        "After an upgrade, keep the format of the previous release until `coordctl upgrade finalize`, so that nodes "
        "can go back to it. Without this on any member, the format switches when the last one is upgraded."
    )
    tls_cert_file: str = file(
        "Certificate of this node, or a chain, in PEM. With a certificate and key, clients must use TLS."
    )
    tls_key_file: str = file("Private key of the certificate, in PEM, without a password.")
    tls_client_ca_file: str = file(
        "Certificate authorities, in PEM. If set, clients need a certificate signed by one of them."
    )
    tls_join_ca_file: str = file(
        "Certificate authorities that signed the certificates of the nodes at `join`; empty: those of "
        "`tls_client_ca_file`, or else of `peer_tls_ca_file`, or the public ones."
    )
    tls_optional: bool = switch(
        "Only if `grpc_host` is `front`: also accept clients without TLS, while a running cluster changes to it."
    )
    peer_tls_cert_file: str = file(
        "Certificate of this node for other nodes, or a chain, in PEM; it must name the member. With it, nodes must "
        "use TLS."
    )
    peer_tls_key_file: str = file("Private key of that certificate, in PEM, without a password.")
    peer_tls_ca_file: str = file(
        "Certificate authorities, in PEM, that sign the certificates of the nodes."
    )
    peer_tls_optional: bool = switch(
        "Also connect to nodes without TLS, while a running cluster changes to it."
    )
    login_required: bool = switch(
        "Only serve clients on this machine until authentication is on, and refuse to turn authentication off."
    )
    auth_from_start: bool = switch(
        "Serve no client until authentication is on, turn it on, and never off. A new cluster gets the user `root`, "
        "who needs a certificate with that name, so this requires `tls_client_ca_file`."
    )
    insecure: bool = switch(
        "Allow listening on addresses that other machines can reach, without encryption or authentication. Addresses "
        "for clients need it unless these must use TLS, and `tls_client_ca_file` or `login_required` is set; "
        "`peer_address` needs it unless nodes must use TLS. `dns_address` needs it or `dns_allow_remote`, and "
        "`http_address` needs it unless it serves only metrics and health."
    )
    grpc_host: str = choice(
        ("front", "grpcio"),
        "Which gRPC server to run (not a host name): `front`, Coordinator's own HTTP/2 server, which uses a fraction "
        "of the CPU time, or `grpcio`, the server of Google's library. Only `front` also answers HTTP on the "
        "client port, and takes a client's certificate as the name of a user.",
    )
    http_address: str = address(
        "An additional address for HTTP, besides the client port: the HTTP API, etcd's JSON gateway, metrics and the "
        "health of this node. If clients must use TLS, it serves only metrics and health; empty: none.",
        tls=False,
        local_port=2,
    )
    http_names: tuple[str, ...] = items(
        "name", "Additional host names under which browsers may reach the HTTP API of this node."
    )
    audit_log_file: str = file(
        "File of the audit log, which nodes must not share; empty: `audit.log` in `data_dir`."
    )
    log_level: str = choice(
        ("info", "debug", "warning", "error"),
        "The least severe messages that are logged.",
        {"warn": "warning"},
    )
    log_format: str = choice(("text", "json"), "The format of the log.")
    limits: Limits = field(default_factory=Limits, metadata={Section: True})
    timing: Timing = field(default_factory=Timing, metadata={Section: True})
    further: tuple[Section, ...] = field(default=(), metadata={Section: True})
    """The sections of gateways and features."""

    @property
    def sections(self) -> tuple[Section, ...]:
        """All sections, beginning with those of the core."""
        return (self, self.limits, self.timing, *self.further)

    @property
    def address_for_peers(self) -> str:
        """Where other nodes reach this one, as far as the settings say."""
        listed = next((m.peer_address for m in self.cluster if m.name == self.name), "")
        return listed or self.advertised_peer_address or reachable(self.peer_address)

    @property
    def first_members(self) -> tuple[Member, ...]:
        """The members of a cluster that is created with these settings."""
        return self.cluster or (Member(self.name, self.address_for_peers),)

    @property
    def join_addresses(self) -> tuple[str, ...]:
        """Where a node with an empty data folder asks to join; none: it is one of the first members."""
        if self.join or not self.rejoin:
            return tuple(without_schemes(each)[0] for each in self.join)
        port = self.client_address.rpartition(":")[2]
        others = (member for member in self.cluster if member.name != self.name)
        return tuple(f"{member.peer_address.rpartition(':')[0]}:{port}" for member in others)

    def address_for_clients(self, address_for_peers: str) -> str:
        """Returns where clients reach this node, given its address in the member set."""
        return self.advertised_client_address or reachable(self.client_address, address_for_peers)

    def of(self, kind: type[SectionT]) -> SectionT:
        """Returns a section; its defaults if none was given."""
        return next((each for each in self.sections if isinstance(each, kind)), None) or kind()

    def having(self, *sections: Section) -> Settings:
        """Returns the same settings, with these sections in place of those of their kind."""
        found = {type(each): each for each in (self.limits, self.timing, *self.further, *sections)}
        limits, timing, *further = found.values()
        assert isinstance(limits, Limits) and isinstance(timing, Timing)
        return replace(self, limits=limits, timing=timing, further=tuple(further))

    def check(self, settings: Settings) -> None:
        if not NAME_PATTERN.fullmatch(self.name):
            raise ConfigError(f"name: {self.name!r} must be {NAME_RULE}")
        if not self.data_dir:
            raise ConfigError("data_dir is empty")
        self._check_tls()
        self._check_cluster()

    def _check_tls(self) -> None:
        if bool(self.tls_cert_file) != bool(self.tls_key_file):
            given, missing = ("tls_cert_file", "tls_key_file")[:: 1 if self.tls_cert_file else -1]
            raise ConfigError(f"{given} is of no use without {missing}: a certificate and its key")
        for name in ("tls_client_ca_file", "tls_join_ca_file"):
            if getattr(self, name) and not self.tls_cert_file:
                raise ConfigError(
                    f"{name} is of no use without tls_cert_file and tls_key_file, which turn encryption on"
                )
        if self.auth_from_start and (not self.tls_client_ca_file or self.grpc_host != "front"):
            raise ConfigError(
                "auth_from_start needs tls_client_ca_file and grpc_host front, as root has only a certificate"
            )
        if self.tls_optional and not self.tls_cert_file:
            raise ConfigError("tls_optional is of no use without tls_cert_file and tls_key_file")
        if self.tls_optional and self.grpc_host != "front":
            raise ConfigError("tls_optional is only possible with grpc_host front")
        fields = ("peer_tls_cert_file", "peer_tls_key_file", "peer_tls_ca_file")
        missing_fields = [name for name in fields if not getattr(self, name)]
        if missing_fields and (len(missing_fields) < len(fields) or self.peer_tls_optional):
            raise ConfigError(
                f"TLS between members also needs {' and '.join(missing_fields)}: a certificate, its key, and the "
                "authorities that sign those of the other members"
            )

    def _check_cluster(self) -> None:
        names = [m.name for m in self.cluster]
        for member in self.cluster:
            if not NAME_PATTERN.fullmatch(member.name):
                raise ConfigError(f"cluster: {member.name!r} is not a valid name")
            parse_address("cluster", member.peer_address)
            if member.name == self.name and self.advertised_peer_address not in (
                "",
                member.peer_address,
            ):
                raise ConfigError(
                    f"cluster has {member.peer_address} for this node, and advertised_peer_address another address"
                )
        if len(set(names)) != len(names):
            raise ConfigError("cluster: a name occurs twice")
        if len({m.peer_address for m in self.cluster}) != len(names):
            raise ConfigError("cluster: an address occurs twice")
        if names and self.name not in names:
            raise ConfigError(f"cluster: this node, {self.name}, is not among {', '.join(names)}")
        if without_schemes(",".join(self.join))[1] and not self.tls_cert_file:
            raise ConfigError("join: https:// needs tls_cert_file and tls_key_file on this node")
        if self.rejoin and not self.join_addresses:
            raise ConfigError("rejoin needs the other members, in cluster or in join")
        if self.join and self.cluster and not self.rejoin:
            raise ConfigError(
                "join and cluster exclude each other: join is for a new member of a running cluster"
            )


CORE: tuple[type[Section], ...] = (Settings, Limits, Timing)
"""The sections of every node."""
