"""The configuration: the members of the cluster, as stored in the log, in snapshots and in `identity.json`.

Each change concerns one member, so that any majority of one configuration overlaps with any majority of the next
(Ongaro 2014, section 4.1). The newest configuration in the log is in effect, committed or not. It follows from the
snapshot and the log alone: truncating the log restores the one before, and a snapshot contains that of its own index.
"""

from __future__ import annotations

import msgspec

from coordinator.consensus.codec import Id
from coordinator.consensus.interface import Peer
from coordinator.consensus.journal import MEMBERS, Journal
from coordinator.errors import FatalError, RequestError, Status

REMOVED_MAX = 64
"""Number of removed members that are remembered, so that they can be informed when they connect."""
MEMBERS_MAX = 64


class Member(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """One member."""

    id: Id
    name: str
    address: str
    voter: bool = True


class Configuration(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """The members, sorted by name, and the ids of removed members in the order of their removal."""

    members: tuple[Member, ...]
    removed: tuple[int, ...] = ()

    def __post_init__(self) -> None:
        # Checked here, so that it is checked wherever a configuration is read: log, snapshot, `identity.json`.
        if not self.voters:
            raise ValueError("a configuration has no voter")

    @property
    def peers(self) -> tuple[Peer, ...]:
        return tuple(Peer(m.id, m.name, m.address, m.voter) for m in self.members)

    @property
    def voters(self) -> frozenset[int]:
        return frozenset(member.id for member in self.members if member.voter)

    def get(self, id: int) -> Member | None:
        return next((member for member in self.members if member.id == id), None)


def configuration_of(peers: tuple[Peer, ...], removed: tuple[int, ...] = ()) -> Configuration:
    """Returns the configuration with these members."""
    members = (Member(peer.id, peer.name, peer.address, peer.voter) for peer in peers)
    return Configuration(tuple(sorted(members, key=lambda member: member.name)), removed)


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Configuration)


def encode_configuration(configuration: Configuration) -> bytes:
    return _encoder.encode(configuration)


def decode_configuration(content: bytes) -> Configuration:
    """Raises ValueError or RecursionError if the bytes are not a configuration."""
    return _decoder.decode(content)


# Changes. Each returns the next configuration or raises RequestError.


def with_learner(configuration: Configuration, peer: Peer) -> Configuration:
    """Adds a learner."""
    if peer.id in configuration.removed or configuration.get(peer.id) is not None:
        raise _refused(Status.ALREADY_EXISTS, "MEMBER_EXISTS", f"member {peer.id} exists already")
    for member in configuration.members:
        if member.name == peer.name:
            raise _refused(
                Status.ALREADY_EXISTS, "MEMBER_EXISTS", f"a member {peer.name} exists already"
            )
        if member.address == peer.address:
            raise _refused(
                Status.ALREADY_EXISTS,
                "MEMBER_EXISTS",
                f"member {member.name} has the address {peer.address} already",
            )
    if len(configuration.members) >= MEMBERS_MAX:
        raise _refused(
            Status.RESOURCE_EXHAUSTED,
            "TOO_MANY_MEMBERS",
            f"a cluster can have at most {MEMBERS_MAX} members",
        )
    learner = Peer(peer.id, peer.name, peer.address, voter=False)
    return configuration_of((*configuration.peers, learner), configuration.removed)


def promoted(configuration: Configuration, id: int) -> Configuration:
    """Makes a learner a voter."""
    member = _find(configuration, id)
    if member.voter:
        raise _refused(
            Status.FAILED_PRECONDITION, "MEMBER_VOTES", f"member {member.name} votes already"
        )
    return _replaced(configuration, Member(id, member.name, member.address))


def without(configuration: Configuration, id: int) -> Configuration:
    """Removes a member."""
    member = _find(configuration, id)
    if configuration.voters == {id}:
        raise _refused(
            Status.FAILED_PRECONDITION,
            "LAST_VOTER",
            f"member {member.name} is the only one that votes",
        )
    left = tuple(peer for peer in configuration.peers if peer.id != id)
    return configuration_of(left, (*configuration.removed, id)[-REMOVED_MAX:])


def moved(configuration: Configuration, id: int, address: str) -> Configuration:
    """Changes the address of a member."""
    member = _find(configuration, id)
    for other in configuration.members:
        if other.address == address and other.id != id:
            raise _refused(
                Status.ALREADY_EXISTS,
                "MEMBER_EXISTS",
                f"member {other.name} has the address {address} already",
            )
    return _replaced(configuration, Member(id, member.name, address, member.voter))


def _find(configuration: Configuration, id: int) -> Member:
    member = configuration.get(id)
    if member is None:
        raise _refused(Status.NOT_FOUND, "MEMBER_NOT_FOUND", f"there is no member {id}")
    return member


def _replaced(configuration: Configuration, member: Member) -> Configuration:
    members = tuple(member if m.id == member.id else m for m in configuration.members)
    return Configuration(members, configuration.removed)


def _refused(status: Status, reason: str, message: str) -> RequestError:
    return RequestError(status, reason, message)


class ConfigurationHistory:
    """The configurations in a log, by index."""

    def __init__(self, base: Configuration, journal: Journal, base_index: int) -> None:
        """`base` is the configuration at `base_index`: from the newest snapshot, or the initial one."""
        self._journal = journal
        self._rebase(base, base_index)
        self.log_changed(base_index + 1)

    def _rebase(self, base: Configuration, base_index: int) -> None:
        self._base = base
        self._base_index = base_index
        self._changes: list[tuple[int, Configuration]] = []

    @property
    def newest(self) -> Configuration:
        return self._changes[-1][1] if self._changes else self._base

    @property
    def newest_index(self) -> int:
        """Index of the newest configuration."""
        return self._changes[-1][0] if self._changes else self._base_index

    def at(self, index: int) -> Configuration:
        """Returns the configuration in effect at an index, which must not be before the snapshot's."""
        return next((c for i, c in reversed(self._changes) if i <= index), self._base)

    def log_changed(self, first_index: int) -> bool:
        """Reads the entries from an index on again. Returns whether the newest configuration may have changed."""
        first = max(first_index, self._base_index + 1)
        cut = bool(self._changes) and self._changes[-1][0] >= first
        while self._changes and self._changes[-1][0] >= first:
            self._changes.pop()
        found = False
        if self._journal.entries:
            start = max(0, first - self._journal.first_index)
            for entry in self._journal.entries[start:]:
                if entry.content[:1] == MEMBERS and entry.index >= first:
                    self._changes.append((entry.index, read_members(entry.content)))
                    found = True
        return cut or found

    def snapshot_taken(self, index: int) -> None:
        """Forgets the configurations before the one at an index that a snapshot on disk covers."""
        if index > self._base_index:
            base = self.at(index)
            self._changes = [change for change in self._changes if change[0] > index]
            self._base, self._base_index = base, index

    def snapshot_adopted(self, index: int, configuration: Configuration) -> None:
        """Continues from a snapshot of the leader, which has replaced the log up to its index."""
        self._rebase(configuration, index)
        self.log_changed(index + 1)


def read_members(content: bytes) -> Configuration:
    """Decodes the configuration in an entry of the kind MEMBERS. Raises FatalError."""
    try:
        return decode_configuration(content[1:])
    except (ValueError, RecursionError) as error:
        raise FatalError(f"a configuration in the log can't be read: {error}") from None
