"""Tests when an endpoint that failed gets a new connection."""

from coordinator_client._transport.reconnects import PAUSE_S, QUICK_MAX, RECENT_S, Reconnects


def test_only_when_all_endpoints_have_failed_recently() -> None:
    reconnects = Reconnects(["a:1", "b:2"])
    assert not reconnects.failed("a:1", 0, 1)
    assert not reconnects.failed("b:2", 1, 2 + RECENT_S)
    assert not reconnects.failed("no endpoint:3", 1, 2 + RECENT_S)
    assert reconnects.failed("a:1", 2, 3 + RECENT_S)


def test_failures_on_a_replaced_connection_do_not_count() -> None:
    reconnects = Reconnects(["a:1"])
    assert reconnects.failed("a:1", 0, 2)
    assert not reconnects.failed("a:1", 1, 3)
    assert reconnects.failed("a:1", 2, 4)


def test_each_connection_gets_more_time_and_later_ones_wait() -> None:
    reconnects = Reconnects(["a:1"])
    assert [reconnects.failed("a:1", 0, 0) for _ in range(QUICK_MAX + 1)] == [1, 2, 4, 8, 0]
    assert reconnects.failed("a:1", 0, PAUSE_S) == 16
    later_s = PAUSE_S + RECENT_S + 1
    assert reconnects.failed("a:1", later_s, later_s) == 1
