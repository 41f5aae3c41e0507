"""The member set, which Raft calls configuration, as stored in the log, in snapshots and in `identity.json`.

Each change concerns one member, so that any majority of one member set overlaps with any majority of the next (Ongaro
2014, section 4.1). The newest member set in the log is in effect, committed or not. The member set in effect is derived
from the snapshot and the log alone. Truncating a change from the log restores the previous member set, and a snapshot
contains the member set as of its own index.
"""

import msgspec

from coordinator.consensus.codec import Id
from coordinator.consensus.interface import Peer
from coordinator.consensus.journal import MEMBERS, Journal
from coordinator.errors import FatalError, RequestError, Status

REMOVED_MAX = 64
"""Number of removed members that are remembered, so that they can be told of their removal when they connect."""
MEMBERS_MAX = 64


class Member(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """One member."""

    id: Id
    name: str
    address: str
    voter: bool = True


class MemberSet(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """The members, sorted by name, and the ids of removed members in the order of their removal."""

    members: tuple[Member, ...]
    removed: tuple[int, ...] = ()

    def __post_init__(self) -> None:
        # This check is in `__post_init__` so that it runs wherever a member set is decoded: log, snapshot and
        # `identity.json`.
        if not self.voters:
            raise ValueError("a member set has no voter")

    @property
    def peers(self) -> tuple[Peer, ...]:
        return tuple(Peer(m.id, m.name, m.address, m.voter) for m in self.members)

    @property
    def voters(self) -> frozenset[int]:
        return frozenset(member.id for member in self.members if member.voter)

    def get(self, id: int) -> Member | None:
        return next((member for member in self.members if member.id == id), None)


def member_set_of(peers: tuple[Peer, ...], removed: tuple[int, ...] = ()) -> MemberSet:
    """Returns the member set with these members."""
    members = (Member(peer.id, peer.name, peer.address, peer.voter) for peer in peers)
    return MemberSet(tuple(sorted(members, key=lambda member: member.name)), removed)


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(MemberSet)


def encode_member_set(member_set: MemberSet) -> bytes:
    return _encoder.encode(member_set)


def decode_member_set(content: bytes) -> MemberSet:
    """Raises ValueError or RecursionError if the bytes are not a member set."""
    return _decoder.decode(content)


# Membership changes. Each function returns the next member set, or raises RequestError.


def with_learner(member_set: MemberSet, peer: Peer) -> MemberSet:
    """Adds a learner."""
    if peer.id in member_set.removed or member_set.get(peer.id) is not None:
        raise _refused(Status.ALREADY_EXISTS, "MEMBER_EXISTS", f"member {peer.id} exists already")
    for member in member_set.members:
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
    if len(member_set.members) >= MEMBERS_MAX:
        raise _refused(
            Status.RESOURCE_EXHAUSTED,
            "TOO_MANY_MEMBERS",
            f"a cluster can have at most {MEMBERS_MAX} members",
        )
    learner = Peer(peer.id, peer.name, peer.address, voter=False)
    return member_set_of((*member_set.peers, learner), member_set.removed)


def promoted(member_set: MemberSet, id: int) -> MemberSet:
    """Makes a learner a voter."""
    member = _find(member_set, id)
    if member.voter:
        raise _refused(
            Status.FAILED_PRECONDITION, "MEMBER_VOTES", f"member {member.name} votes already"
        )
    return _replaced(member_set, Member(id, member.name, member.address))


def without(member_set: MemberSet, id: int) -> MemberSet:
    """Removes a member."""
    member = _find(member_set, id)
    if member_set.voters == {id}:
        raise _refused(
            Status.FAILED_PRECONDITION,
            "LAST_VOTER",
            f"member {member.name} is the only one that votes",
        )
    left = tuple(peer for peer in member_set.peers if peer.id != id)
    return member_set_of(left, (*member_set.removed, id)[-REMOVED_MAX:])


def moved(member_set: MemberSet, id: int, address: str) -> MemberSet:
    """Changes the address of a member."""
    member = _find(member_set, id)
    for other in member_set.members:
        if other.address == address and other.id != id:
            raise _refused(
                Status.ALREADY_EXISTS,
                "MEMBER_EXISTS",
                f"member {other.name} has the address {address} already: change its address first; for a swap, "
                "give it an unused one in between",
            )
    return _replaced(member_set, Member(id, member.name, address, member.voter))


def _find(member_set: MemberSet, id: int) -> Member:
    member = member_set.get(id)
    if member is None:
        raise _refused(Status.NOT_FOUND, "MEMBER_NOT_FOUND", f"there is no member {id}")
    return member


def _replaced(member_set: MemberSet, member: Member) -> MemberSet:
    members = tuple(member if m.id == member.id else m for m in member_set.members)
    return MemberSet(members, member_set.removed)


def _refused(status: Status, reason: str, message: str) -> RequestError:
    return RequestError(status, reason, message)


class ConfigurationHistory:
    """The member sets in a log, by index."""

    def __init__(self, base: MemberSet, journal: Journal, base_index: int) -> None:
        """`base` is the member set at `base_index`. It comes from the newest snapshot, or is the initial set."""
        self._journal = journal
        self._rebase(base, base_index)
        self.log_changed(base_index + 1)

    def _rebase(self, base: MemberSet, base_index: int) -> None:
        self._base = base
        self._base_index = base_index
        self._changes: list[tuple[int, MemberSet]] = []

    @property
    def newest(self) -> MemberSet:
        return self._changes[-1][1] if self._changes else self._base

    @property
    def newest_index(self) -> int:
        """Index of the newest member set."""
        return self._changes[-1][0] if self._changes else self._base_index

    def at(self, index: int) -> MemberSet:
        """Returns the member set in effect at an index, which must not be before the snapshot's."""
        return next((c for i, c in reversed(self._changes) if i <= index), self._base)

    def log_changed(self, first_index: int) -> bool:
        """Rescans the log from `first_index` on. Returns whether the newest member set may have changed."""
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
        """Called when a snapshot at `index` is on disk. Forgets all member sets before the one in effect at `index`."""
        if index > self._base_index:
            base = self.at(index)
            self._changes = [change for change in self._changes if change[0] > index]
            self._base, self._base_index = base, index

    def snapshot_adopted(self, index: int, member_set: MemberSet) -> None:
        """Called when the leader's snapshot has replaced the log up to `index`. `member_set` is the snapshot's set."""
        self._rebase(member_set, index)
        self.log_changed(index + 1)


def read_members(content: bytes) -> MemberSet:
    """Decodes the member set in an entry of the kind MEMBERS. Raises FatalError."""
    try:
        return decode_member_set(content[1:])
    except (ValueError, RecursionError) as error:
        raise FatalError(f"a configuration in the log can't be read: {error}") from None
