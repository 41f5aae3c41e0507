"""Counts the calls and the allocated bytes of a block."""

import contextlib
import sys
import threading
import tracemalloc
from dataclasses import dataclass

import pytest

MIB = 1 << 20


@dataclass
class Cost:
    calls: int = 0
    """The number of calls of Python and C functions."""
    peak_bytes: int = 0


@contextlib.contextmanager
def measured(*errors, calls_max, bytes_max):
    """Fails if the block exceeds `calls_max` calls or `bytes_max` bytes. The block may raise one of `errors`."""
    cost = Cost()

    def count(frame, event, argument):
        cost.calls += event in ("call", "c_call")
        if cost.calls > calls_max:
            pytest.fail(f"more than {calls_max} calls")

    # Start profiling before tracing memory, because Python allocates tables for all running functions when
    # profiling begins.
    sys.setprofile(count)
    tracemalloc.start()
    cost.calls = 0
    try:
        with contextlib.suppress(*errors):
            yield cost
    finally:
        sys.setprofile(None)
        cost.peak_bytes = tracemalloc.get_traced_memory()[1]
        tracemalloc.stop()
    assert cost.peak_bytes <= bytes_max, f"{cost}, with the threads {threading.enumerate()}"
