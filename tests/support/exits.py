"""Helpers that wait for a process to exit, and that end a forked process quickly."""

import ctypes
import os
import select
import sys
import traceback
from collections.abc import Callable
from typing import NoReturn

SYS_PIDFD_OPEN = 434


def end_of(pid: int) -> int:
    """Returns a descriptor that is readable once a process has ended."""
    if sys.platform == "linux":
        # Builds of Python for old kernels, such as conda-forge's, lack `os.pidfd_open`.
        descriptor = ctypes.CDLL(None, use_errno=True).syscall(SYS_PIDFD_OPEN, pid, 0)
        if descriptor < 0:
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
        return descriptor
    queue = select.kqueue()
    try:
        queue.control([select.kevent(pid, select.KQ_FILTER_PROC, fflags=select.KQ_NOTE_EXIT)], 0)
        return os.dup(queue.fileno())
    except ProcessLookupError:  # macOS raises this if the child has already exited.
        return os.open(os.devnull, os.O_RDONLY)
    finally:
        queue.close()


def run_and_end(program: Callable[[], object]) -> NoReturn:
    """Runs a program, and ends this process with its exit code, without destroying objects.

    Destroying the objects would write to nearly all memory that the process shares with its parent, so the kernel would
    have to copy that memory. The copying takes as long as a short command.
    """
    status: object = 0
    try:
        program()
    except SystemExit as end:
        status = end.code or 0
    except BaseException:
        traceback.print_exc()
        status = 1
    if isinstance(status, str):
        print(status, file=sys.stderr)
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(status if isinstance(status, int) else 1)
