"""Resets the client's objects in a process that was forked from one that uses them.

Only the thread that forks continues in the child. Connections, sessions, the numbers of writes and threads belong to
the process that made them, so each object that has any of these is registered here. In the child, before anything else
runs there, `restart_in_child` is called for all of them, in the order in which they were created. The parent is not
affected.
"""

from __future__ import annotations

import itertools
import logging
import os
import weakref
from typing import Protocol

_log = logging.getLogger("coordinator_client")

INHERITED = "it belongs to the process that this one was forked from"
"""Why something is lost in a child process."""


class Forkable(Protocol):
    """An object that belongs to one process."""

    def restart_in_child(self) -> None:
        """Drops what belongs to the parent, without closing it. No other thread runs, so this must not wait."""
        ...


class _Reference(weakref.ref[Forkable]):
    __slots__ = ("number",)
    number: int


_numbers = itertools.count()
_locks: dict[int, _Reference] = {}
"""Objects with a lock that another thread may have held at the fork."""
_owners: dict[int, _Reference] = {}
_abandoned: list[object] = []
_generation = 0


def register(owner: Forkable) -> None:
    """Makes sure that `restart_in_child` is called after a fork, as long as the object exists."""
    _add(_owners, owner)


def register_lock(lock: Forkable) -> None:
    """Like `register`, but these are called first, so that all others can use their locks."""
    _add(_locks, lock)


def _add(registered: dict[int, _Reference], owner: Forkable) -> None:
    # Unlike a WeakSet, a dict can be changed in one step, which a fork can't interrupt.
    reference = _Reference(owner, _forget)
    reference.number = next(_numbers)
    registered[reference.number] = reference


def _forget(reference: weakref.ref[Forkable]) -> None:
    assert isinstance(reference, _Reference)
    _locks.pop(reference.number, None)
    _owners.pop(reference.number, None)


def generation() -> int:
    """Returns a number that is different in a child and in its parent."""
    return _generation


def abandon(*things: object) -> None:
    """Keeps objects of the parent's connections forever.

    When gRPC's objects are deleted, they cancel calls, and for that they acquire locks. A thread that held one of these
    locks at the fork does not exist here and will never release it.
    """
    _abandoned.extend(thing for thing in things if thing)


def drop_descriptor(number: int) -> None:
    """Gives up a child's share in a connection of its parent, so that it ends when the parent closes it.

    The number stays in use, because objects that belong to the parent may close it later.
    """
    if number >= 0:
        nothing = os.open(os.devnull, os.O_RDWR)
        os.dup2(nothing, number, inheritable=False)
        os.close(nothing)


def _restart() -> None:
    global _generation
    _generation += 1
    for registered in (_locks, _owners):
        for reference in list(registered.values()):
            owner = reference()
            if owner is None:
                continue
            try:
                owner.restart_in_child()
            except Exception:
                _log.exception("%r can't be used after a fork", type(owner).__name__)


if hasattr(os, "register_at_fork"):  # not on Windows, which has no forks
    os.register_at_fork(after_in_child=_restart)
