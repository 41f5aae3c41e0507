"""Tests how often a health check's note is written if its text keeps changing."""

from itertools import pairwise

from coordinator.checks.verdicts import NotePace


def test_a_note_that_keeps_changing_is_written_ever_more_rarely():
    pace, times = NotePace(), [0.0]
    for _ in range(7):
        pace.record_write(times[-1], new_status=False)
        times.append(pace.due("critical"))
    assert [b - a for a, b in pairwise(times)] == [10, 20, 40, 80, 160, 300, 300]
    pace.record_write(1000, new_status=True)
    assert (pace.due("critical"), pace.due("critical", 1), pace.due("passing")) == (
        1010,
        1001,
        1300,
    )
    pace.record_write(2000, new_status=False)
    assert pace.due("critical") == 2010
