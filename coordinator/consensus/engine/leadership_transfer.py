"""Leadership transfers (Ongaro 2014, section 3.10).

The target first receives the whole log, then it is asked to start an election at once. Meanwhile no entry is appended,
so that the target's log remains complete, and no voter refuses the target because of its log.
"""

import asyncio
import math
from collections.abc import Callable, Iterable

from coordinator.consensus.codec import Send, TimeoutNow
from coordinator.consensus.engine.core import Core
from coordinator.errors import RequestError, Status

RESIGNED_S = 60.0
"""For how long a member that has resigned (handed over its leadership) is avoided as the next leader."""
KEEPING_UP_ENTRIES = 1_000
"""The penalty, in log entries, for a member that resigned recently when the next leader is chosen.

Such a member is only preferred to members that are more than this many entries behind it.
"""


class LeadershipTransfer:
    """Transfers this member's leadership to another voter. At most one transfer runs at a time."""

    def __init__(
        self,
        core: Core,
        send: Send,
        connected: Callable[[int], bool],
        retry_s: float,
        request_pass: Callable[[], None],
        ended: Callable[[], None],
    ) -> None:
        """`retry_s` is the interval at which the request to start an election is repeated to the target.

        `ended` is called at the end of each transfer, whether or not the transfer succeeded.
        """
        self._ended = ended
        self._resigned_at: dict[int, float] = {}
        self._core = core
        self._send = send
        self._connected = connected
        self._retry_s = retry_s
        self._request_pass = request_pass
        self._target: int | None = None
        self._asked_at: float | None = None
        self._done: asyncio.Future[bool] | None = None

    @property
    def active(self) -> bool:
        """Whether a transfer is under way, so that nothing may be appended."""
        return self._done is not None

    async def run(self, target: int | None, timeout_s: float) -> bool:
        """See `interface.Consensus.transfer_leadership`."""
        core = self._core
        if not core.leading:
            return False
        if self._done is not None:
            raise RequestError(
                Status.ABORTED, "TRANSFER_UNDER_WAY", "leadership is being transferred already"
            )
        if target == core.this:
            return True
        self._target = self._choose(target)
        if self._target is None:
            return False
        self._asked_at = None
        done: asyncio.Future[bool] = asyncio.get_running_loop().create_future()
        self._done = done
        self._request_pass()
        try:
            async with asyncio.timeout(timeout_s):
                return await done
        except TimeoutError:
            return False
        finally:
            self._done = None
            self._ended()

    def tick(self) -> None:
        """Asks the target to start an election once it has the whole log."""
        core, target = self._core, self._target
        if self._done is None or target is None or core.match_index(target) < core.last_index:
            return
        if self._asked_at is None or core.now() - self._asked_at > self._retry_s:
            self._asked_at = core.now()
            self._send(target, TimeoutNow(core.term))

    def leadership_ends(self) -> None:
        if self._done is not None and not self._done.done():
            self._done.set_result(True)

    def stop(self) -> None:
        """Ends a transfer under way."""
        if self._done is not None and not self._done.done():
            self._done.set_result(False)

    def note_handover(self, leader: int | None) -> None:
        """Called on a follower when its leader has begun a transfer."""
        if leader is not None:
            self._resigned_at[leader] = self._core.now()

    def resigned_recently(self, member: int) -> bool:
        return self._core.now() - self._resigned_at.get(member, -math.inf) < RESIGNED_S

    def answers(self, member: int) -> bool:
        """Whether a voter has answered one of the last heartbeats."""
        core = self._core
        return core.is_voter(member) and core.answered_within(member, 2 * self._retry_s)

    def best_of(self, members: Iterable[int]) -> int | None:
        """Returns the best next leader among those of `members` that are connected, or None if none is connected."""

        def rank(member: int) -> tuple[bool, int, int]:
            handicap = KEEPING_UP_ENTRIES * self.resigned_recently(member)
            # Ties go to the lowest id, so that the choice does not depend on the order of a set.
            return not self.answers(member), handicap - self._core.match_index(member), member

        return min(filter(self._connected, members), key=rank, default=None)

    def _choose(self, target: int | None) -> int | None:
        core = self._core
        if target is None:
            return self.best_of(core.others)
        if not core.is_voter(target):
            raise RequestError(
                Status.FAILED_PRECONDITION, "NOT_A_VOTER", f"member {target} is not a voter"
            )
        if not self._connected(target):
            raise RequestError(
                Status.UNAVAILABLE, "MEMBER_UNREACHABLE", f"member {target} can't be reached"
            )
        return target
