"""Reads files of bbolt and checks their structure, page by page."""

import struct
from collections.abc import Iterator
from itertools import pairwise

PAGE = 4096
META, FREE, BRANCH, LEAF = 4, 16, 1, 2


def read(data: bytes) -> dict[bytes, list[tuple[bytes, bytes]]]:
    """Returns the keys and values of each bucket. Raises AssertionError if the file is not consistent."""
    assert len(data) % PAGE == 0
    root = _check_metas(data)
    seen = {0, 1, 2}
    assert _header(data, 2) == (FREE, 0, 0)
    buckets = {}
    for name, value, flags in _leaves(data, root, seen):
        page, sequence = struct.unpack("<QQ", value)
        assert flags == 1 and sequence == 0
        found = list(_leaves(data, page, seen))
        assert all(flags == 0 for _, _, flags in found)
        buckets[name] = [(key, value) for key, value, _ in found]
        keys = [key for key, _, _ in found]
        assert all(one < other for one, other in pairwise(keys))
    assert list(buckets) == sorted(buckets)
    assert seen == set(range(len(data) // PAGE)), "some pages are not used"
    return buckets


def _check_metas(data: bytes) -> int:
    """Checks both meta pages, and returns the number of the root page."""
    found = []
    for number in (0, 1):
        assert _header(data, number)[0] == META
        meta = data[number * PAGE + 16 :][:64]
        hash = 14695981039346656037
        for byte in meta[:56]:
            hash = ((hash ^ byte) * 1099511628211) & 0xFFFFFFFFFFFFFFFF
        magic, version, size, _, root, _, free, count, transaction, checksum = struct.unpack(
            "<4I6Q", meta
        )
        assert (magic, version, size, free) == (0xED0CDAED, 2, PAGE, 2)
        assert count == len(data) // PAGE and transaction == number and checksum == hash
        found.append(root)
    assert found[0] == found[1]
    return found[0]


def _header(data: bytes, page: int) -> tuple[int, int, int]:
    """Returns the kind of a page, its number of elements, and its number of overflow pages."""
    number, kind, count, further = struct.unpack_from("<QHHI", data, page * PAGE)
    assert number == page
    return kind, count, further


def _leaves(data: bytes, page: int, seen: set[int]) -> Iterator[tuple[bytes, bytes, int]]:
    """Yields all keys below a page, with values and flags."""
    kind, count, further = _header(data, page)
    pages = set(range(page, page + further + 1))
    assert not pages & seen
    seen |= pages
    end = (page + further + 1) * PAGE
    assert not further or count <= (2 if kind == BRANCH else 1), "too many elements"
    for element in range(count):
        start = page * PAGE + 16 + 16 * element
        if kind == LEAF:
            flags, offset, key_size, value_size = struct.unpack_from("<4I", data, start)
            place = start + offset
            assert place + key_size + value_size <= end
            key = data[place : place + key_size]
            yield key, data[place + key_size : place + key_size + value_size], flags
        else:
            assert kind == BRANCH
            offset, key_size, child = struct.unpack_from("<IIQ", data, start)
            below = list(_leaves(data, child, seen))
            assert below[0][0] == data[start + offset :][:key_size]
            yield from below
