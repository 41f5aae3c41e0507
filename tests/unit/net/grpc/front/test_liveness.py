"""Detection of silent and slow clients, with simulated times."""

from typing import Any

from coordinator.net.grpc.common import KEEP_ALIVE_S, KEEP_ALIVE_TIMEOUT_S
from coordinator.net.grpc.front.liveness import LINGER_S, LivenessMonitor, Verdict
from coordinator.settings.core import Limits, Timing

LIMITS = Limits(connection_unread_bytes_max=1_000)
TIMING = Timing(client_greeting_ms=5_000, client_stall_ms=20_000)


def look(monitor: LivenessMonitor, now: float, backlog: int = 0, **states: Any) -> Verdict:
    usual = {"flows": False, "settings_received": True, "reading": True, "closing": False}
    return monitor.check(now, backlog, **usual | states)


def test_a_client_without_settings_is_disconnected() -> None:
    monitor = LivenessMonitor(LIMITS, TIMING, 100.0)
    assert look(monitor, 104.9, settings_received=False) is Verdict.FINE
    assert look(monitor, 105.1, settings_received=False) is Verdict.SILENT
    assert look(monitor, 105.1) is Verdict.FINE


def test_an_idle_client_is_pinged_and_stays_connected_if_it_replies() -> None:
    monitor = LivenessMonitor(LIMITS, TIMING, 0.0)
    assert look(monitor, KEEP_ALIVE_S - 0.1) is Verdict.FINE
    assert look(monitor, KEEP_ALIVE_S) is Verdict.PING
    assert look(monitor, KEEP_ALIVE_S + 1) is Verdict.FINE
    monitor.heard_at = KEEP_ALIVE_S + 2
    assert look(monitor, KEEP_ALIVE_S + KEEP_ALIVE_TIMEOUT_S + 1) is Verdict.FINE
    again = monitor.heard_at + KEEP_ALIVE_S
    assert look(monitor, again) is Verdict.PING
    assert look(monitor, again + KEEP_ALIVE_TIMEOUT_S) is Verdict.FINE
    assert look(monitor, again + KEEP_ALIVE_TIMEOUT_S + 0.1) is Verdict.SILENT


def test_a_client_that_reads_slowly_stays_connected() -> None:
    monitor = LivenessMonitor(LIMITS, TIMING, 0.0)
    for now in range(0, 100, 2):
        assert look(monitor, now, 10_000 - now) is Verdict.FINE


def test_output_that_moves_in_the_kernel_stands_in_for_the_answer_to_a_ping() -> None:
    for backlog in (0, 1_001):
        monitor = LivenessMonitor(LIMITS, TIMING, 0.0)
        verdicts = {look(monitor, now, backlog, flows=now % 4 == 0) for now in range(100)}
        assert verdicts == {Verdict.FINE}


def test_the_last_bytes_that_a_frozen_clients_kernel_takes_gain_it_no_time() -> None:
    for filled_at in range(1, 16):
        monitor = LivenessMonitor(LIMITS, TIMING, 0.0)
        verdicts = [look(monitor, now, flows=now == filled_at) for now in range(20)]
        assert verdicts.index(Verdict.SILENT) == KEEP_ALIVE_S + KEEP_ALIVE_TIMEOUT_S + 1


def test_a_client_that_reads_nothing_of_a_large_backlog_is_disconnected() -> None:
    monitor = LivenessMonitor(LIMITS, TIMING, 0.0)
    monitor.heard_at = 1e9  # The client keeps sending.
    assert look(monitor, 10, 1_001) is Verdict.FINE
    assert look(monitor, 29, 1_500) is Verdict.FINE
    assert look(monitor, 31, 1_500) is Verdict.STALLED
    assert look(monitor, 32, 1_400) is Verdict.FINE
    assert look(monitor, 51, 1_400) is Verdict.FINE
    assert look(monitor, 80, 1_000) is Verdict.FINE


def test_a_client_whose_reading_is_paused_is_not_pinged_but_must_read() -> None:
    monitor = LivenessMonitor(LIMITS, TIMING, 0.0)
    assert look(monitor, 1_000, 900, reading=False) is Verdict.FINE
    assert look(monitor, 1_015, 800, reading=False) is Verdict.FINE
    assert look(monitor, 1_016, 800, reading=False) is Verdict.FINE
    assert look(monitor, 1_037, 800, reading=False) is Verdict.STALLED


def test_a_closing_connection_is_closed_after_a_short_time() -> None:
    monitor = LivenessMonitor(LIMITS, TIMING, 0.0)
    assert look(monitor, 10, 100, closing=True) is Verdict.FINE
    assert look(monitor, 11, 50, closing=True) is Verdict.FINE
    assert look(monitor, 11 + LINGER_S, 50, closing=True) is Verdict.FINE
    assert look(monitor, 11.1 + LINGER_S, 50, closing=True) is Verdict.LINGERS
