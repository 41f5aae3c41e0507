"""The containers for keys behave like a dict and a sorted list, but consist of small parts internally."""

import gc
import random

import pytest

from coordinator.state.key_containers import PARTS, KeyIndex, KeyMap


def keys(count: int) -> list[bytes]:
    return [b"/keys/%08d" % number for number in range(count)]


def test_a_map_consists_of_small_dicts() -> None:
    live: KeyMap[int] = KeyMap()
    for number, key in enumerate(keys(20_000)):
        live[key] = number
    assert max(map(len, live.parts)) < 2 * 20_000 / PARTS
    assert live[b"/keys/00000007"] == live.get(b"/keys/00000007") == 7
    assert b"/keys/00000007" in live
    del live[b"/keys/00000007"]
    assert b"/keys/00000007" not in live and live.get(b"/keys/00000007") is None
    assert sum(map(len, live.parts)) == 19_999


@pytest.mark.ci
def test_the_garbage_collector_does_not_look_at_keys() -> None:
    index, shuffled = KeyIndex(), keys(20_000)
    random.Random(1).shuffle(shuffled)
    for key in shuffled:
        index.add(key)
    index.add_all([b"/later/%08d" % number for number in range(5_000)])
    for number in range(5_000):
        index.add(b"/later/%08d/" % number)
    for key in shuffled[:15_000]:
        index.remove(key)
    assert len(index._lists) > 5
    assert not any(map(gc.is_tracked, index._lists))
    gc.collect()
    index._check()
    later = [b"/later/%08d%s" % (number, end) for number in range(5_000) for end in (b"", b"/")]
    assert list(index) == [*sorted(shuffled[15_000:]), *later]


def test_an_extended_index_counts_and_finds() -> None:
    index = KeyIndex()
    index.add_all(keys(2_500))
    index.add_all([b"/last"])
    index._check()
    assert len(index) == 2_501
    assert index.bisect_left(b"/keys/00001234") == 1_234
    index.add_all([b"/last/1"])
    assert index.bisect_left(b"/last/1") == 2_501
    assert list(index.irange(b"/keys/00002499")) == [b"/keys/00002499", b"/last", b"/last/1"]
