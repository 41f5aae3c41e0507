"""The messages between members that do not belong to consensus. A receiver must not trust their content."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec

MESSAGES_VERSION = 3
"""The version of these messages, which members exchange in `Progress`.

A member must not get messages of a newer version than its own.
1: those up to `DiskReport`; 2: those for channels, from `Published` on; 3: shard channels in these, and
`Finalize`.
"""


class Forward(msgspec.Struct, frozen=True, array_like=True, tag="f"):
    """Proposals for the leader of `term`, in ascending order of their numbers.

    `incarnation` is drawn at random when the sending process starts. Only numbers of the same one can be compared.
    """

    term: int
    incarnation: int
    proposals: tuple[msgspec.Raw, ...]


class Refused(msgspec.Struct, frozen=True, array_like=True, tag="r"):
    """The leader did not append these proposals, and will not append them later."""

    numbers: tuple[int, ...]
    overloaded: bool = False
    no_space: str = ""
    """If not empty: why there is no room for proposals that add to the state, like these."""


NOT_ATTACHED = -1
ONLY_LOOK = -2
"""Special values of `KeepAlive.attachments`."""


class KeepAlive(msgspec.Struct, frozen=True, array_like=True, tag="k"):
    """Sessions for which keep-alives arrived since the previous message.

    `attachments` has one entry per id: the number that the leader gave to the stream of the session, or 0 if it has
    none yet; NOT_ATTACHED if the keep-alive did not come over a stream whose end would be noticed; ONLY_LOOK to ask how
    long the session has left, without renewing it.
    """

    number: int
    ids: tuple[int, ...]
    attachments: tuple[int, ...]


class ConfirmingKeepAlive(KeepAlive, frozen=True, tag="K"):
    """With the sender's `Consensus.confirming_term`. The version of the state decides whether members know it."""

    term: int


class Renewal(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The result of one keep-alive."""

    ttl_ms: int
    """The TTL for which the session was renewed; 0: it does not exist."""
    attachment: int = 0
    """The number of the stream of the session. Numbers only grow."""
    left_ms: int = 0
    """How long the session has left, unless it is renewed again."""


class KeepAliveReply(msgspec.Struct, frozen=True, array_like=True, tag="a"):
    """One renewal per id; None: the asked member does not lead, or could not confirm that it does."""

    number: int
    renewals: tuple[Renewal, ...] | None


class ConnectionLost(msgspec.Struct, frozen=True, array_like=True, tag="l"):
    """Reports broken streams of clients, as pairs of a session and the number of its stream."""

    attachments: tuple[tuple[int, int], ...]
    open: tuple[tuple[int, int], ...] = ()
    """For a new leader: the streams that have not broken. Members of earlier releases ignore it."""
    renewed: tuple[int, ...] = ()
    """Likewise: the sessions that were renewed through the sender lately."""
    ended: tuple[int, ...] = ()
    """For all members: the sessions of `Node.call_ended`. Members of earlier releases ignore it."""


class ChangeMembers(msgspec.Struct, frozen=True, array_like=True, tag="m"):
    """Asks the leader for one change of the members. `kind` decides which of the fields after `id` are used."""

    number: int
    timeout_ms: int
    kind: Literal["add", "promote", "remove", "move"]
    id: int
    name: str = ""
    address: str = ""
    force: bool = False


class Transfer(msgspec.Struct, frozen=True, array_like=True, tag="t"):
    """Asks the leader to transfer its leadership to `target`; None: to the most up-to-date voter."""

    number: int
    timeout_ms: int
    target: int | None


class Refusal(msgspec.Struct, frozen=True, array_like=True):
    """A RequestError, for the member that asked."""

    status: int
    reason: str
    message: str
    details: dict[str, str]


class AdministrationReply(msgspec.Struct, frozen=True, array_like=True, tag="d"):
    """The result of a `ChangeMembers` or `Transfer`."""

    number: int
    refusal: Refusal | None = None
    elsewhere: bool = False
    """Nothing was changed because the asked member does not lead: ask the leader."""


class SubscriberQuestion(msgspec.Struct, frozen=True, array_like=True):
    """Asks a member which of its clients follow a service; empty: any."""

    service: str
    user: str
    """Who asks. The work takes this user's turns."""


class SubscriberRow(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A client that follows a service; empty: several services, or all."""

    service: str
    user: str
    address: str
    interface: str
    watches: Annotated[int, msgspec.Meta(ge=0, le=1 << 32)]
    idle_s: Annotated[int, msgspec.Meta(ge=0, le=1 << 32)]
    sessions: tuple[int, ...] = ()
    """Those that it keeps alive over the same connection."""


class SubscriberReport(msgspec.Struct, frozen=True, array_like=True):
    """Replies to a `SubscriberQuestion`."""

    parts: tuple[bytes, ...]
    """Each is an encoded list of `SubscriberRow`, so that they can be read in steps."""
    more: bool = False
    """Whether some subscribers are left out."""


class ProgressQuestion(msgspec.Struct, frozen=True, array_like=True, tag="p"):
    """Asks a member for its applied index."""

    number: int
    figures: bool = False
    """Whether to reply with `Figures`, too."""
    vitals: bool = False
    """Whether to reply with `Vitals`, too."""
    overloads: bool = False
    """Whether to reply with `Progress.overloads` and the two fields after it, too."""
    subscribers: SubscriberQuestion | None = None
    """Members of earlier releases ignore it, and reply without a report."""
    ages: bool = False
    """Whether to reply with an `AgeReport`, too. Members of earlier releases don't."""


Seconds = Annotated[float, msgspec.Meta(ge=-1e12, le=1e12)]
"""A duration, or a time since 1970; finite, whatever a member sends."""


class Certificate(msgspec.Struct, frozen=True, kw_only=True):
    """A file of certificates that a member uses."""

    setting: str = ""
    expires_s: Seconds = 0.0
    warn_s: Seconds = 0.0
    missing_host: str = ""
    authorities: tuple[str, ...] = ()
    id: str = ""
    revoked: bool = False


class Backups(msgspec.Struct, frozen=True, kw_only=True):
    """The scheduled backups of a member."""

    interval_s: Seconds = 0.0
    newest_s: Seconds = 0.0
    error: str = ""


class Postponement(msgspec.Struct, frozen=True, kw_only=True):
    """The sessions whose expiry a leader postpones for one reason."""

    cause: str = ""
    member: int = 0
    sessions: int = 0
    delay_s: Seconds = 0.0


class LargeRange(msgspec.Struct, frozen=True, kw_only=True):
    """Keys that clients of etcd read or delete in one call, and that are close to the limit for that."""

    start: str = ""
    deleted: bool = False
    assumed: bool = False
    used: Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)] = 0
    limit: Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)] = 0


class SkippedKey(msgspec.Struct, frozen=True, kw_only=True):
    """A key of a registry built on etcd, or an entry that names such a registry, which has no effect on the catalog."""

    key: str = ""
    reason: str = ""
    total: Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)] = 0


class Vitals(msgspec.Struct, frozen=True, kw_only=True):
    """What a member says of itself. `ExamineResponse` in cluster.proto describes the fields."""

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
    waiting_share: Annotated[float, msgspec.Meta(ge=0, le=1e12)] = 0.0
    settings: dict[str, str] = msgspec.field(default_factory=dict)
    revocations_revision: Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)] = 0
    listens_elsewhere: str = ""


class Figures(msgspec.Struct, frozen=True, array_like=True):
    """What operators want to know of a member."""

    applied_index: int
    version: str
    """That of the program."""
    uptime_ms: int
    watches: int
    writes: tuple[int, ...]
    """How many proposals took how long since the member started; see `Measures.proposal`."""


class AgeReport(msgspec.Struct, frozen=True, array_like=True):
    """Revisions of a cluster, each with the time that has certainly passed since it was written."""

    cluster_id: int
    ages_ms: list[tuple[int, Annotated[int, msgspec.Meta(ge=0, le=2**48)]]]


FOUNDER, JOINED, OLDER = "founder", "joined", "older"
"""The origins of a member's data: it has started a new cluster; it has joined a running one, and so can't tell how old
that is; its data comes from an earlier release or a backup."""


class Progress(msgspec.Struct, frozen=True, array_like=True, tag="g"):
    """Replies to a `ProgressQuestion`."""

    number: int
    applied_index: int
    state_version: int = 1
    """The newest version of the state that the sender knows."""
    figures: Figures | None = None
    messages_version: int = 1
    """See `MESSAGES_VERSION`."""
    holds_format: bool = False
    """Whether the sender has the setting `hold_format`."""
    vitals: Vitals | None = None
    overloads: tuple[tuple[int, int], ...] = ()
    """How many milliseconds ago each recent overload of the sender began and ended."""
    lags: tuple[tuple[int, int], ...] | None = None
    """The same for `Load.lags`; None from earlier releases."""
    left_ms: int | None = None
    """How long ago clients may last have left the sender."""
    subscribers: SubscriberReport | None = None
    time_s: Seconds | None = None
    """The sender's wall clock; None from earlier releases."""
    ages: AgeReport | None = None
    origin: str = ""
    """FOUNDER, JOINED or OLDER; empty from earlier releases."""


class Finalize(msgspec.Struct, frozen=True, array_like=True, tag="z"):
    """Asks the leader to switch to the newest version of the state, although it is held."""


class DigestReport(msgspec.Struct, frozen=True, array_like=True, tag="i"):
    """The digest of the sender's state after the entry at `index`, which contained a `DigestCheck`."""

    index: int
    digest: str


class DiskReport(msgspec.Struct, frozen=True, array_like=True, tag="s"):
    """Whether the disk of the sender is nearly full. Repeated while it is, and sent once more afterwards."""

    short: bool
    free_bytes: int


class Published(msgspec.Struct, frozen=True, array_like=True, tag="u"):
    """Messages that clients of the sender published, in order; see `channels.exchange.encode_run`."""

    number: int
    runs: tuple[msgspec.Raw, ...]


class Delivered(msgspec.Struct, frozen=True, array_like=True, tag="v"):
    """Replies to a `Published`: to how many subscribers of the sender each run was delivered."""

    number: int
    receivers: tuple[int, ...]


class ChannelQuestion(msgspec.Struct, frozen=True, array_like=True, tag="c"):
    """Asks a member for its channels: those with these names, or that match a pattern, or all."""

    number: int = 0
    names: tuple[bytes, ...] | None = None
    pattern: bytes | None = None
    used: bool = False
    """Only those to which somebody has subscribed by name."""
    sharded: bool = False
    """Shard channels instead, of which only the used ones are known."""


class ChannelFigures(msgspec.Struct, frozen=True, array_like=True):
    """A channel as one member knows it."""

    name: bytes
    subscribers: int
    """Those who have subscribed to it by name."""
    rate: float
    """Messages per second from clients of this member."""


class ChannelReport(msgspec.Struct, frozen=True, array_like=True, tag="n"):
    """Replies to a `ChannelQuestion`. The counters begin when the member starts."""

    number: int
    channels: tuple[ChannelFigures, ...]
    patterns: tuple[tuple[bytes, int], ...]
    """Each with the number of its subscribers; none if the question was for names."""
    more: bool = False
    """Whether there are more channels or patterns than a member reports."""
    subscribers: int = 0
    published: int = 0
    delivered: int = 0
    dropped: int = 0
    cut_off: int = 0


Message = (
    Forward
    | Refused
    | KeepAlive
    | ConfirmingKeepAlive
    | KeepAliveReply
    | ConnectionLost
    | ChangeMembers
    | Transfer
    | AdministrationReply
    | ProgressQuestion
    | Progress
    | Finalize
    | DigestReport
    | DiskReport
    | Published
    | Delivered
    | ChannelQuestion
    | ChannelReport
)

_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[Message] = msgspec.msgpack.Decoder(Message)


def encode_message(message: Message) -> bytes:
    """Returns a message as bytes."""
    return _encoder.encode(message)


def decode_message(payload: bytes) -> Message:
    """Returns the message in `payload`; raises ValueError or RecursionError if it is not valid."""
    return _decoder.decode(payload)
