"""What the client does about uWSGI, which forks in C, and by default without Python's preparations.

If one of our threads holds the GIL at such a fork, or waits for it, the worker hangs before any code of ours can run.
So the first thread in a master turns these preparations on. Where that is not possible, calls let their threads come to
rest: they are busiest just after their start, which is when uWSGI forks.
"""

from __future__ import annotations

import contextlib
import functools
import logging
import os
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

from coordinator_client.errors import NotUsableHere

_log = logging.getLogger("coordinator_client")

OFF = (b"0", b"false", b"no", b"off")
"""The values that turn an option off."""
HOOKS = "py-call-uwsgi-fork-hooks"
"""The option for Python's preparations, since 2.0.21."""
AGAINST_HOOKS = (HOOKS, "py-call-osafterfork", "mule", "mules", "mount")
"""With these options, the user has decided, or the hooks do harm: they crash mules, and delete further interpreters."""
REST_S = 0.05
"""Threads are at rest once they have not run for so long."""
REST_S_MAX = 1.0
BUSY_S_MIN = 0.000_1

_threads_started = False


def _module() -> Any:
    return sys.modules.get("uwsgi")


def require_threads(what: str) -> None:
    """Raises NotUsableHere if threads only run while a request is served, as by default before 2.0.27."""
    if not getattr(_module(), "has_threads", True):
        raise NotUsableHere(
            f"{what} needs a background thread, and uWSGI runs none here: start it with --enable-threads"
        )


def after_fork(call: Callable[[], None]) -> None:
    """Calls a function at the start of each worker, unless the program replaces this hook."""
    if (uwsgi := _module()) is None:
        return
    earlier = getattr(uwsgi, "post_fork_hook", None)

    def hook() -> None:
        call()
        if earlier is not None:
            earlier()

    uwsgi.post_fork_hook = hook


def _will_fork_unprepared() -> bool:
    uwsgi = _module()
    if not getattr(uwsgi, "has_threads", False) or uwsgi.worker_id():
        return False
    hooks = uwsgi.opt.get(HOOKS, False)
    return hooks is False or (isinstance(hooks, bytes) and hooks.lower() in OFF)


def _turn_hooks_on() -> bool:
    """Returns whether that was possible. uWSGI must still be loading the application, which its main thread does."""
    uwsgi = _module()
    loading = (
        uwsgi.masterpid() == os.getpid() and threading.current_thread() is threading.main_thread()
    )
    if not loading or any(name in uwsgi.opt for name in AGAINST_HOOKS):
        return False
    with contextlib.suppress(ImportError, AttributeError):
        import ctypes

        if ctypes.PyDLL(None).uwsgi_manage_opt(HOOKS.encode(), None):
            uwsgi.opt[HOOKS] = True
    return HOOKS in uwsgi.opt


def expect_threads() -> None:
    """Must be called before the main thread lets another one work for it, which can't turn the hooks on."""
    if _will_fork_unprepared():
        _turn_hooks_on()


def note_thread() -> None:
    """Must be called when a thread is started."""
    global _threads_started
    if _will_fork_unprepared() and not _turn_hooks_on():
        _threads_started = True
        _warn()


@functools.cache
def _warn() -> None:
    # A master also forks later, and has released the GIL then.
    if _module().masterpid() == os.getpid():
        _log.warning(
            "the client runs threads in the master of uWSGI, so workers may hang when they are forked: start uWSGI "
            "with --lazy-apps"
        )


def resting(method: Callable[..., Any]) -> Callable[..., Any]:
    """Returns a method that, before such a fork, only returns when the threads that it has started are at rest."""
    if not _will_fork_unprepared():
        return method

    @functools.wraps(method)
    def call(*arguments: Any, **named: Any) -> Any:
        result = method(*arguments, **named)
        if _threads_started:
            _await_rest()
        return result

    return call


def _await_rest() -> None:
    global _threads_started
    if threading.current_thread() is not threading.main_thread():
        return
    _threads_started = False
    for _ in range(round(REST_S_MAX / REST_S)):
        before_s = time.process_time() - time.thread_time()
        time.sleep(REST_S)
        if time.process_time() - time.thread_time() - before_s < BUSY_S_MIN:
            return
