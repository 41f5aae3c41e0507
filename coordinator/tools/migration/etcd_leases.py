"""Copies the source's leases to the target, and keeps them alive for as long as the migration needs them."""

import threading
import time
from typing import NamedTuple

from coordinator.tools.migration.etcd_store import Store
from coordinator.tools.migration.systems import Interrupted, StoreError

PERIOD_S = 0.5
TTL_S_MIN = 5
"""The minimum TTL with which a lease is granted in the target."""
MARGIN_S = 6.0
"""A copied lease that is still needed is renewed when it has less time left than this.

That happens even if the source's lease ends sooner.
"""


class _Copy(NamedTuple):
    due_at: float
    """When the remaining TTL of the copied lease is next compared with the original's."""
    ends_at: float
    """The earliest time at which the copied lease can expire."""


class Leases:
    """Grants the source's leases in the target, and renews them in a thread until `close`.

    A renewal resets a copied lease to its full TTL, which may exceed the original's remaining time. To keep a copy from
    outliving its original for long, it is renewed in only two cases: if it would expire before its original, or if it
    has less than `MARGIN_S` left.
    """

    def __init__(self, source: Store, target: Store) -> None:
        self._source, self._target = source, target
        self._copies: dict[int, _Copy] = {}
        self._closed = threading.Event()
        self._failure: StoreError | None = None
        self._lost = False
        """Whether a copied lease has expired too early, which deleted keys that are still needed."""
        self.following = False
        """Whether a copied lease may expire once its original has expired.

        If False, all copies are kept alive, so that their keys can be compared with a past revision of the source.
        """
        threading.Thread(target=self._keep, daemon=True).start()

    def close(self) -> None:
        self._closed.set()

    def start_over(self) -> None:
        """Clears `following`, and forgets lost leases. Call this before all keys are read and written again."""
        self.following = self._lost = False

    def check(self) -> None:
        """Raises the StoreError that has ended the renewals, or Interrupted if keys must be written again."""
        if self._failure is not None:
            raise self._failure
        if self._lost:
            raise Interrupted(f"a lease has ended in {self._target.name} before its original")

    def grant(self, lease: int) -> None:
        """Grants a lease in the target, with the TTL that remains in the source.

        A lease that has expired in the source is granted too, with the minimum TTL. Otherwise its keys would have to be
        copied without a lease, and would never expire.
        """
        if lease and lease not in self._copies:
            ttl_s, began = max(self._source.remaining_ttl(lease), TTL_S_MIN), time.monotonic()
            self._note(lease, began + self._target.grant(lease, ttl_s))

    def renew(self, lease: int) -> None:
        """Renews a lease in the target. If it has expired, the next `grant` creates it again."""
        began = time.monotonic()
        if lease and (ttl_s := self._target.renew(lease)):
            self._note(lease, began + ttl_s)
        elif self._copies.pop(lease, None) is not None:
            self._lost = True

    def _note(self, lease: int, ends_at: float) -> None:
        now = time.monotonic()
        self._copies[lease] = _Copy(now + (ends_at - now) / 3, ends_at)

    def _keep(self) -> None:
        try:
            while not self._closed.wait(PERIOD_S):
                for lease, copy in self._copies.copy().items():
                    if copy.due_at <= time.monotonic():
                        self._attend(lease, copy)
        except StoreError as error:
            self._failure = error
        except ValueError:
            # grpc raises ValueError if the channel has been closed.
            if not self._closed.is_set():
                raise

    def _attend(self, lease: int, copy: _Copy) -> None:
        original_s = self._source.remaining_ttl(lease)
        left_s = copy.ends_at - time.monotonic()
        if self.following and original_s < 0:
            self._copies.pop(lease, None)
        # Tolerate a difference of two seconds, because stores round TTLs to whole seconds.
        elif left_s < MARGIN_S or original_s > left_s + 2:
            self.renew(lease)
        else:
            self._note(lease, copy.ends_at)
