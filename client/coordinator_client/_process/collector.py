"""Tells whether the garbage collector is running finalizers in this thread.

A collection can start at almost any allocation, so a finalizer may interrupt the client while the client holds a lock.

This module learns of collections through `gc.callbacks`. Its callbacks consist only of functions written in C. In a
callback written in Python, a signal handler could run, and the collector would drop the handler's exception. `gc` calls
each callback with the phase, `start` or `stop`, and a new dictionary, `info`.
"""

import atexit
import functools
import gc
import threading
from typing import Any

from coordinator_client._process import greenlets


class _Running(set[str]):
    """A set that is not empty during a collection.

    A callback of `gc` assigns the `info` dictionary to the attribute `start` or `stop`, depending on the phase.
    Assigning to `start` adds the keys of `info` to the set, and assigning to `stop` removes them again.
    """

    start = property(fset=set.update)
    stop = property(fset=set.difference_update)


running = _Running()
"""Truthy while a collection runs in any thread. Testing it costs almost nothing."""
_latest: dict[str, dict[str, Any]] = {}
"""The `info` that `gc` last passed to its callbacks, in any thread, by phase."""
_local: Any = None
"""A thread-local object. Its attributes `start` and `stop` hold the `info` of the thread's last collection."""


def current() -> dict[str, Any] | None:
    """Returns the `info` dictionary of the collection that is running in this thread; None if none is running here."""
    collection = _latest.get("start") if running else None
    return collection if getattr(_local, "start", None) is collection else None


def follow_threads() -> None:
    """Starts to record in which thread the collector runs. Call it again after greenlets have replaced threads."""
    global _local
    if type(_local) is not threading.local:
        _local = threading.local()
        gc.callbacks.append(callback := functools.partial(setattr, _local))
        if greenlets.uses_greenlets():
            # With greenlets, the callback looks up the current greenlet, which fails while Python shuts down.
            atexit.register(gc.callbacks.remove, callback)


gc.callbacks += [_latest.__setitem__, functools.partial(setattr, running)]
