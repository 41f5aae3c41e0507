from collections.abc import Iterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coordinator.state.copy_on_write import CopyOnWriteMap, FrozenMap

Reading = tuple[
    FrozenMap[int, str], Iterator[list[tuple[int, str]]], list[tuple[int, str]], dict[int, str]
]


def map_of(entries: dict[int, str]) -> CopyOnWriteMap[int, str]:
    source: CopyOnWriteMap[int, str] = CopyOnWriteMap()
    for key, value in entries.items():
        source.set(key, value)
    return source


def content(frozen: FrozenMap[int, str], limit: int = 2) -> dict[int, str]:
    entries = [entry for page in frozen.pages(limit) for entry in page]
    assert entries == sorted(entries)
    return dict(entries)


def test_sorted_map() -> None:
    source = map_of({3: "c", 1: "a", 2: "b"})
    source.set(2, "B")
    assert (len(source), 3 in source, 4 in source) == (3, True, False)
    assert (source.get(2), source.get(4)) == ("B", None)
    assert list(source.above(1)) == ["B", "c"]
    assert (source.keys_after(None, 2), source.keys_after(2, 2)) == ([1, 2], [3])
    assert source.remove(3) == "c"
    assert source.remove(3) is None
    assert list(source.above(0)) == ["a", "B"]


def test_a_frozen_map_does_not_change() -> None:
    source = map_of({1: "a", 2: "b", 3: "c"})
    frozen = source.freeze()
    source.set(1, "new")
    source.remove(1)
    source.remove(2)
    source.set(2, "new")
    source.set(4, "new")
    source.remove(4)
    source.set(5, "new")
    assert [frozen.get(key) for key in range(1, 6)] == ["a", "b", "c", None, None]
    assert content(frozen) == {1: "a", 2: "b", 3: "c"}
    source.release(frozen)
    assert content(source.freeze()) == {2: "new", 3: "c", 5: "new"}
    assert source.freeze_count == 2


@pytest.mark.ci
@given(
    st.dictionaries(st.integers(0, 9), st.sampled_from("xyz")),
    st.lists(st.tuples(st.integers(0, 9), st.none() | st.sampled_from("xyz")), max_size=60),
    st.integers(1, 4),
    st.sets(st.integers(0, 59)),
)
def test_pages_show_the_map_as_it_was_frozen(
    entries: dict[int, str], changes: list[tuple[int, str | None]], limit: int, freezes: set[int]
) -> None:
    source = map_of(entries)
    readings: list[Reading] = []
    for index, (key, value) in enumerate(changes):
        if index in freezes:
            frozen = source.freeze()
            now = {k: v for k in range(10) if (v := source.get(k)) is not None}
            readings.append((frozen, frozen.pages(limit), [], now))
        if value is None:
            source.remove(key)
        else:
            source.set(key, value)
        for _, pages, seen, _ in readings[index % 2 :: 2]:
            seen += next(pages, [])
    for frozen, pages, seen, now in readings:
        for page in pages:
            seen += page
            assert len(page) <= limit
        assert seen == sorted(now.items())
        assert content(frozen) == now
        source.release(frozen)
