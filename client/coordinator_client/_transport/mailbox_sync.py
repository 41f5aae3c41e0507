"""How threads wait for each other. A signal handler can leave a `threading.Event` locked, but not these."""

from __future__ import annotations

import queue
import threading
from typing import Generic, TypeVar

from coordinator_client._process import forks, signals
from coordinator_client._shared import validation

Item = TypeVar("Item")


class Mailbox(Generic[Item]):
    """An unbounded queue with one reader."""

    def __init__(self) -> None:
        self._queue: queue.SimpleQueue[Item] = queue.SimpleQueue()

    def __len__(self) -> int:
        return self._queue.qsize()

    def put(self, item: Item) -> None:
        """Adds an item; never waits."""
        self._queue.put(item)

    def next(self, timeout_s: float | None = None) -> Item:
        """Removes and returns the next item; raises TimeoutError."""
        if timeout_s is not None:
            timeout_s = min(max(0.0, timeout_s), threading.TIMEOUT_MAX)
        try:
            if self._queue.empty() and signals.interruptible():
                return signals.lends(lambda: self._queue.get(timeout=timeout_s))
            return self._queue.get(timeout=timeout_s)
        except queue.Empty:
            signals.pass_on()
            raise TimeoutError from None


class Flag:
    """An event that is set or not, and can be waited for."""

    def __init__(self) -> None:
        self._set = False
        self.restart_in_child()
        forks.register_lock(self)

    def restart_in_child(self) -> None:
        """See `forks`."""
        self._waiters: dict[Mailbox[bool], None] = {}

    def is_set(self) -> bool:
        """Whether it is set."""
        return self._set

    def __bool__(self) -> bool:
        return self._set

    def set(self) -> None:
        """Sets it, which wakes all that wait for it."""
        try:
            self._set = True
            self._wake()
        except BaseException:
            self._wake()
            raise

    def _wake(self) -> None:
        for waiter in self._waiters.copy():
            waiter.put(True)

    def clear(self) -> None:
        """Unsets it."""
        self._set = False

    def wait(self, timeout_s: float | None = None) -> bool:
        """Waits until it is set, at most `timeout_s` seconds; returns whether it is."""
        if timeout_s is not None:
            validation.wait(timeout_s)
        waiter: Mailbox[bool] = Mailbox()
        try:
            self._waiters[waiter] = None
            return self._set or waiter.next(timeout_s)
        except TimeoutError:
            signals.pass_on()
            return self._set
        finally:
            self._waiters.pop(waiter, None)
