"""Provides the original environment for the commands that coordctl runs.

coordctl and Python set some variables for their own use, and those commands should not inherit them.
"""

import contextlib
import os

COERCED_LOCALES = ("C.UTF-8", "C.utf8", "UTF-8")
"""In the locale C, Python sets LC_CTYPE to one of these before any program runs (PEP 538)."""

_added: set[str] = set()


def set_default(name: str, value: str) -> None:
    """Sets an environment variable unless it is already set. Commands run by coordctl don't inherit this default."""
    if name not in os.environ:
        os.environ[name] = value
        _added.add(name)


def given() -> dict[str, str]:
    """Returns the variables that this process was started with."""
    variables = {name: value for name, value in os.environ.items() if name not in _added}
    if variables.get("LC_CTYPE") in COERCED_LOCALES:
        with contextlib.suppress(OSError), open("/proc/self/environ", "rb") as file:
            first = dict(each.partition("=")[::2] for each in os.fsdecode(file.read()).split("\0"))
            if "LC_CTYPE" in first:
                variables["LC_CTYPE"] = first["LC_CTYPE"]
            else:
                del variables["LC_CTYPE"]
    return variables
