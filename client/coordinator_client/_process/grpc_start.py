"""Starts gRPC so that it also works in forked processes and with gevent.

gRPC reads its settings from the environment once, when a process creates its first channel. By default, the threads
that wait for answers take turns in polling the sockets. A forked child inherits the list of these threads, although the
threads don't exist there, and then hangs or crashes. With the setting `pollset_alternative`, only gRPC's own threads
poll, and gRPC starts them again after a fork.

One problem remains: Python threads that were waiting for an answer at the fork. In the child, gRPC still tries to wake
them, through a condition variable on their stacks. The C library reuses the stacks of these vanished threads for new
threads that need the same size or less. Once a new thread has overwritten the condition variable, gRPC crashes. So the
stacks of Python's threads are made slightly smaller than the default, which makes them too small for gRPC's new threads
to reuse. This was measured with grpcio 1.86 and stacks of 8 MiB, beside an asyncio client: one in four child processes
crashed without the smaller stacks, and at most one in a hundred with them. Other sizes for the stacks of Python's
threads do not help.

With gevent, gRPC has to wait in gevent's own thread pool. Otherwise one greenlet that waits for an answer blocks all
others.
"""

import importlib
import os
import platform
import threading

import grpc

from coordinator_client._process import forks
from coordinator_client._process.greenlets import uses_greenlets
from coordinator_client.errors import NotUsableHere

EXPERIMENTS = "GRPC_EXPERIMENTS"
POLLING = "pollset_alternative"
FORK_SUPPORT = "GRPC_ENABLE_FORK_SUPPORT"
STACK_LESS_BYTES = 64 * 1024
"""By how many bytes the stacks of Python's threads are smaller than the default stacks, which gRPC's threads use."""
UNLIMITED_STACK_SIZE_BYTES = 2 * 1024 * 1024
"""The default size of stacks if the system sets no limit."""
PAGE_SIZE_BYTES = 4096
OFF = ("0", "f", "false", "n", "no")


class _Start:
    """Starts gRPC once, and remembers whether that happened in this process or in a parent before a fork."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._started = False
        self._inherited = False
        self._aio_used = False
        self._aio_inherited = False
        self._fork_support = True
        self._gevent = False
        """Whether gRPC was configured for gevent."""
        forks.register_lock(self)

    def restart_in_child(self) -> None:
        """Replaces the lock, and notes which parts of gRPC the parent had used; see `forks`."""
        self._lock = threading.Lock()
        self._inherited = self._started
        self._aio_inherited = self._aio_used

    def prepare(self) -> None:
        """Starts gRPC if necessary; call this before creating a channel. Raises NotUsableHere if gRPC can't work."""
        forks.check()
        if self._inherited and not self._fork_support:
            raise NotUsableHere(
                f"{FORK_SUPPORT}={os.environ.get(FORK_SUPPORT, '')} keeps gRPC from working in this process, which was "
                "forked from one that used it: unset that variable, or use gRPC only after the fork"
            )
        with self._lock:
            if not self._started:
                self._fork_support = os.environ.get(FORK_SUPPORT, "").lower() not in OFF
                _read_settings()
                _reduce_stack_size()
                self._started = True
            if not self._gevent and uses_greenlets():
                importlib.import_module("grpc.experimental.gevent").init_gevent()
                self._gevent = True

    def prepare_aio(self) -> None:
        """Like `prepare`, for a channel of grpc.aio."""
        forks.check()
        if self._aio_inherited:
            raise NotUsableHere(
                "gRPC's asyncio channels don't work in this process, which was forked from one that used some: use the "
                "blocking client here, or start the process in another way, as multiprocessing does with 'spawn'"
            )
        self.prepare()
        self._aio_used = True


def _read_settings() -> None:
    """Makes gRPC read its settings now, with `pollset_alternative` added, and then restores the environment."""
    before = os.environ.get(EXPERIMENTS)
    if before is not None and POLLING in before:
        return
    os.environ[EXPERIMENTS] = f"{before},{POLLING}" if before else POLLING
    try:
        grpc.insecure_channel("127.0.0.1:1").close()
    finally:
        if before is None:
            del os.environ[EXPERIMENTS]
        else:
            os.environ[EXPERIMENTS] = before


def _reduce_stack_size() -> None:
    """Makes the stacks of new Python threads slightly smaller, unless the program has set a size."""
    if programs_size := threading.stack_size():
        threading.stack_size(programs_size)  # The call without an argument has reset the size.
        return
    if platform.libc_ver()[0] != "glibc":
        return
    import resource  # not there on Windows

    default_bytes, _ = resource.getrlimit(resource.RLIMIT_STACK)
    if default_bytes == resource.RLIM_INFINITY:
        default_bytes = UNLIMITED_STACK_SIZE_BYTES
    if default_bytes > 2 * STACK_LESS_BYTES:
        threading.stack_size(
            (default_bytes - STACK_LESS_BYTES) // PAGE_SIZE_BYTES * PAGE_SIZE_BYTES
        )


_process = _Start()
prepare = _process.prepare
prepare_aio = _process.prepare_aio
