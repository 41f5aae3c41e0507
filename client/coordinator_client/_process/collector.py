"""Tells whether the garbage collector is running finalizers in this thread.

The collector starts at almost any allocation, so a finalizer may interrupt the client while that holds any lock.

The callbacks for `gc` are made of functions written in C. In one written in Python, a signal handler could run, and the
collector would drop its exception. Each callback gets the phase, `start` or `stop`, and a dictionary.
"""

from __future__ import annotations

import atexit
import functools
import gc
import threading
from typing import Any

from coordinator_client._process import greenlets


class _Running(set[str]):
    """Setting `start` fills this set with the keys of a dictionary, and setting `stop` empties it again."""

    start = property(fset=set.update)
    stop = property(fset=set.difference_update)


running = _Running()
"""This is true while any thread collects. Testing it costs almost nothing."""
_latest: dict[str, dict[str, Any]] = {}
"""This has the dictionary of the latest collection in any thread, by phase."""
_local: Any = None
"""This has the same as attributes, for the current thread."""


def current() -> dict[str, Any] | None:
    """Returns a dictionary that belongs to the collection that runs in this thread; None if none does."""
    collection = _latest.get("start") if running else None
    return collection if getattr(_local, "start", None) is collection else None


def follow_threads() -> None:
    """Begins to watch the collector. It must be called again if threads were replaced by greenlets since."""
    global _local
    if type(_local) is not threading.local:
        _local = threading.local()
        gc.callbacks.append(callback := functools.partial(setattr, _local))
        if greenlets.uses_greenlets():
            # The callback asks for the current greenlet, which fails while Python shuts down.
            atexit.register(gc.callbacks.remove, callback)


gc.callbacks += [_latest.__setitem__, functools.partial(setattr, running)]
