"""Tells whether the garbage collector is running finalizers in this thread.

The collector starts at almost any allocation, so a finalizer may interrupt the client while that holds any lock.

The callbacks for `gc` are made of functions written in C. In one written in Python, a signal handler could run, and the
collector would drop its exception. Each callback gets the phase, `start` or `stop`, and a new dictionary, `info`.
"""

from __future__ import annotations

import atexit
import functools
import gc
import threading
from typing import Any

from coordinator_client._process import greenlets


class _Running(set[str]):
    """A set that is not empty during a collection. A callback assigns its `info` to `start` and `stop`."""

    start = property(fset=set.update)
    stop = property(fset=set.difference_update)


running = _Running()
"""This is true while any thread collects. Testing it costs almost nothing."""
_latest: dict[str, dict[str, Any]] = {}
"""For each phase, this has the `info` that `gc` last passed to its callbacks, in whichever thread."""
_local: Any = None
"""Its attributes `start` and `stop` have the `info` of the last collection that ran in the current thread."""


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
