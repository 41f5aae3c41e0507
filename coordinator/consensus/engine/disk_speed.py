"""Decides for which syncs of the journal the event loop may wait.

Waking the loop from another thread costs more processor time than a sync of a fast disk takes, and a write that is made
alone waits for that. If the loop waits, everything else that the node does waits for the disk instead. So it only waits
for small frames, at most for `DISK_SLOW_S`, and only while the disk is fast: at least one in ten of the latest syncs
took less than a millisecond. Others may take longer without any fault of the disk, because the processors are busy.

After a slow sync, the loop waits for no sync until the disk has been fast for a while. So of a series of them, only
the first can delay it.
"""

from __future__ import annotations

from coordinator.thresholds import DISK_FAST_S, DISK_SLOW_S

FRAME_SIZE_BYTES_MAX = 16_384
PROOF = 90
_GAIN = 9
"""Credit for a fast sync. Any other one costs 1, so the credit grows if more than one in ten are fast."""


class DiskSpeed:
    """Remembers how fast the latest syncs were."""

    def __init__(self, proof: float = PROOF) -> None:
        """`proof`: the credit that a disk needs; infinite: the loop waits for no sync."""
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
        """Whether the event loop may wait for the sync of a frame of this size."""
        return self._credit >= self._proof and frame_size_bytes <= FRAME_SIZE_BYTES_MAX
