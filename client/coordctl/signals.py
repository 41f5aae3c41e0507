"""Helpers with which commands wait for signals and shut down when a signal arrives."""

import contextlib
import os
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from types import FrameType

from coordinator_client import errors

POLL_S = 0.2
"""The interval for polling for signals. Polling is needed because a signal does not interrupt a wait for a thread."""


def named(names: str) -> tuple[int, ...]:
    """Returns the numbers of the named signals, skipping any that this system lacks. Windows lacks most."""
    return tuple(getattr(signal, name) for name in names.split() if hasattr(signal, name))


FROM_KEYBOARD = named("SIGINT SIGQUIT")


class Ended(BaseException):
    """A signal arrived that ends this program."""

    def __init__(self, number: int) -> None:
        self.number = number


@contextlib.contextmanager
def handling(numbers: Iterable[int], handle: Callable[[int], object]) -> Iterator[None]:
    """Installs `handle` as the handler of the signals `numbers` for the duration of the `with` block.

    Ignored signals stay ignored, so that child processes inherit that setting. Examples are SIGHUP under nohup, and
    SIGINT in background processes of a shell without job control.
    """
    numbers = numbers if threading.current_thread() is threading.main_thread() else ()
    handled = [number for number in numbers if signal.getsignal(number) is not signal.SIG_IGN]
    before = {number: signal.signal(number, lambda got, _: handle(got)) for number in handled}
    try:
        yield
    finally:
        for number, action in before.items():
            signal.signal(number, action)


def raising_on_signal() -> contextlib.AbstractContextManager[None]:
    """Raises Ended in the block when SIGINT, SIGTERM or SIGHUP arrives."""

    def end(number: int) -> None:
        raise Ended(number)

    return handling(named("SIGINT SIGTERM SIGHUP SIGBREAK"), end)


@contextlib.contextmanager
def dying_of_signal() -> Iterator[None]:
    """Makes this process die of the original signal if the `with` block raises Ended or KeyboardInterrupt.

    A normal exit would tell the calling shell that Ctrl-C was handled, and the shell's script would continue.
    """
    try:
        yield
    except (Ended, KeyboardInterrupt) as ended:
        number = ended.number if isinstance(ended, Ended) else signal.SIGINT
        if sys.platform != "win32":
            import resource

            # Disable core dumps, because ours would overwrite the command's core file.
            resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
            signal.signal(number, signal.SIG_DFL)
            signal.raise_signal(number)
        sys.exit(128 + number)  # Reached on Windows, and as PID 1, which survives the signal.


@contextlib.contextmanager
def all_blocked() -> Iterator[list[int]]:
    """Blocks all signals in this thread and in the processes that it starts. Yields the previous signal mask."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    try:
        yield list(before)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def never(seconds: float) -> bool:
    """Sleeps and returns False. As the condition of `wait_for_signal`, it lets only a signal end the wait."""
    time.sleep(seconds)
    return False


def wait_for_signal(
    condition: Callable[[float], bool] = never, *, ready: Callable[[], object] | None = None
) -> None:
    """Waits until SIGINT, SIGTERM or SIGHUP arrives, or until `condition(seconds)` returns True.

    `ready` is called once the signal handlers are installed. Use it to print output that another program waits for. If
    that program then sends a signal at once, the signal is handled properly.
    """
    with contextlib.suppress(Ended), raising_on_signal():
        if ready is not None:
            ready()
        while not condition(POLL_S):
            pass


@contextlib.contextmanager
def left_to_child() -> Iterator[None]:
    """Makes coordctl ignore SIGINT and SIGQUIT in the block, so that only its child, such as an editor, reacts."""
    # Use an empty handler instead of SIG_IGN, which the child would inherit.
    before = {each: signal.signal(each, _do_nothing) for each in FROM_KEYBOARD}
    try:
        yield
    finally:
        for number, action in before.items():
            signal.signal(number, action)


@contextlib.contextmanager
def postponing_interrupt() -> Iterator[Callable[[], None]]:
    """Yields a function that raises KeyboardInterrupt if SIGINT has arrived. A second SIGINT raises it at once."""
    interrupted = False

    def note(number: int) -> None:
        nonlocal interrupted
        check()
        interrupted = True

    def check() -> None:
        if interrupted:
            raise KeyboardInterrupt

    with handling([signal.SIGINT], note):
        yield check


EXIT_AT_ONCE = 130
_OVER = b"\0"


@contextlib.contextmanager
def closing_on_interrupt(close: Callable[[], object]) -> Iterator[None]:
    """Calls `close` when SIGINT arrives, and then raises KeyboardInterrupt at the end of the block.

    Raising KeyboardInterrupt in the signal handler is not enough. If SIGINT arrives just before the program starts to
    wait for another thread, Python runs the handler only after that wait, which may never end. `close` runs on its own
    thread and ends the wait. A second SIGINT ends the program at once.

    Does nothing outside of the main thread, or if SIGINT is ignored.
    """
    ignored = signal.getsignal(signal.SIGINT) is signal.SIG_IGN
    if ignored or threading.current_thread() is not threading.main_thread():
        yield
        return
    interrupted = threading.Event()
    ours, systems = socket.socketpair()
    systems.setblocking(False)

    def listen() -> None:
        while (number := ours.recv(1)) != _OVER:
            if number[0] == signal.SIGINT:
                if interrupted.is_set():
                    os._exit(EXIT_AT_ONCE)
                interrupted.set()
                threading.Thread(target=close, name="coordctl-close", daemon=True).start()

    listener = threading.Thread(target=listen, name="coordctl-interrupt", daemon=True)
    listener.start()
    number_to = signal.set_wakeup_fd(systems.fileno(), warn_on_full_buffer=False)
    before = signal.signal(signal.SIGINT, _do_nothing)
    try:
        yield
    except errors.CoordinatorError:
        # After an interrupt, `close` is the likely cause of the error.
        if not interrupted.is_set():
            raise
    finally:
        signal.signal(signal.SIGINT, before)
        signal.set_wakeup_fd(number_to)
        systems.setblocking(True)
        systems.send(_OVER)
        listener.join()
        ours.close()
        systems.close()
    if interrupted.is_set():
        raise KeyboardInterrupt


def _do_nothing(number: int, frame: FrameType | None) -> None:
    """A handler that leaves the signal to a child process, or to the thread that reads the wakeup descriptor."""
