"""The digest of the state, from hashes of its records, and the size of the state.

The digest is made of sums of hashes, so that a change only adds and subtracts the hashes of what it changed, however
large the state is. Sums do not depend on the order of changes. They detect accidents, not forgeries: a client that
chooses its records for it could make two states with equal sums.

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

Old versions are those that events replaced or deleted. Events and old versions count until history is compacted.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from itertools import chain
from typing import NamedTuple

import msgspec
import xxhash

from coordinator.state.model import ARCHIVE_VERSION, Event, Head, KeyValue, Stamp, ZnodeStep

RECORD_OVERHEAD_BYTES = 256
"""About the memory that a record of any kind takes beyond its bytes. Part of the state: must never change."""

DIGEST_VERSION = 2
"""To be raised with any change that gives an equal state another digest than before."""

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
        """Returns a hash of these parts and the values of the whole state: 128 bits, in hexadecimal."""
        # Members of earlier releases have no archive, and must get the same digest.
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
    """Returns what an event, the one at `place` in its revision, adds to hashes and sizes.

    These are: hash and size of its change of the keys, then hash and size of what it adds to history. Each version is
    encoded and hashed only once: the hash in history is made from the digests of the versions.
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
    # A version that was written has its stamp in it.
    change = encode((revision, place, key, event.cause, None if after else stamp)) + after + before
    return keys_hash, keys_size, _hash(change), history_size


def contribution_of_keys(kvs: Sequence[KeyValue]) -> tuple[int, int]:
    """Returns the hash and the size that versions add to the keys."""
    return sum(map(_hash, map(encode, kvs))), sum(map(size_of_key, kvs))


def contribution_of_created(
    revisions: Sequence[list[KeyValue]],
) -> tuple[int, int, list[int], list[int]]:
    """Like `contribution_of`, for all events of revisions that only create keys without details.

    Returns the sums for the keys, and an item for each event for history.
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
    """Returns the hash of the encoded result of a numbered write. The nonce is its seed, which is 0 by default."""
    return _hash(encode((session, sequence, revision)) + result, nonce)


def size_of_key(kv: KeyValue) -> int:
    size = len(kv.key) + len(kv.value) if type(kv) is KeyValue else len(encode(kv))
    return size + RECORD_OVERHEAD_BYTES


def hash_of_floor(session: int, floor: int) -> int:
    """Returns the hash of the number up to which a session acknowledged results; 0 for 0.

    It is proportional to that number, so that raising the number only adds the hash of the difference.
    """
    return _hash_of_id(session) * floor


@lru_cache(maxsize=4096)
def _hash_of_id(session: int) -> int:
    return hash_of(session)
