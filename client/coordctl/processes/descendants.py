"""Finds and signals the processes that a command has started: its descendants on Linux, else its process group.

This module reads /proc itself, because the keeper imports it and runs without site-packages. Besides, psutil reports
neither a process's group and session, nor its start on a clock that is never set.
"""

import contextlib
import ctypes
import os
import signal
import sys
import time
from collections.abc import Callable, Iterable
from typing import NamedTuple

PR_SET_CHILD_SUBREAPER = 36
STOP_S_MAX = 0.2
"""How long to wait for processes to stop after SIGSTOP. Other users' processes can't be stopped."""


class Process(NamedTuple):
    """What /proc says about a process."""

    id: int
    parent: int
    group: int
    session: int
    running: bool
    ended: bool
    started_by_s: float
    """An upper bound for the start time, on the clock `clock.now_s`. The kernel reports only whole clock ticks."""
    name: str


def adopt_orphans(enabled: bool) -> None:
    """On Linux, makes orphaned descendants become children of this process, so that it can still find them."""
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, int(enabled), 0, 0, 0)


def visible() -> bool:
    """Returns whether Linux's /proc is mounted, and belongs to this process's PID namespace."""
    return os.path.realpath("/proc/self") == f"/proc/{os.getpid()}"


def _parse(stat: bytes) -> Process:
    head, _, rest = stat.rpartition(b")")
    pid, _, name = head.partition(b"(")
    state, parent, group, session, *more = rest.split()
    threads, start_tick = int(more[13]), int(more[15])
    return Process(
        *(int(pid), int(parent), int(group), int(session)),
        running=state == b"R",
        ended=state == b"Z" and threads <= 1,
        started_by_s=(start_tick + 1) / os.sysconf("SC_CLK_TCK"),
        name=os.fsdecode(name),
    )


def find(root: int, skip: Callable[[Process], bool] = lambda _: False) -> list[Process]:
    """Returns the descendants of the process `root`, parents first.

    A direct child for which `skip` returns True is left out, together with its descendants.
    """
    children: dict[int, list[Process]] = {}
    for name in filter(str.isdigit, os.listdir("/proc") if visible() else ()):
        with contextlib.suppress(OSError, ValueError), open(f"/proc/{name}/stat", "rb") as file:
            process = _parse(file.read())
            children.setdefault(process.parent, []).append(process)
    found = [each for each in children.pop(root, ()) if not skip(each)]
    for each in found:
        found.extend(children.pop(each.id, ()))
    return found


def send(targets: Iterable[int], number: int) -> None:
    """Signals processes, ignoring any that are gone or may not be signalled. A negative id means a process group."""
    for target in targets:
        with contextlib.suppress(OSError):
            os.kill(target, number)


def send_together(
    choose: Callable[[], list[Process]], group: int, number: int, within_s: float = STOP_S_MAX
) -> None:
    """Sends a signal, and then SIGCONT, to a process group and to the processes that `choose` returns.

    The processes outside the group are stopped first, so that they can't start a child that misses the signal. The
    wait for them to stop ends after `within_s` seconds at the latest.
    """
    targets: dict[int, None] = {}
    until_s, at_rest = time.monotonic() + min(within_s, STOP_S_MAX), False
    while True:
        found = [each for each in choose() if each.group != group]
        new = dict.fromkeys(each.id for each in found if each.id not in targets)
        send(new, signal.SIGSTOP)
        targets |= new
        if not found or (at_rest and not new) or time.monotonic() > until_s:
            break
        at_rest = not new and not any(each.running for each in found)
    send([-group, *targets], number)
    # Resume children first, so that their parents don't see them stopped.
    send([*reversed(targets), -group], signal.SIGCONT)
