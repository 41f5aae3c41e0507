"""Finds the leader of an election from its keys: the leader is the candidate whose key was created first."""

from collections.abc import Iterable
from dataclasses import dataclass

from coordinator_client._model.values import EventBatch, KeyValue, apply_batch


@dataclass(frozen=True, slots=True)
class Leader:
    """The leader of an election."""

    key: bytes
    """The key that represents the leader in the election. The key exists until the leadership ends."""
    value: bytes
    """The value that the leader proclaims (publishes), such as its address."""
    fence: int
    """The fencing token: a number that is greater for every later leader."""
    session: int
    """The id of the leader's session. The leadership ends when this session ends."""

    @property
    def text(self) -> str:
        """The value as UTF-8 text; raises UnicodeDecodeError if the value is not valid UTF-8."""
        return self.value.decode()


class LeaderTable:
    """Tracks the candidates of an election and its leader, from the batches of a watch that began with a snapshot."""

    def __init__(self) -> None:
        self._candidates: dict[bytes, KeyValue] = {}
        self.leader: Leader | None = None
        """The current leader; None while there is no candidate."""

    def apply(self, batch: EventBatch) -> bool:
        """Applies a batch of the watch; returns whether the leader or the leader's value has changed."""
        self._candidates = apply_batch(self._candidates, batch)
        before, self.leader = self.leader, leader_of(self._candidates.values())
        return before != self.leader


def leader_of(candidates: Iterable[KeyValue]) -> Leader | None:
    """Returns the leader among the candidates; None if there are none."""
    first = min(candidates, key=lambda kv: kv.create_revision, default=None)
    if first is None:
        return None
    return Leader(first.key, first.value, first.create_revision, first.session)
