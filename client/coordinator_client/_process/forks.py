"""Resets the client's objects in a child process after a fork.

Only the thread that forks continues in the child. Connections, sessions, threads and the sequence numbers of writes
belong to the process that made them, so each object that has any of these is registered here. In the child,
`restart_in_child` is called for all registered objects, in the order in which they were created. The parent is not
affected.

After `os.fork`, a hook does this reset before anything else runs. But a fork by C code, such as uWSGI's, runs none of
Python's hooks. So every public method and property of the client's objects first checks `mark`, a flag that a child
does not inherit (see `Checked`).
"""

import contextlib
import functools
import itertools
import logging
import mmap
import os
import sys
import threading
import weakref
from collections.abc import Callable
from inspect import iscoroutinefunction, isfunction
from typing import Any, Protocol

from coordinator_client._process import uwsgi

_log = logging.getLogger("coordinator_client")

INHERITED = "it belongs to the process that this one was forked from"
"""The reason that messages give for why an object, such as a session, can't be used in a child process."""

MADV_WIPEONFORK = 18
"""The `madvise` flag that makes memory pages read as zeros in a forked child. It exists since Linux 4.14."""


class _ProcessId:
    """An implementation of `mark` that compares process ids, for systems without `MADV_WIPEONFORK`.

    Each check costs a system call, and a child that has the same process id as its parent goes unnoticed.
    """

    _marked = 0

    def __getitem__(self, index: int) -> int:
        return self._marked == os.getpid()

    def __setitem__(self, index: int, value: int) -> None:
        self._marked = os.getpid() if value else 0


def _make_mark() -> mmap.mmap | _ProcessId:
    """Returns an object whose item 0, once it is set, is true in this process and false in any forked child."""
    if sys.platform == "linux":
        with contextlib.suppress(OSError):
            page = mmap.mmap(-1, mmap.PAGESIZE, flags=mmap.MAP_PRIVATE)
            page.madvise(MADV_WIPEONFORK)
            return page
    return _ProcessId()


mark = _make_mark()
"""`mark[0]` is false after a fork, until the child has called `restart_in_child` of all registered objects."""
mark[0] = 1


def _checked(method: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(method)
    def call(*arguments: Any, **named: Any) -> Any:
        if not mark[0]:
            _restart()
        return method(*arguments, **named)

    return call


class Checked:
    """A base class that wraps the public methods and properties of each subclass, so that they call `check` first.

    Coroutines are not wrapped; `io_async.Affinity` checks for a fork on their behalf.
    """

    _wrap_method = staticmethod(_checked)

    def __init_subclass__(cls) -> None:
        super().__init_subclass__()
        for name, member in list(vars(cls).items()):
            if name.startswith("_") and name not in _OPERATORS:
                continue
            if isinstance(member, property) and member.fget is not None:
                setattr(cls, name, member.getter(_checked_getter(member.fget)))
            elif isfunction(member) and not iscoroutinefunction(member):
                setattr(cls, name, uwsgi.resting(cls._wrap_method(member)))


_OPERATORS = frozenset(
    f"__{name}__"
    for name in ["aiter", "call", "contains", "enter", "exit", "iter", "len", "next", "repr"]
)


def _checked_getter(getter: Callable[[Any], Any]) -> Callable[[Any], Any]:
    @functools.wraps(getter)
    def get(self: Any) -> Any:
        if not mark[0]:
            _restart()
        return getter(self)

    return get


def check() -> None:
    """Resets all registered objects if this process is a forked child in which that has not happened yet."""
    if not mark[0]:
        _restart()


def unnoticed() -> bool:
    """Returns whether this is a forked child whose objects are not reset yet.

    Finalizers use this instead of `check`, because they must not wait for the reset.
    """
    return not mark[0]


class Forkable(Protocol):
    """An object that belongs to one process."""

    def restart_in_child(self) -> None:
        """Drops the parent's resources, without closing them. This must not wait for other threads."""
        ...


_Reference = weakref.ref[Forkable]


class _Restart:
    def __init__(self) -> None:
        self.lock = threading.RLock()
        self.begun = False


_numbers = itertools.count()
_locks: dict[int, _Reference] = {}
"""Objects with a lock that another thread may have held at the fork."""
_owners: dict[int, _Reference] = {}
_abandoned: list[object] = []
_generation = 0
_process_id = os.getpid()
_restarts: dict[int, _Restart] = {}
"""The reset that is in progress, keyed by process id.

The key keeps a child from waiting for a reset that its parent had under way at the fork.
"""


def register(owner: Forkable) -> None:
    """Makes sure that `restart_in_child` is called after a fork, as long as the object exists."""
    _add(_owners, owner)


def register_lock(lock: Forkable) -> None:
    """Like `register`, for an object with a lock.

    These objects are reset first, so that the other objects can use the locks during their own reset.
    """
    _add(_locks, lock)


def _add(registered: dict[int, _Reference], owner: Forkable) -> None:
    check()  # A pending reset is done first, so that it does not reset the child's own new object.
    # Unlike a WeakSet, a dict can be changed in one step, which a fork can't interrupt.
    number = next(_numbers)
    # The weak reference's callback is a C function. In a callback written in Python, a signal handler could run, and
    # Python would drop the handler's exception.
    registered[number] = weakref.ref(owner, functools.partial(registered.pop, number))


def generation() -> int:
    """Returns a number that is different in a child and in its parent."""
    if not mark[0]:
        _restart()
    return _generation


def abandon(*things: object) -> None:
    """Keeps references to objects of the parent's connections for ever, so that the child never deletes them.

    When gRPC's objects are deleted, they cancel calls, and for that they acquire locks. A thread that held one of these
    locks at the fork does not exist here and will never release it.
    """
    _abandoned.extend(thing for thing in things if thing)


class Descriptor:
    """The file descriptor of an open socket."""

    def __init__(self, number: int) -> None:
        self._number = number
        self._identity = self._identify()

    def _identify(self) -> tuple[int, int] | None:
        try:
            status = os.fstat(self._number)
        except OSError:  # The descriptor is closed, or this is Windows.
            return None
        return status.st_dev, status.st_ino

    def drop(self) -> None:
        """Drops the child's reference to a socket of its parent, so that the connection ends when the parent closes it.

        The descriptor is redirected to the null device instead of closed, because objects inherited from the parent may
        still close it later. If the child closed the descriptor before the fork was noticed, its number may stand for
        another file by now, and is left alone.
        """
        if self._identity is not None and self._identity == self._identify():
            nothing = os.open(os.devnull, os.O_RDWR)
            os.dup2(nothing, self._number, inheritable=False)
            os.close(nothing)


def _restart() -> None:
    """Resets all registered objects, once per fork. Other threads that use any of the objects meanwhile wait here."""
    global _generation, _process_id
    restart = _restarts.setdefault(os.getpid(), _Restart())
    with restart.lock:
        if restart.begun or mark[0]:
            return
        restart.begun = True
        _generation, _process_id = _generation + 1, os.getpid()
        try:
            _restart_objects()
        finally:
            mark[0] = 1
            _restarts.clear()


def _restart_objects() -> None:
    for registered in (_locks, _owners):
        for reference in list(registered.values()):
            owner = reference()
            if owner is None:
                continue
            try:
                owner.restart_in_child()
            except Exception:
                _log.exception("%r can't be used after a fork", type(owner).__name__)


def _after_fork() -> None:
    if _process_id != os.getpid():  # Some emulators accept MADV_WIPEONFORK, and ignore it.
        mark[0] = 0
    check()


if hasattr(os, "register_at_fork"):  # not on Windows, which has no forks
    os.register_at_fork(after_in_child=_after_fork)
    # With this hook, a uWSGI worker resets its objects as soon as it starts. So its local copies of the cluster's data,
    # such as service views, follow changes even before the worker's first request.
    uwsgi.after_fork(check)
