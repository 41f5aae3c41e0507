"""Decides whether the event loop may block until a sync of the journal has finished.

Syncs run on another thread. Waking the event loop from that thread costs more CPU time than a sync of a fast disk
takes, and this adds to the latency of a write when there are no concurrent writes. Blocking the loop avoids the
wake-up, but makes everything else on the node wait for the disk. So the loop only blocks for small frames, for at most
`DISK_SLOW_S`, and only while the disk is fast. The disk counts as fast if at least one in ten of the latest syncs took
less than a millisecond. The other syncs may have taken longer only because the CPUs were busy.

After a slow sync, the loop does not block again until the disk has been fast for a while. So in a series of slow syncs,
only the first one can delay the loop.
"""

from __future__ import annotations

from coordinator.thresholds import DISK_FAST_S, DISK_SLOW_S

FRAME_SIZE_BYTES_MAX = 16_384
PROOF = 90
_GAIN = 9
"""The credit that a fast sync earns. Other syncs cost 1, so the credit grows if more than one in ten syncs is fast."""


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
        """Whether the event loop may block during the sync of a frame of this size."""
        return self._credit >= self._proof and frame_size_bytes <= FRAME_SIZE_BYTES_MAX
