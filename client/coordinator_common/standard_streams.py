"""Standard input, output and error of a program, whatever it was started with."""

from __future__ import annotations

import contextlib
import os
import sys
from typing import TextIO

__all__ = ["drop_output", "open_missing"]


def open_missing() -> None:
    """Opens those that were closed (`>&-`) on the null device, before a connection or a file takes their numbers."""
    for number, (name, mode) in enumerate((("stdin", "r"), ("stdout", "w"), ("stderr", "w"))):
        try:
            os.fstat(number)
        except OSError:
            # The lowest free number is given, and all below are taken.
            os.open(os.devnull, os.O_RDWR)
        if getattr(sys, name) is None:
            setattr(sys, name, os.fdopen(number, mode, encoding="utf-8", closefd=False))


def drop_output(stream: TextIO | None = None) -> None:
    """Discards the remaining output of a stream; by default, of standard output."""
    with contextlib.suppress(OSError, ValueError), open(os.devnull, "wb") as nowhere:
        os.dup2(nowhere.fileno(), (stream or sys.stdout).fileno())
