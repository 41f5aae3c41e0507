"""Limits that HTTP/2 can't express, leaky buckets, and counters."""

import pytest

from coordinator_common.http2 import Counters, ErrorCode, Http2Limits, Rate
from coordinator_common.http2.errors import ConnectionFailure
from coordinator_common.http2.limits import KINDS, FloodLimits, LeakyBucket


@pytest.mark.parametrize(
    "wrong",
    [
        {"frame_size_bytes_max": 16_383},
        {"frame_size_bytes_max": 2**24},
        {"stream_window_bytes": 2**31},
        {"connection_window_bytes": -1},
    ],
)
def test_refused(wrong: dict[str, int]) -> None:
    with pytest.raises(ValueError, match=next(iter(wrong))):
        Http2Limits(
            frame_size_bytes_max=wrong.get("frame_size_bytes_max", 16_384),
            stream_window_bytes=wrong.get("stream_window_bytes", 0),
            connection_window_bytes=wrong.get("connection_window_bytes", 2**31 - 1),
        )


def test_burst_and_rate() -> None:
    counters = Counters()
    budget = LeakyBucket("ping_flood", Rate(per_s=8, burst=5), counters)
    for _ in range(5):
        budget.spend(100.0)
    for eighth in range(1, 50):
        budget.spend(100.0 + eighth / 8)
    with pytest.raises(ConnectionFailure) as raised:
        budget.spend(100.0 + 49 / 8)
    assert raised.value.code == ErrorCode.ENHANCE_YOUR_CALM
    assert raised.value.reason == "too_many_pings"
    assert counters.totals["ping_flood"] == 1


def test_a_clock_that_goes_back() -> None:
    budget = LeakyBucket("ping_flood", Rate(per_s=1, burst=3), Counters())
    for now in (50.0, 10.0, 10.0):
        budget.spend(now)
    with pytest.raises(ConnectionFailure):
        budget.spend(10.0)


def test_budgets_are_independent() -> None:
    counters = Counters()
    budgets = FloodLimits(Http2Limits(), counters)
    for name in FloodLimits.__slots__:
        budget = getattr(budgets, name)
        with pytest.raises(ConnectionFailure):
            while True:
                budget.spend(0.0)
    floods = [count for kind, count in counters.totals.items() if count]
    assert floods == [1] * len(FloodLimits.__slots__)


def test_counters_of_all_kinds_exist_from_the_start() -> None:
    counters = Counters()
    assert counters.totals == dict.fromkeys(KINDS, 0)
    assert len(set(KINDS)) == len(KINDS)


def test_counting() -> None:
    counters = Counters()
    counters.count("rapid_reset")
    for code in ErrorCode:
        counters.count_failure(code)
    assert counters.totals["rapid_reset"] == 1
    assert sum(counters.totals.values()) == 1 + len(ErrorCode)
    assert counters.totals["flow_control_errors"] == 1
