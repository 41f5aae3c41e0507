"""Delays the syncs of processes that it starts, in whatever language they are written. Needs Linux 5.5 or later.

A seccomp filter makes each `fsync` and `fdatasync` wait for this process, which lets it continue at once or later; see
seccomp_unotify(2). Other system calls are not stopped, as they would be by a tracer.
"""

import contextlib
import ctypes
import fcntl
import os
import platform
import select
import struct
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

CALLS = {"x86_64": (317, 74, 75), "aarch64": (277, 82, 83)}
"""The system call numbers of `seccomp`, `fsync` and `fdatasync` on each architecture."""
PR_SET_NO_NEW_PRIVS = 38
SET_MODE_FILTER, NEW_LISTENER = 1, 1 << 3
LOAD_WORD, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
ALLOW, NOTIFY = 0x7FFF0000, 0x7FC00000
RECEIVE, SEND = 0xC0502100, 0xC0182101
NOTIFICATION = struct.Struct("=QI68x")
"""The layout of a seccomp notification: its id, and the id of the thread that waits."""
RESPONSE = struct.Struct("=QqiI")
CONTINUE = 1
POLL_MS = 5


def _install_filter() -> int:
    """Installs the filter for the calling thread and its future children; returns the descriptor that reports syncs."""
    if platform.system() != "Linux" or platform.machine() not in CALLS:
        raise OSError(f"syncs can only be delayed on Linux, on {' and '.join(CALLS)}")
    seccomp, fsync, fdatasync = CALLS[platform.machine()]
    steps = [
        (LOAD_WORD, 0, 0, 0),  # the number of the call
        (JUMP_IF_EQUAL, 2, 0, fsync),
        (JUMP_IF_EQUAL, 1, 0, fdatasync),
        (RETURN, 0, 0, ALLOW),
        (RETURN, 0, 0, NOTIFY),
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    program = struct.pack("HP", len(steps), ctypes.addressof(code))
    libc, long = ctypes.CDLL(None, use_errno=True), ctypes.c_long
    libc.prctl(PR_SET_NO_NEW_PRIVS, long(1), long(0), long(0), long(0))
    listener: int = libc.syscall(long(seccomp), long(SET_MODE_FILTER), long(NEW_LISTENER), program)
    if listener < 0:
        raise OSError(ctypes.get_errno(), "can't install the seccomp filter that delays syncs")
    return listener


class SyncDelay:
    """Starts processes and delays their syncs. Close it only after they have ended, or their syncs will fail."""

    def __init__(self) -> None:
        self._starter = ThreadPoolExecutor(1)
        self._listener = self._starter.submit(_install_filter).result()
        self._fault = (0, 0.0)
        self._closed = False
        self.delayed = 0
        """The number of syncs that were delayed."""
        self._thread = threading.Thread(target=self._serve, daemon=True)
        self._thread.start()

    def start[T](self, spawn: Callable[[], T]) -> T:
        """Calls a function that starts processes, and returns its result."""
        return self._starter.submit(spawn).result()

    def set(self, pid: int, delay_s: float) -> None:
        """Delays each sync of the process `pid` by `delay_s`, including the syncs that are already waiting."""
        self._fault = pid, delay_s

    def close(self) -> None:
        self._closed = True
        self._thread.join()
        os.close(self._listener)
        self._starter.shutdown()

    def _serve(self) -> None:
        poll = select.poll()
        poll.register(self._listener, select.POLLIN)
        held: dict[int, float] = {}
        while not self._closed:
            ready = poll.poll(POLL_MS)
            pid, delay_s = self._fault
            # A waiting sync can vanish at any moment, because of a signal or the end of its process. The ioctl then
            # raises FileNotFoundError.
            if any(events & select.POLLIN for _, events in ready):
                with contextlib.suppress(FileNotFoundError):
                    received = fcntl.ioctl(self._listener, RECEIVE, bytes(NOTIFICATION.size))
                    id, thread = NOTIFICATION.unpack(received)
                    if delay_s and Path(f"/proc/{pid}/task/{thread}").exists():
                        held[id] = time.monotonic()
                        self.delayed += 1
                    else:
                        self._release(id)
            for id in [id for id, since in held.items() if time.monotonic() >= since + delay_s]:
                del held[id]
                self._release(id)

    def _release(self, id: int) -> None:
        with contextlib.suppress(FileNotFoundError):
            fcntl.ioctl(self._listener, SEND, RESPONSE.pack(id, 0, 0, CONTINUE))
