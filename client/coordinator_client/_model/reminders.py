"""Logs a warning if a program creates an object, such as a service's registration, and forgets to open it."""

import weakref
from collections.abc import Callable
from typing import Protocol

from coordinator_common.logs import log as _log

UNOPENED_S_MAX = 600.0
"""How long an object may stay unopened before a timer logs the warning.

The timer is needed for objects that a program keeps but never calls, such as registrations. For those objects, no call
would trigger the warning. The time is long, because a program may warm up for minutes before it opens its registration.
"""


class Reminder:
    """The warning about one object. It is logged at most once, and not after `cancel`.

    The `warnings` module is not used, because in some programs its filters would turn the warning into an exception.
    """

    def __init__(self, thing: object, message: str, pending: dict[Reminder, str]) -> None:
        self._pending = pending
        pending[self] = message
        # The finalizer runs when the object is dropped, and also at the end of the program.
        self._finalizer = weakref.finalize(thing, self.give)
        self.cancel_timer: Callable[[], None] = lambda: None
        """Cancels the timer that would log the warning. It does nothing if there is no timer."""

    def cancel(self) -> str | None:
        """Prevents the warning. Returns its message, or None if the warning was already logged or cancelled."""
        self._finalizer.detach()
        self.cancel_timer()
        return self._pending.pop(self, None)

    def give(self) -> None:
        """Logs the warning."""
        if message := self.cancel():
            _log.warning("%s", message)


class _Openable(Protocol):
    _reminder: Reminder | None


class Reminders:
    """The warnings about the objects that one client has made, and that are not open yet.

    A warning is logged when the program uses or drops the unopened object, closes the client, or ends.
    """

    def __init__(self) -> None:
        self._pending: dict[Reminder, str] = {}

    def add[Thing: _Openable](self, thing: Thing, call: str, effect: str) -> Thing:
        """Attaches a reminder to `thing`, and returns `thing`.

        In the warning, `call` names the call that made the object, and `effect` is the consequence of not opening it.
        """
        message = (
            f"the result of {call} was not opened, so {effect}: "
            "use it as a context manager (`with` or `async with`), or call its open()"
        )
        thing._reminder = Reminder(thing, message, self._pending)
        return thing

    def give_all(self) -> None:
        """Logs all warnings that are pending."""
        for reminder in self._pending.copy():
            reminder.give()
