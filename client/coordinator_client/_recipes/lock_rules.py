"""The keys of locks, semaphores and elections, and which earlier contenders a contender waits for.

    /locks/<name>/write-<token>              holds or waits for a lock, exclusively
    /locks/<name>/read-<token>               holds or waits for a lock, shared with other readers
    /semaphores/<name>/<permits>-<token>     holds or waits for one permit of a semaphore
    /elections/<name>/candidate-<token>      leads or waits to lead; the candidate publishes the key's value

A contender is a program that holds or waits for a lock. Each contender has one key, which belongs to a session that no
other contender uses. Contenders are ordered by the revisions at which their keys were created, and a contender's
revision is also its fence (fencing token). docs/reference/keys.md specifies all this.
"""

import os
import secrets
import socket
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from coordinator_client._model.compares import Compare, Prefix
from coordinator_client._model.values import KeyValue
from coordinator_client.errors import InvalidArgument
from coordinator_common import lock_keys, validation

LOCK = "lock"
SEMAPHORE = "semaphore"
ELECTION = "election"

PERMITS_MAX = 1_000_000
TOKEN_SIZE_BYTES = 8


def prefix_of(kind: str, name: str) -> bytes:
    """Returns the prefix of the keys of all contenders; raises InvalidArgument for an invalid name.

    `kind`: LOCK, SEMAPHORE or ELECTION.
    """
    return f"/{kind}s/{validation.name(name, kind)}/".encode()


def make_key(prefix: bytes, rule: Rule) -> bytes:
    """Returns a key for a new contender, which no other contender will use."""
    return prefix + f"{rule.label}-{secrets.token_hex(TOKEN_SIZE_BYTES)}".encode()


def describe_program() -> str:
    """Returns a human-readable description of this program: its host and process id."""
    return f"{socket.gethostname()} pid {os.getpid()}"


def advice_on_strays(kvs: Sequence[KeyValue]) -> str:
    """Returns what to do about the first of these contenders' keys that has no session; empty if all have one."""
    return next((lock_keys.describe_stray(kv.name) for kv in kvs if not kv.session), "")


@dataclass(frozen=True)
class Wait:
    """The condition that a contender waits for: at most `rest` of the earlier contenders' `keys` are left."""

    key: bytes
    """The key to watch for deletions. If `prefix` is True, all keys that start with it are watched."""
    prefix: bool
    keys: frozenset[bytes]
    rest: int


class Rule(Protocol):
    """Decides which earlier contenders keep a contender from holding the lock."""

    @property
    def label(self) -> str:
        """The text with which a contender's key begins after the lock's prefix, such as `write`."""
        ...

    def wait_for(self, prefix: bytes, ahead: Sequence[KeyValue]) -> Wait | None:
        """Returns the deletions to wait for before reading the contenders again; None if the contender holds the lock.

        `ahead`: the earlier contenders, in order.
        """
        ...

    def holds_if(self, prefix: bytes, fence: int) -> Compare | None:
        """Returns a transaction condition that proves that a contender holds the lock.

        The proof is only valid if the contender's key still exists. A false condition proves nothing: the contender may
        hold the lock anyway. `fence` is the revision at which the contender's key was created. Returns None if this
        rule has no such condition.
        """
        ...


@dataclass(frozen=True)
class Exclusive:
    """The rule of a plain lock or a writer: a contender holds the lock when there is no earlier contender.

    Each contender watches only the contender right before it, so that a release wakes only one program.
    """

    label: str = "write"

    def wait_for(self, prefix: bytes, ahead: Sequence[KeyValue]) -> Wait | None:
        """Returns a `Wait` for the deletion of the last earlier contender; None if there is no earlier contender."""
        return _deletion_of(ahead[-1]) if ahead else None

    def holds_if(self, prefix: bytes, fence: int) -> Compare | None:
        """Returns the condition that no key of the lock was created before the contender's own key."""
        return Prefix(prefix).create_revision >= fence


@dataclass(frozen=True)
class Shared:
    """The rule of a reader: a contender holds the lock when there is no earlier writer."""

    label: str = "read"

    def wait_for(self, prefix: bytes, ahead: Sequence[KeyValue]) -> Wait | None:
        """Returns a `Wait` for the deletion of the last earlier writer; None if there is no earlier writer."""
        readers = prefix + self.label.encode() + b"-"
        writers = [kv for kv in ahead if not kv.key.startswith(readers)]
        return _deletion_of(writers[-1]) if writers else None

    def holds_if(self, prefix: bytes, fence: int) -> Compare | None:
        """Returns None, because a transaction condition can't test for earlier writers while it ignores readers."""
        return None


@dataclass(frozen=True)
class Permits:
    """The rule of a semaphore: a contender has a permit when there are fewer than `permits` earlier contenders."""

    permits: int

    @property
    def label(self) -> str:
        """The number of permits, on which all contenders must agree."""
        return str(self.permits)

    def wait_for(self, prefix: bytes, ahead: Sequence[KeyValue]) -> Wait | None:
        """Returns a `Wait` until fewer than `permits` earlier contenders are left; None if that is already so.

        Raises InvalidArgument if an earlier contender uses a different number of permits.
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
        """Returns None, because a transaction condition can't count keys."""
        return None


def _deletion_of(kv: KeyValue) -> Wait:
    return Wait(kv.key, False, frozenset((kv.key,)), 0)


def check_permits(permits: int) -> Permits:
    """Returns the rule of a semaphore; raises InvalidArgument for an invalid number of permits."""
    if validation.whole(permits, "permits", at_least=1) > PERMITS_MAX:
        raise InvalidArgument(f"permits is {permits}, more than {PERMITS_MAX}")
    return Permits(permits)
