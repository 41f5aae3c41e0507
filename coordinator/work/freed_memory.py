"""Returns freed memory to the operating system, so that installing a snapshot doesn't enlarge the process for good.

The state from a snapshot is built on a different thread than most of the state that it replaces. The C library keeps a
heap for each thread, and memory that is freed there stays with the process. Without this module, the process would hold
up to three times the size of the state.
"""

import ctypes
from collections.abc import Callable


def _find_trim() -> Callable[[int], int] | None:
    try:
        trim = ctypes.CDLL(None).malloc_trim
    except OSError, AttributeError, TypeError:
        return None  # Only glibc has `malloc_trim`.
    trim.argtypes = (ctypes.c_size_t,)
    return trim


_trim = _find_trim()


def return_freed_memory() -> None:
    """Releases freed memory to the system. This takes about 4 ms for 10 MiB, during which other threads can run."""
    if _trim is not None:
        _trim(0)
