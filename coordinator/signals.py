"""Handles SIGHUP, SIGQUIT, SIGUSR1 and SIGUSR2 for the command `coordinator`; see docs/reference/signals.md.

This module imports little, because SIGHUP kills the process until `prepare` has run. That takes a few hundredths
of a second, in which Python itself starts. The systemd units restart a process that is killed in this time.

A node that is starting puts a reload off until it has found its cluster. A node that is stopping ignores SIGHUP.
A node without TLS only logs the signal. It is safe to signal all processes of a node.
"""

import atexit
import contextlib
import faulthandler
import signal
from collections.abc import Awaitable, Callable, Iterator, Sequence

SERVICES = ("serve", "agent", "bridge-consul", "bridge-eureka")
"""The commands for which SIGHUP means a reload. For the others, it means that their terminal has closed."""
_UNUSED = (signal.SIGUSR1, signal.SIGUSR2)
"""Signals that have no effect. They must not kill the process, because log rotation hooks send them."""
_STANDARD_ERROR = 2

_reload_requested = False


def prepare(arguments: Sequence[str]) -> None:
    """Permanently installs the signal handlers that the subcommand in `arguments` needs. Idempotent."""
    for number in _UNUSED:
        if signal.getsignal(number) is signal.SIG_DFL:
            # Install a handler that does nothing instead of SIG_IGN, which the scripts that an agent runs would
            # inherit.
            _survive(number, lambda *_: None)
    if arguments and arguments[0] in SERVICES:
        _survive(signal.SIGHUP, _request_reload)
        faulthandler.register(signal.SIGQUIT, _STANDARD_ERROR, chain=True)


def _survive(number: int, handler: Callable[..., None]) -> None:
    signal.signal(number, handler)
    # Ignore the signal during exit. Python removes its handlers before it frees memory, which takes long with a large
    # state. The signal would kill the process during that time.
    atexit.register(signal.signal, number, signal.SIG_IGN)


def _request_reload(*_: object) -> None:
    global _reload_requested
    _reload_requested = True


def run_service[T](main: Awaitable[T]) -> T:
    """Runs `main` with `asyncio.run`, and prevents a traceback if a signal arrives while the event loop closes."""
    import asyncio

    async def run() -> T:
        try:
            return await main
        finally:
            # After `loop.add_signal_handler`, Python writes each signal to a socket that wakes the event loop. Stop
            # these writes now, because asyncio closes that socket first, and a failed write prints a traceback.
            signal.set_wakeup_fd(-1)

    return asyncio.run(run())


async def reload_on_sighup(reload: Callable[[], Awaitable[object]]) -> None:
    """Calls `reload` after SIGHUP, even if the signal arrived during startup. Runs until it is cancelled.

    All signals that arrive during a reload cause one further reload.
    """
    import asyncio

    global _reload_requested
    loop, arrived = asyncio.get_running_loop(), asyncio.Event()

    def wake(*_: object) -> None:
        _request_reload()
        loop.call_soon_threadsafe(arrived.set)

    # `loop.add_signal_handler` is not used, because after such a handler is removed, SIGHUP would kill the process.
    before = signal.signal(signal.SIGHUP, wake)
    try:
        while True:
            while _reload_requested:
                _reload_requested = False
                await reload()
            await arrived.wait()
            arrived.clear()
    finally:
        signal.signal(signal.SIGHUP, before)


@contextlib.contextmanager
def shielding_children() -> Iterator[None]:
    """Blocks SIGHUP, SIGINT, SIGPIPE, SIGUSR1 and SIGUSR2 for the processes that this thread starts in the block.

    Signals from a terminal or from `systemctl kill` also reach the node's child processes, but are meant only for its
    main process. A child inherits the signal mask, so it is protected even before it could install handlers of its own.
    """
    blocked = signal.SIGHUP, signal.SIGINT, signal.SIGPIPE, *_UNUSED
    before = signal.pthread_sigmask(signal.SIG_BLOCK, blocked)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
