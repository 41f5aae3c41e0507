"""The keys of locks, semaphores and elections, and which earlier contenders a contender waits for.

    /locks/<name>/write-<token>              holds or waits for a lock, exclusively
    /locks/<name>/read-<token>               holds or waits for a lock, shared with other readers
    /semaphores/<name>/<permits>-<token>     holds or waits for one of so many permits
    /elections/<name>/candidate-<token>      leads or waits to lead; the value is what the candidate proclaims

Each key belongs to a session of its own. Contenders are ordered by the revisions at which their keys were created, and
this revision is also the fence of a holder. docs/reference/keys.md specifies all this.
"""

from __future__ import annotations

import os
import secrets
import socket
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from coordinator_client._model.compares import Compare, Prefix
from coordinator_client._model.values import KeyValue
from coordinator_client.errors import InvalidArgument
from coordinator_common import validation

__all__ = ["Exclusive", "Permits", "Rule", "Shared", "Wait"]

LOCK = "lock"
SEMAPHORE = "semaphore"
ELECTION = "election"

PERMITS_MAX = 1_000_000
TOKEN_SIZE_BYTES = 8


def prefix_of(kind: str, name: str) -> bytes:
    """Returns what the keys of all contenders start with; raises InvalidArgument for an invalid name.

    `kind`: LOCK, SEMAPHORE or ELECTION.
    """
    return f"/{kind}s/{validation.name(name, kind)}/".encode()


def make_key(prefix: bytes, rule: Rule) -> bytes:
    """Returns a key for a new contender, which no other contender will use."""
    return prefix + f"{rule.label}-{secrets.token_hex(TOKEN_SIZE_BYTES)}".encode()


def describe_program() -> str:
    """Returns a description of this program for people: its host and process id."""
    return f"{socket.gethostname()} pid {os.getpid()}"


@dataclass(frozen=True)
class Wait:
    """What a contender waits for: that at most `rest` of `keys` are left."""

    key: bytes
    """The key, or with `prefix` the start of the keys, to watch for deletions."""
    prefix: bool
    keys: frozenset[bytes]
    rest: int


class Rule(Protocol):
    """Which earlier contenders keep a contender from holding the lock."""

    @property
    def label(self) -> str:
        """What its key starts with, after the prefix."""
        ...

    def wait_for(self, prefix: bytes, ahead: Sequence[KeyValue]) -> Wait | None:
        """Returns what to wait for before reading the contenders again; None if the contender holds the lock.

        `ahead`: the earlier contenders, in order.
        """
        ...

    def holds_if(self, prefix: bytes, fence: int) -> Compare | None:
        """Returns a condition under which a contender whose key exists certainly holds the lock; None: there is none.

        `fence`: the contender's. It may also hold the lock when the condition is not met.
        """
        ...


@dataclass(frozen=True)
class Exclusive:
    """Holds the lock when there is no earlier contender.

    It watches only the contender right before it, so that a release wakes only one program.
    """

    label: str = "write"

    def wait_for(self, prefix: bytes, ahead: Sequence[KeyValue]) -> Wait | None:
        """Waits for the last of the earlier contenders."""
        return _deletion_of(ahead[-1]) if ahead else None

    def holds_if(self, prefix: bytes, fence: int) -> Compare | None:
        """All keys of the lock were created at the fence or later."""
        return Prefix(prefix).create_revision >= fence


@dataclass(frozen=True)
class Shared:
    """Holds the lock when there is no earlier writer."""

    label: str = "read"

    def wait_for(self, prefix: bytes, ahead: Sequence[KeyValue]) -> Wait | None:
        """Waits for the last of the earlier writers."""
        readers = prefix + self.label.encode() + b"-"
        writers = [kv for kv in ahead if not kv.key.startswith(readers)]
        return _deletion_of(writers[-1]) if writers else None

    def holds_if(self, prefix: bytes, fence: int) -> Compare | None:
        """None: a condition can't ignore the earlier readers."""
        return None


@dataclass(frozen=True)
class Permits:
    """Has a permit when there are fewer than `permits` earlier contenders."""

    permits: int

    @property
    def label(self) -> str:
        """The number of permits, on which all contenders must agree."""
        return str(self.permits)

    def wait_for(self, prefix: bytes, ahead: Sequence[KeyValue]) -> Wait | None:
        """Waits until enough of the earlier contenders are gone, whichever they are.

        Raises InvalidArgument if one of them uses a different number of permits.
        """
        for kv in ahead:
            found = kv.key[len(prefix) :].partition(b"-")[0].decode(errors="backslashreplace")
            if found != self.label:
                raise InvalidArgument(
                    f"permits is {self.permits}, but another program says {found}: {kv.name}"
                )
        if len(ahead) < self.permits:
            return None
        return Wait(prefix, True, frozenset(kv.key for kv in ahead), self.permits - 1)

    def holds_if(self, prefix: bytes, fence: int) -> Compare | None:
        """None: a condition can't count keys."""
        return None


def _deletion_of(kv: KeyValue) -> Wait:
    return Wait(kv.key, False, frozenset((kv.key,)), 0)


def check_permits(permits: int) -> Permits:
    """Returns the rule of a semaphore; raises InvalidArgument for an invalid number of permits."""
    if validation.whole(permits, "permits", at_least=1) > PERMITS_MAX:
        raise InvalidArgument(f"permits is {permits}, more than {PERMITS_MAX}")
    return Permits(permits)
