from itertools import combinations

from coordinator.state.digest import (
    RECORD_OVERHEAD_BYTES,
    DigestParts,
    contribution_of,
    hash_of,
    hash_of_floor,
    hash_of_result,
    size_of_key,
)
from coordinator.state.model import Cause, Event, Head, KeyValue, Stamp

OLD = KeyValue(b"a", b"1", 2, 2, 1, 0)
NEW = KeyValue(b"a", b"22", 2, 3, 2, 0)
PUT = Event(b"a", NEW, OLD)


def test_every_field_of_an_event_changes_its_hash() -> None:
    hashes = [
        contribution_of(*arguments)[2]
        for arguments in (
            (3, 0, PUT, None),
            (4, 0, PUT, None),
            (3, 1, PUT, None),
            (3, 0, Event(b"a", NEW, None), None),
            (3, 0, Event(b"a", OLD, NEW), None),
            (3, 0, Event(b"b", NEW, OLD), None),
            (3, 0, Event(b"a", None, OLD, Cause.DELETED), None),
            (3, 0, Event(b"a", None, OLD, Cause.DELETED), Stamp("ann", 1)),
            (3, 0, Event(b"a", None, OLD, Cause.DELETED), Stamp("ann", 2)),
            (3, 0, Event(b"a", None, OLD, Cause.SESSION_EXPIRED), None),
        )
    ]
    assert all(one != other for one, other in combinations(hashes, 2))


def test_events_replace_keys() -> None:
    for event, after, before in (
        (Event(b"a", OLD, None), OLD, None),
        (PUT, NEW, OLD),
        (Event(b"a", None, NEW), None, NEW),
    ):
        keys_hash, keys_size, _, history_size = contribution_of(3, 0, event, None)
        hashes = [hash_of(kv) if kv else 0 for kv in (after, before)]
        sizes = [size_of_key(kv) if kv else 0 for kv in (after, before)]
        assert keys_hash == hashes[0] - hashes[1]
        assert keys_size == sizes[0] - sizes[1]
        assert history_size == RECORD_OVERHEAD_BYTES + 1 + sizes[1]


def test_the_floor_of_a_session_changes_the_hash() -> None:
    assert hash_of_floor(1, 0) == 0
    assert len({hash_of_floor(*place) for place in ((1, 1), (1, 2), (2, 1), (2, 2))}) == 4
    assert hash_of_floor(1, 2) + hash_of_floor(1, 3) == hash_of_floor(1, 5)


def test_every_field_of_a_result_changes_its_hash() -> None:
    hashes = {
        hash_of_result(*place, result, nonce)
        for place in ((1, 2, 3), (2, 1, 3), (1, 3, 2))
        for result in (b"", b"\0")
        for nonce in (0, 1)
    }
    assert len(hashes) == 12


def test_every_part_changes_the_digest() -> None:
    parts = DigestParts(1, 2, 3, 4, 5, 6, 7, 8)
    head = Head(7, 8, 0, 0, 3)
    digests = {
        parts.digest(head),
        parts.digest(Head(8, 7, 0, 0, 3)),
        parts.digest(Head(7, 8, 0, 1, 3)),
    }
    digests |= {parts._replace(**{name: 9}).digest(head) for name in DigestParts._fields}
    digests.add(parts._replace(keys=2, history=1).digest(head))
    assert len(digests) == 12
    assert {len(digest) for digest in digests} == {32}
    # A difference of sums can be negative; it counts like the equal sum modulo 2^128.
    assert parts._replace(keys=1 - (1 << 128)).digest(head) == parts.digest(head)


def test_size_of_key() -> None:
    assert size_of_key(NEW) == RECORD_OVERHEAD_BYTES + 3
