"""Helpers for a program whose standard input, output or error is closed, no longer wanted, or read by no person."""

import contextlib
import os
import sys
from typing import TextIO


def open_missing() -> None:
    """Opens each closed standard stream (`>&-`) on the null device, before a socket or file takes its descriptor."""
    for number, (name, mode) in enumerate((("stdin", "r"), ("stdout", "w"), ("stderr", "w"))):
        try:
            os.fstat(number)
        except OSError:
            # `open` returns the lowest free descriptor. That is `number`, because all lower ones are open by now.
            os.open(os.devnull, os.O_RDWR)
        if getattr(sys, name) is None:
            setattr(sys, name, os.fdopen(number, mode, encoding="utf-8", closefd=False))


def drop_output(stream: TextIO | None = None) -> None:
    """Discards the remaining output of a stream; by default, of standard output."""
    with contextlib.suppress(OSError, ValueError), open(os.devnull, "wb") as nowhere:
        os.dup2(nowhere.fileno(), (stream or sys.stdout).fileno())


def errors_on_terminal() -> bool:
    """Returns whether standard error is a terminal, so that a person is there to read a hint."""
    return sys.stderr is not None and sys.stderr.isatty()
