"""Keeps the garbage collector from scanning a large state over and over.

A full collection visits every session and every key with old versions, and blocks the process meanwhile. It takes 12 ms
with 100,000 such keys, and 400 ms with ten thousand watches that each have their own stream. So when the state has
doubled, or many watches were added, all present objects are frozen (`gc.freeze`), which exempts them from collections.
A full collection runs just before, so that no garbage is frozen.

With a large state, objects are also frozen whenever many new long-lived objects have built up, for example in the
caches of gateways. The number of objects frozen for this reason is limited, because the collector does not free frozen
objects that later become garbage in a reference cycle.

Frozen objects can only be unfrozen and collected all at once, which is slow. So after most watches have ended, the
frozen objects are first counted. They are only unfrozen if their number shows that the ended watches have left garbage
behind. A connection has about as many objects as a watch, and is counted as a watch.
"""

import gc
import math

KEYS_MIN = 50_000
"""The state counts as large from this number of keys on. With fewer keys, collections are quick enough."""
NEW_WATCHES_MIN = 500
"""The number of new watches after which objects are frozen again."""
SURVIVORS_MIN = 20_000
"""Objects are frozen when this many unfrozen objects have survived garbage collections.

Collecting this many takes about 15 ms.
"""
SURVIVORS_PER_KEY_MAX = 5
"""Caps the objects that are frozen because of `SURVIVORS_MIN`, at this many times the number of stored keys."""
GROWTH_MAX = 1.25
"""The factor by which the number of frozen objects may grow before they are unfrozen and collected.

Counting the objects is much quicker than collecting them.
"""
RETURN_S = 60.0
"""How long a collection of all objects is delayed after most watches have ended.

The collection can take seconds, so it should not run while the watches' clients may be reconnecting.
"""
OBJECTS_PER_WATCH = 100
"""An upper bound for the number of objects of an open watch that has its own stream."""


class GcFreezer:
    """Exempts the long-lived objects of this process from garbage collection."""

    def __init__(self) -> None:
        self._keys = 0
        self._watches = 0
        """The number of watches when objects were last frozen."""
        self._survivors = 0
        """The number of objects that `_freeze_survivors` has frozen."""
        self._collections = 0
        """How many collections of the middle generation had run when the survivors were last counted."""
        self._live = 0
        """The number of objects after the last collection of all objects, or 0 if such a collection is due."""
        self._count_at = math.inf
        """When to count the frozen objects. This time is set once most watches have ended."""

    def update(self, keys: int, watches: int = 0, now: float = 0.0) -> bool:
        """Freezes objects if the number of keys or watches has changed enough; returns whether it did."""
        fewer = watches < self._watches // 10
        more = watches >= self._watches + NEW_WATCHES_MIN
        if fewer:
            self._count_at = min(self._count_at, now + RETURN_S)
        if counts := now >= self._count_at:
            self._count_at = math.inf
        if not (fewer or more or counts) and keys < max(KEYS_MIN, 2 * self._keys):
            return self._freeze_survivors(keys)
        if counts and gc.get_freeze_count() > GROWTH_MAX * self._live + OBJECTS_PER_WATCH * watches:
            # Streams that ended may leave reference cycles, which a collection only frees if they are not frozen.
            gc.unfreeze()
            self._survivors = self._live = 0
        self._watches = watches
        self.freeze(keys)
        return True

    def _freeze_survivors(self, keys: int) -> bool:
        if keys < KEYS_MIN or self._survivors >= SURVIVORS_PER_KEY_MAX * keys:
            return False
        before, self._collections = self._collections, gc.get_stats()[1]["collections"]
        if before == self._collections or (count := len(gc.get_objects(2))) < SURVIVORS_MIN:
            return False
        self._survivors += count
        self.freeze()
        return True

    def freeze(self, keys: int = 0) -> None:
        """Collects garbage, and freezes all remaining objects."""
        self._keys = max(self._keys, keys)
        gc.collect()
        gc.freeze()
        self._live = self._live or gc.get_freeze_count()
