"""Bounds what the ways out (`ways.py`) may take beyond the limits, so that nobody can store data through them.

Each member keeps an *account* for each user and way. The bytes that a way out adds to a key are a *loan*, which is paid
back when the key shrinks or is deleted. The accounts don't depend on how far a limit is exceeded, so the way out is
also open after an operator has set a quota far below the current use. A restart of the member forgets the loans,
which only gives each account its bounded allowance once more.

What an account may take depends on the limit that is reached:

- Beyond a limit on keys or bytes, it may borrow `SIZE_BYTES_MAX`, counted as in the state. That is enough for some
  3,000 claims of queue items at a time. It may also open `SESSIONS_MAX` sessions.
- Beyond a rate of writes, it may make `WRITES_PER_S` writes a second, and open the same `SESSIONS_MAX` sessions. A rate
  of 0 stops deletes, shorter values and claims.
- Beyond a limit on the number of sessions, it may open `EXTRA_SESSIONS_MAX` sessions for TTL checks. They serve only
  ways out, and count towards the limit while they last.
- Beyond the fair share of writes in progress, it may have `OPEN_WRITES_MAX` more.

Streams have no accounts (`shares/fairness.py`). Beyond its fair share, a user may take 2 % of `streams_max` for
pipelines and keep-alives, which idle Python clients keep open. While more than 1 % is free, it may take another 2 % for
unary calls, such as those of `coordctl` and etcd's clients. Watches and connections have no allowance.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from coordinator.errors import OutcomeUnknown
from coordinator.node.writes.ways import Way
from coordinator.state.commands import Put
from coordinator.state.digest import RECORD_OVERHEAD_BYTES
from coordinator.state.machine import StateMachine
from coordinator.state.results import Outcome

SIZE_BYTES_MAX = 1 << 20
SESSIONS_MAX = 256
"""How many sessions an account may open although a limit on space or on the rate of writes is reached."""
EXTRA_SESSIONS_MAX = 16
"""How many sessions an account may open although a limit on the number of sessions is reached."""
WRITES_PER_S = 1_000
OPEN_WRITES_MAX = 16
UNCERTAIN_S = 30.0
"""How long a command stays charged if its outcome is unknown, because it may still be applied."""

Account = tuple[str, Way]


def _when_settled(outcome: asyncio.Future[Outcome], then: Callable[[], None]) -> None:
    def done(_: object) -> None:
        if outcome.cancelled() or isinstance(outcome.exception(), OutcomeUnknown):
            outcome.get_loop().call_later(UNCERTAIN_S, then)
        else:
            then()

    outcome.add_done_callback(done)


@dataclass(slots=True)
class _Loan:
    account: Account
    base_bytes: int
    """The size of the key without the loan."""
    size_bytes: int


class LentBytes:
    """The bytes that ways out have added, or are about to add."""

    def __init__(self, state: StateMachine) -> None:
        self._state = state
        self._owed = Counter[Account]()
        self.loans: dict[bytes, list[_Loan]] = {}

    def _size_of(self, key: bytes) -> int:
        kv = self._state.get(key)
        return 0 if kv is None else RECORD_OVERHEAD_BYTES + len(key) + len(kv.value)

    def _growth(self, put: Put) -> int:
        size = RECORD_OVERHEAD_BYTES + len(put.key) + len(put.value)
        return max(size - self._size_of(put.key), 0)

    def covers(self, account: Account, puts: Iterable[Put]) -> bool:
        """Returns whether an account has room for what these puts add."""
        return self._owed[account] + sum(map(self._growth, puts)) <= SIZE_BYTES_MAX

    def lend(self, account: Account, puts: Iterable[Put], outcome: asyncio.Future[Outcome]) -> None:
        """Charges an account for the puts of a command that was just proposed."""
        new = [
            (put.key, _Loan(account, self._size_of(put.key), growth))
            for put in puts
            if (growth := self._growth(put))
        ]

        def record() -> None:
            for key, loan in new:
                loans = self.loans.setdefault(key, [])
                if same := next((each for each in loans if each.account == account), None):
                    same.base_bytes = min(same.base_bytes, loan.base_bytes)
                    same.size_bytes += loan.size_bytes
                else:
                    loans.append(loan)
            self.changed(key for key, _ in new)

        if new:
            self._owed[account] += sum(loan.size_bytes for _, loan in new)
            _when_settled(outcome, record)

    def changed(self, keys: Iterable[bytes]) -> None:
        """Pays back what these keys no longer take."""
        for key in keys:
            for loan in self.loans.pop(key, ()):
                left = min(max(self._size_of(key) - loan.base_bytes, 0), loan.size_bytes)
                self._owed[loan.account] -= loan.size_bytes - left
                loan.size_bytes = left
                if left:
                    self.loans.setdefault(key, []).append(loan)
                elif not self._owed[loan.account]:
                    del self._owed[loan.account]


class LentSessions:
    """The sessions that ways out have opened, or are about to open."""

    def __init__(self, state: StateMachine, count_max: int) -> None:
        self._state = state
        self._count_max = count_max
        self._owed = Counter[Account]()
        self.loans: dict[int, Account] = {}

    def covers(self, account: Account) -> bool:
        """Returns whether an account has room for another session."""
        return self._owed[account] < self._count_max

    def count_of(self, user: str) -> int:
        """Returns how many of a user's open sessions are lent."""
        return sum(name == user for name, _ in self.loans.values())

    def lend(self, account: Account, id: int, outcome: asyncio.Future[Outcome]) -> None:
        """Charges an account for a session whose opening was just proposed."""

        def record() -> None:
            if existed or id in self.loans or self._state.session(id) is None:
                self._owed -= Counter((account,))
            else:
                self.loans[id] = account

        existed = self._state.session(id) is not None
        self._owed[account] += 1
        _when_settled(outcome, record)

    def pay_back(self, ids: Iterable[int]) -> None:
        """Ends the loans of these sessions, as far as they have any."""
        if paid := [self.loans.pop(id) for id in ids if id in self.loans]:
            self._owed -= Counter(paid)
