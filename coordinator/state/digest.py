"""Computes the size of the state, and its *digest*: a hash by which members compare their states.

The digest is made of sums of hashes, so that a change only adds and subtracts the hashes of what it changed, however
large the state is. Sums do not depend on the order of changes. They detect accidents, not forgeries: a client that
crafts its records for the purpose could make two states with equal sums. There is one sum for each of these parts:

    keys        every live key
    history     every revision since compaction, with its events, the previous versions of their keys, and causes
    sessions    every open session
    results     every result of a numbered write, and the number up to which each session acknowledged results
    counters    the next sequence number of every parent, and the folders of znodes
    accounts    every user and role
    archive     every archived version and every gap; since version 3 of the state

A size is the bytes of keys, values and encoded records, plus RECORD_OVERHEAD_BYTES for each record:

    live key, old version   key + value + overhead; with details: encoded + overhead
    event of history        key + overhead
    steps of znodes         encoded
    session, result, user,
    role, folder of znodes  encoded + overhead
    counter                 parent + overhead
    archived version        key + value + twice the overhead
    gap of the archive      name + overhead

An *event* is one put or delete of one key, and its *cause* says why a key was deleted. *Old versions* are the versions
that events replaced or deleted. Events and old versions count until history is compacted.

The *details* of a key are its metadata for Consul and ZooKeeper. A *numbered write* has a request id, under which its
result is stored for retries. A *parent* is a key prefix with a sequence counter. A *folder* counts the children of a
znode, and a *step* is one change of a znode. The *archive* keeps old versions of configuration documents and flags, and
a *gap* records revisions whose versions the archive has dropped.
"""

from collections.abc import Sequence
from functools import lru_cache
from itertools import chain
from typing import NamedTuple

import msgspec
import xxhash

from coordinator.state.model import ARCHIVE_VERSION, Event, Head, KeyValue, Stamp, ZnodeStep

RECORD_OVERHEAD_BYTES = 256
"""The approximate memory that a record of any kind takes in addition to its content.

The value enters the size of the state and thus the digest, on which all members must agree. So it must never change.
"""

DIGEST_VERSION = 2
"""The version of the digest's formula. Raise it with any change that gives the same state a different digest."""

_MASK = (1 << 128) - 1

encode = msgspec.msgpack.Encoder().encode
_digest, _hash = xxhash.xxh3_128_digest, xxhash.xxh3_128_intdigest
_number = int.from_bytes


class DigestParts(NamedTuple):
    """Sums of hashes of each part of the state, and the size of the whole."""

    keys: int
    history: int
    sessions: int
    results: int
    counters: int
    accounts: int
    archive: int
    size_bytes: int

    def digest(self, head: Head) -> str:
        """Returns a hash of these parts and of the head (the state's global values): 128 bits, in hexadecimal."""
        # Before ARCHIVE_VERSION, the archive's sum is left out, because members of earlier releases have no archive and
        # must get the same digest.
        parts = self[:-1] if head.version >= ARCHIVE_VERSION else self[:-2]
        sums = [(sum & _MASK).to_bytes(16, "big") for sum in parts]
        return xxhash.xxh3_128_hexdigest(encode((head, self.size_bytes, sums)))


def hash_of(record: object) -> int:
    """Returns the hash of a record."""
    return _hash(encode(record))


def hash_of_encoded(encoded: bytes) -> int:
    """Like `hash_of`, for a record that is encoded already."""
    return _hash(encoded)


def contribution_of_steps(revision: int, steps: tuple[ZnodeStep, ...]) -> tuple[int, int]:
    """Returns the hash and the size that the steps of a `ZnodeBatch` add to history."""
    encoded = encode((revision, steps))
    return _hash(encoded), len(encoded)


def contribution_of(
    revision: int, place: int, event: Event, stamp: Stamp | None
) -> tuple[int, int, int, int]:
    """Returns how much an event adds to the hashes and sizes of the state.

    `place` is the event's position among the events of its revision.

    The four results are the change in the hash of the live keys, the change in their size, the hash added to history,
    and the size added to history. Each version is encoded and hashed only once: the hash for history is computed from
    the digests of the versions.
    """
    key, kv, prev = event.key, event.kv, event.prev
    after = before = b""
    keys_hash = keys_size = 0
    history_size = len(key) + RECORD_OVERHEAD_BYTES
    if kv is not None:
        encoded = encode(kv)
        after = _digest(encoded)
        keys_hash = _number(after, "big")
        keys_size = len(key) + len(kv.value) if type(kv) is KeyValue else len(encoded)
        keys_size += RECORD_OVERHEAD_BYTES
    if prev is not None:
        encoded = encode(prev)
        before = _digest(encoded)
        keys_hash -= _number(before, "big")
        old_size = len(key) + len(prev.value) if type(prev) is KeyValue else len(encoded)
        old_size += RECORD_OVERHEAD_BYTES
        keys_size -= old_size
        history_size += old_size
    # The stamp (author and time) is hashed separately only for a delete, because a written version contains its stamp.
    change = encode((revision, place, key, event.cause, None if after else stamp)) + after + before
    return keys_hash, keys_size, _hash(change), history_size


def contribution_of_keys(kvs: Sequence[KeyValue]) -> tuple[int, int]:
    """Returns the hash and the size that these versions add to the totals of the live keys."""
    return sum(map(_hash, map(encode, kvs))), sum(map(size_of_key, kvs))


def contribution_of_created(
    revisions: Sequence[list[KeyValue]],
) -> tuple[int, int, list[int], list[int]]:
    """Like `contribution_of`, for all events of revisions that only create keys without details.

    Returns the total hash and the total size for the live keys, then two lists with the hash and the size that each
    event adds to history.
    """
    kvs = list(chain.from_iterable(revisions))
    digests = list(map(_digest, map(encode, kvs)))
    places = chain.from_iterable(map(range, map(len, revisions)))
    hashes = [
        _hash(encode((kv.mod_revision, place, kv.key, 0, None)) + after)
        for kv, place, after in zip(kvs, places, digests, strict=True)
    ]
    sizes = [len(kv.key) + RECORD_OVERHEAD_BYTES for kv in kvs]
    keys_size = sum(sizes) + sum([len(kv.value) for kv in kvs])
    return sum(map(_number, digests)), keys_size, hashes, sizes


def hash_of_result(session: int, sequence: int, revision: int, result: bytes, nonce: int) -> int:
    """Returns the hash of the encoded result of a numbered write.

    The nonce is used as the seed of the hash, so a write without a nonce gets the default seed, 0.
    """
    return _hash(encode((session, sequence, revision)) + result, nonce)


def size_of_key(kv: KeyValue) -> int:
    size = len(kv.key) + len(kv.value) if type(kv) is KeyValue else len(encode(kv))
    return size + RECORD_OVERHEAD_BYTES


def hash_of_floor(session: int, floor: int) -> int:
    """Returns the hash of a session's floor, the request number below which its results are acknowledged.

    The hash is proportional to the floor, so it is 0 for a floor of 0, and raising the floor only adds the hash of the
    difference.
    """
    return _hash_of_id(session) * floor


@lru_cache(maxsize=4096)
def _hash_of_id(session: int) -> int:
    return hash_of(session)
