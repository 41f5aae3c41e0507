"""Events that the programs of the demo report on standard output: one line each, with a timestamp."""

import sys
import time


def report(text: str) -> None:
    """Reports an event. The monotonic clock is the same for all processes of a machine."""
    sys.stdout.write(f"{time.monotonic():.6f} {text}\n")
    sys.stdout.flush()


def parse(line: str) -> tuple[float, str]:
    """Returns the time of an event, in seconds, and its text."""
    time_s, _, text = line.rstrip("\n").partition(" ")
    return float(time_s), text
