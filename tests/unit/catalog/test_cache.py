"""Lists are cached for one revision, up to a total size."""

from coordinator.catalog.reading.cache import RevisionCache


def test_a_list_is_made_once_for_a_revision() -> None:
    cache: RevisionCache[list[int]] = RevisionCache(100)
    made: list[int] = []

    def make() -> list[int]:
        made.append(1)
        return [len(made)]

    assert cache.get("a", 1, make) == cache.get("a", 1, make) == [1]
    assert cache.get("b", 1, make) == [2]
    assert cache.get("a", 2, make) == [3]
    assert cache.get("a", 1, make) == [4], "a list is never used for another revision"
    assert cache.size == 2


def test_the_least_recently_used_list_is_dropped() -> None:
    cache: RevisionCache[list[int]] = RevisionCache(10)
    for key in range(5):
        cache.get(key, 1, lambda: [0, 0])
    assert cache.size == 10
    cache.get(0, 1, lambda: [9])
    cache.get(5, 1, lambda: [])
    assert cache.size == 9
    assert cache.get(0, 1, lambda: [9]) == [0, 0]
    assert cache.get(1, 1, lambda: [9]) == [9], "1 had to go"
    assert cache.get(6, 1, lambda: [1] * 11) == [1] * 11
    assert cache.get(6, 1, lambda: [2]) == [2], "a list that is too large is not cached"
    assert cache.size <= 10
