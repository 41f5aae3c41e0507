"""Tests when checks are due, and how many run at the same time."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from coordinator.checks.scheduling import ConcurrencyLimit, Schedule, SharedRate

pytestmark = pytest.mark.virtual_clock


@pytest.mark.ci
@settings(max_examples=40)
@given(
    st.lists(
        st.tuples(st.sampled_from("abcde"), st.none() | st.integers(0, 9)) | st.integers(0, 9),
        max_size=60,
    )
)
def test_due_items_are_returned_once_and_in_order(
    steps: list[tuple[str, int | None] | int],
) -> None:
    schedule: Schedule[str] = Schedule()
    expected: dict[str, tuple[int, int]] = {}
    for number, step in enumerate(steps):
        if isinstance(step, int):
            due = sorted(item for item in expected if expected[item][0] <= step)
            due.sort(key=lambda item: expected[item])
            assert schedule.take(step, 2) == due[:2]
            for item in due[:2]:
                del expected[item]
        elif step[1] is None:
            schedule.remove(step[0])
            expected.pop(step[0], None)
        else:
            schedule.put(step[0], step[1])
            expected[step[0]] = step[1], number
        assert len(schedule) == len(expected)
        assert schedule.next_due() == min((due for due, _ in expected.values()), default=None)


def test_outdated_entries_are_dropped() -> None:
    schedule: Schedule[str] = Schedule()
    for n in range(10_000):
        schedule.put("a", n)
    assert len(schedule) == 1 and len(schedule._heap) < 100


def test_unresponsive_items_use_at_most_half_of_the_limit() -> None:
    limit: ConcurrencyLimit[str] = ConcurrencyLimit(4)
    for n in range(10):
        limit.add(f"slow{n}", "pay", unresponsive=True)
    assert [limit.start_next() for _ in range(3)] == ["slow0", "slow1", None]
    limit.add("a", "pay", unresponsive=False)
    limit.add("b", "pay", unresponsive=False)
    limit.add("c", "pay", unresponsive=False)
    assert [limit.start_next() for _ in range(3)] == ["a", "b", None]
    limit.done("a")
    assert limit.start_next() == "c"
    limit.done("slow0")
    assert limit.start_next() == "slow2"


@given(st.integers(1, 5), st.lists(st.none() | st.booleans(), max_size=60))
def test_all_items_run_within_the_limit(most: int, steps: list[bool | None]) -> None:
    limit: ConcurrencyLimit[int] = ConcurrencyLimit(most)
    asked = 0
    begun: set[int] = set()
    running: list[int] = []
    for step in steps:
        if step is None and running:
            limit.done(running.pop(0))
        elif step is not None:
            limit.add(asked, str(asked % 3), step)
            asked += 1
        while (item := limit.start_next()) is not None:
            begun.add(item)
            running.append(item)
        assert limit.running == len(running) <= most
    while running:
        limit.done(running.pop())
        while (item := limit.start_next()) is not None:
            begun.add(item)
            running.append(item)
    assert begun == set(range(asked))


@pytest.mark.parametrize("unresponsive", [False, True])
def test_a_service_leaves_places_for_others(unresponsive):
    limit = ConcurrencyLimit(256)
    for number in range(1000):
        limit.add(number, "dead", unresponsive)
    assert len([*iter(limit.start_next, None)]) == (103 if unresponsive else 205)
    limit.add("new", "pay", unresponsive)
    assert limit.start_next() == "new"


def test_services_take_turns():
    limit, order = ConcurrencyLimit(1), []
    for item in "a1", "a2", "a3", "b1", "b2":
        limit.add(item, item[0], True)
    for item in iter(limit.start_next, None):
        order.append(item)
        limit.done(item)
    assert order == ["a1", "b1", "a2", "b2", "a3"]


@pytest.mark.parametrize("services", [1, 10, 1000])
def test_the_rate_holds_for_any_number_of_services(services):
    rate, times = SharedRate(100), []
    for number in range(2000):
        times.append(rate.earliest(str(number % services), 0))
        rate.book(str(number % services), times[-1])
    # The first services get larger parts, because the later ones are not known yet.
    assert 900 < sum(time < 10 for time in times) < 1300
    assert rate.earliest("0", 100) <= 100 and not rate._next_own
