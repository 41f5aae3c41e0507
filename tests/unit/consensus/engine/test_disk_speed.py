import math

from coordinator.consensus.engine.disk_speed import FRAME_SIZE_BYTES_MAX, DiskSpeed
from coordinator.thresholds import DISK_FAST_S, DISK_SLOW_S

SMALL = 300


def proven(disk_speed: DiskSpeed, *durations_s: float, times: int = 1) -> bool:
    """Whether syncs may run on the loop after these ones."""
    for duration_s in durations_s * times:
        disk_speed.note(duration_s)
    return disk_speed.suits_loop(SMALL)


def test_a_disk_must_prove_its_speed() -> None:
    disk_speed = DiskSpeed()
    assert not proven(disk_speed, DISK_FAST_S, times=5)
    assert proven(disk_speed, DISK_FAST_S, times=20)


def test_after_a_stall_syncs_run_on_the_thread_for_a_while() -> None:
    disk_speed = DiskSpeed()
    assert proven(disk_speed, DISK_FAST_S, times=100)
    assert not proven(disk_speed, 2 * DISK_SLOW_S)
    assert not proven(disk_speed, DISK_FAST_S, times=200)
    assert proven(disk_speed, DISK_FAST_S, times=200)


def test_a_fast_disk_counts_as_fast_while_the_processors_are_busy() -> None:
    assert proven(DiskSpeed(), DISK_FAST_S, *(8 * DISK_FAST_S,) * 7, times=200)


def test_a_slow_disk_never_blocks_the_loop() -> None:
    disk_speed = DiskSpeed()
    assert proven(disk_speed, DISK_FAST_S, times=100)
    assert not proven(disk_speed, 2 * DISK_FAST_S, times=100)
    assert not proven(disk_speed, DISK_FAST_S, *(2 * DISK_FAST_S,) * 15, times=200)


def test_large_frames_are_synced_on_the_thread() -> None:
    disk_speed = DiskSpeed()
    assert proven(disk_speed, DISK_FAST_S, times=100)
    assert disk_speed.suits_loop(FRAME_SIZE_BYTES_MAX) and not disk_speed.suits_loop(
        FRAME_SIZE_BYTES_MAX + 1
    )


def test_no_proof_is_enough_for_a_disk_of_tests() -> None:
    assert not proven(DiskSpeed(math.inf), DISK_FAST_S, times=1_000)
