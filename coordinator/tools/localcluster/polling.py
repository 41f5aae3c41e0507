"""Repeats a check until a timeout."""

import time
from collections.abc import Iterator


def polls(timeout_s: float, pause_s: float) -> Iterator[None]:
    """Yields at once, and then after each pause. Ends when the caller resumes it after the timeout."""
    deadline = time.monotonic() + timeout_s
    yield
    while time.monotonic() <= deadline:
        time.sleep(pause_s)
        yield
