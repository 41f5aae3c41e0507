"""One member's table of the quotas, with the current size of the keys below each prefix that has a quota.

When a quota is set, and after a restart, the member counts only the bytes that it has measured so far.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

import structlog

from coordinator.shares import quotas
from coordinator.state.commands import Range
from coordinator.state.machine import StateMachine
from coordinator.state.model import Batch, KeyValue
from coordinator.state.results import RangeResult
from coordinator.state.view import with_prefix
from coordinator_common import quota_keys
from coordinator_common.quota_keys import PrefixQuota, UserQuota

PAGE_KEYS = 5_000
"""The number of keys that are measured in one step, which takes about two milliseconds."""

log = structlog.get_logger()


def size_of(kv: KeyValue | None) -> int:
    """Returns how many bytes a key and its value count towards a quota."""
    return 0 if kv is None else len(kv.key) + len(kv.value)


@dataclass(slots=True, eq=False)
class LimitedPrefix:
    """A prefix with a quota."""

    prefix: bytes
    quota: PrefixQuota
    size_bytes: int = 0
    """The total size of the keys and values that have been measured so far."""
    measured_to: bytes | None = b""
    """The last key that was measured, or None once all keys are measured."""


class QuotaTable:
    """The quotas and their usage, which are updated as entries are applied."""

    def __init__(self, state: StateMachine) -> None:
        self._state = state
        self.users: dict[str, UserQuota] = {}
        self.allowances: dict[str, dict[object, tuple[float, float]]] = {}
        """The token buckets of each user with a write quota: that of the quota (None), and one for each way out.

        Each consists of the remaining writes, and the event loop's time at which they were last computed. A restart
        fills the buckets, which only allows one more burst.
        """
        self.prefixes: dict[bytes, LimitedPrefix] = {}
        self.refusals: Counter[tuple[str, str]] = Counter()
        """The number of refusals, by the kind of quota ("prefix" or "user") and the limited resource."""
        self._lengths: Counter[int] = Counter()
        self._unmeasured: dict[bytes, LimitedPrefix] = {}

    def covering(self, key: bytes) -> Iterator[LimitedPrefix]:
        """Yields the prefixes of a key that have a quota."""
        for length in self._lengths:
            if length <= len(key) and (found := self.prefixes.get(key[:length])) is not None:
                yield found

    def key_count(self, limited: LimitedPrefix) -> int:
        """Returns the number of keys below a prefix."""
        return self._read(Range(with_prefix(limited.prefix), count_only=True)).count

    def applied(self, batches: Iterable[Batch]) -> None:
        """Updates the table with the changes of a log entry, which the state already contains."""
        changed = False
        for batch in batches:
            for event in batch.events:
                key = event.key
                if self.prefixes:
                    for limited in self.covering(key):
                        if limited.measured_to is None or key <= limited.measured_to:
                            limited.size_bytes += size_of(event.kv) - size_of(event.prev)
                if key.startswith(quota_keys.ROOT):
                    self._define(key, event.kv)
                    changed = True
        if changed:
            self.measure()

    def state_replaced(self) -> None:
        """Reads all quotas again."""
        self.users.clear()
        self.prefixes.clear()
        self._lengths.clear()
        self._unmeasured.clear()
        for root in (quota_keys.PREFIXES, quota_keys.USERS):
            for kv in self._read(Range(with_prefix(root), limit=quotas.QUOTAS_MAX)).kvs:
                self._define(kv.key, kv)
        self.allowances = {
            user: left for user, left in self.allowances.items() if user in self.users
        }
        self.measure()

    @property
    def measuring(self) -> bool:
        """Whether the existing keys of any prefix still have to be measured."""
        return bool(self._unmeasured)

    def measure(self) -> None:
        """Adds the sizes of the next page of existing keys to the usage of a new prefix quota. Call it regularly."""
        left = PAGE_KEYS
        while self._unmeasured and left > 0:
            limited = next(iter(self._unmeasured.values()))
            after = limited.measured_to or b""
            page = self._read(Range(with_prefix(limited.prefix), limit=left, start_after=after))
            limited.size_bytes += sum(map(size_of, page.kvs))
            limited.measured_to = page.kvs[-1].key if page.more else None
            if not page.more:
                del self._unmeasured[limited.prefix]
            # Even a small read costs as much as measuring a few dozen keys.
            left -= max(len(page.kvs), 50)

    def _read(self, query: Range) -> RangeResult:
        found = self._state.range(query, counted=query.count_only)
        assert isinstance(found, RangeResult)
        return found

    def _define(self, key: bytes, kv: KeyValue | None) -> None:
        if key.startswith(quota_keys.PREFIXES):
            self._limit_prefix(key.removeprefix(quota_keys.PREFIXES), _quota_in(kv, PrefixQuota))
        elif key.startswith(quota_keys.USERS):
            user = key.removeprefix(quota_keys.USERS).decode(errors="replace")
            self.users.pop(user, None)
            quota = _quota_in(kv, UserQuota)
            if user and quota is not None and len(self.users) < quotas.QUOTAS_MAX:
                self.users[user] = quota
            else:
                self.allowances.pop(user, None)

    def _limit_prefix(self, prefix: bytes, quota: PrefixQuota | None) -> None:
        limited = self.prefixes.get(prefix)
        if limited is not None and quota is not None:
            limited.quota = quota
        elif limited is not None:
            del self.prefixes[prefix]
            self._unmeasured.pop(prefix, None)
            self._lengths -= Counter((len(prefix),))
        elif prefix and quota is not None and len(self.prefixes) < quotas.QUOTAS_MAX:
            self.prefixes[prefix] = self._unmeasured[prefix] = LimitedPrefix(prefix, quota)
            self._lengths[len(prefix)] += 1


def _quota_in[QuotaT: (PrefixQuota, UserQuota)](
    kv: KeyValue | None, kind: type[QuotaT]
) -> QuotaT | None:
    if kv is None:
        return None
    quota = quota_keys.read_quota(kv.value, kind)
    if quota is None:
        log.warning("a quota is not valid, and is ignored", key=quotas.text_of(kv.key[:200]))
    return quota
