"""Decides whether the event loop may block until a sync of the journal has finished.

The journal is the Raft log on disk. Its syncs run on another thread. Waking the event loop from that thread costs more
CPU time than a sync of a fast disk takes, and this adds to the latency of a write when there are no concurrent writes.
Blocking the loop avoids the wake-up, but makes everything else in the server wait for the disk. So the loop only blocks
for syncs that write little data, for at most `DISK_SLOW_S`, and only while the disk is fast. The disk counts as fast if
at least one in ten of the latest syncs took less than a millisecond. One in ten is enough, because the other syncs
may have been delayed by busy CPUs rather than by the disk.

After a sync that took longer than `DISK_SLOW_S`, the loop does not block again until the disk has been fast for a
while. So in a series of slow syncs, only the first one can delay the loop.
"""

from coordinator.thresholds import DISK_FAST_S, DISK_SLOW_S

FRAME_SIZE_BYTES_MAX = 16_384
PROOF = 90
_GAIN = 9
"""The points that a fast sync adds to the disk's credit, a score that must be high enough for the loop to block.

A sync that is neither fast nor slow subtracts 1. So the credit grows if more than one in ten syncs is fast.
"""


class DiskSpeed:
    """Remembers how fast the latest syncs were."""

    def __init__(self, proof: float = PROOF) -> None:
        """`proof` is the credit that the disk must earn by fast syncs before the loop blocks; infinity means never."""
        self._proof = proof
        self._credit: float = 0

    def note(self, duration_s: float) -> None:
        """Records how long a sync took."""
        if duration_s > DISK_SLOW_S:
            self._credit = -20 * PROOF
        elif duration_s <= DISK_FAST_S:
            self._credit = min(self._credit + _GAIN, 2 * PROOF)
        elif self._credit > 0:
            self._credit -= 1

    def suits_loop(self, frame_size_bytes: int) -> bool:
        """Whether the event loop may block during a sync that writes this many bytes."""
        return self._credit >= self._proof and frame_size_bytes <= FRAME_SIZE_BYTES_MAX
