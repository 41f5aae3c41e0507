import gc

import pytest

from coordinator.server import garbage_collection
from coordinator.server.garbage_collection import KEYS_MIN, NEW_WATCHES_MIN, GcFreezer


@pytest.mark.ci
def test_only_present_objects_are_frozen() -> None:
    freezer = GcFreezer()
    before: list[object] = [[] for _ in range(100)]
    freezer.freeze()
    after: list[object] = [[]]
    seen = {id(one) for one in gc.get_objects()}
    assert not seen & {id(one) for one in before}
    assert id(after) in seen


@pytest.mark.ci
def test_garbage_is_collected_before_freezing() -> None:
    class Cycle:
        def __del__(self) -> None:
            gone.append(True)

    gone: list[bool] = []
    cycle = Cycle()
    cycle.self = cycle  # type: ignore[attr-defined]  # creates the cycle
    del cycle
    GcFreezer().freeze()
    assert gone == [True]


def test_objects_are_frozen_when_the_state_has_doubled() -> None:
    freezer = GcFreezer()
    sizes = [0, KEYS_MIN - 1, KEYS_MIN, KEYS_MIN + 1, 2 * KEYS_MIN - 1, 2 * KEYS_MIN, 10]
    assert [freezer.update(size) for size in sizes] == [
        False,
        False,
        True,
        False,
        False,
        True,
        False,
    ]


def test_objects_are_frozen_when_many_watches_were_added_or_ended() -> None:
    freezer, more = GcFreezer(), NEW_WATCHES_MIN
    counts = [0, more - 1, more, 2 * more - 1, 2 * more, more, 2 * more, more // 5, more // 5 - 1]
    worth = [False, False, True, False, True, False, False, False, True]
    assert [freezer.update(0, count) for count in counts] == worth


@pytest.mark.ci
@pytest.mark.parametrize("cycles", [False, True])
def test_frozen_objects_are_only_collected_if_ended_watches_left_many(cycles: bool) -> None:
    class Circle:
        def __del__(self) -> None:
            gone.append(True)

    gone: list[bool] = []
    freezer = GcFreezer()
    freezer.freeze()
    circle = Circle()
    circle.self = circle  # type: ignore[attr-defined]  # creates the cycle
    streams: list[object] = [[] for _ in range(gc.get_freeze_count() // 3)]
    if cycles:
        streams.append(streams)
    assert freezer.update(0, NEW_WATCHES_MIN)
    del circle, streams
    gc.collect()
    assert freezer.update(0, 0, now=0.0) and not gone
    assert freezer.update(0, 0, now=garbage_collection.RETURN_S)
    assert bool(gone) == cycles


def test_other_survivors_are_frozen_up_to_a_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(garbage_collection, "KEYS_MIN", 300)
    monkeypatch.setattr(garbage_collection, "SURVIVORS_MIN", 1_000)
    freezer, kept, frozen = GcFreezer(), list[object](), []
    assert freezer.update(300)
    for count in (10, 1_000, 1_000, 1_000):
        kept += [[] for _ in range(count)]
        gc.collect(1)
        frozen.append(freezer.update(300))
    assert frozen == [False, True, True, False]
