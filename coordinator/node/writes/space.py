"""Decides when nothing may be added to the state: while it exceeds its quota, or no majority has free disk space.

A member whose disk is nearly full *drops out*, which means that it stops storing log entries. It only does so while the
other members form a majority that works and has free space. Otherwise it keeps taking part, because the cluster needs
it to delete keys and to keep sessions alive.

A write is refused before it enters the log (`admission.py`), either by the member that received it or by the leader.
`ways.py` describes which writes are accepted nevertheless.
"""

import asyncio
from collections.abc import Callable, Collection

import structlog

from coordinator.consensus.interface import Consensus
from coordinator.errors import RequestError, Status
from coordinator.node.broadcast import send_to_others
from coordinator.node.interface import Alarm, AlarmKind
from coordinator.node.messages import DiskReport, encode_message
from coordinator.settings.core import Limits
from coordinator.state.machine import StateMachine
from coordinator_common.sizes import size_text

PERIOD_S = 1.0
"""The time between two checks of the disk."""
BELIEVED_S = 3.5
"""How long another member's report of a nearly full disk stays valid.

That member repeats the report for as long as its disk is nearly full.
"""
EASED_SHARE = 0.95
"""A state that exceeded its quota may grow again once its size is below this fraction of the quota."""

log = structlog.get_logger()


def refusal(why: str) -> RequestError:
    """Returns the error for a write that is refused for this reason."""
    return RequestError(Status.RESOURCE_EXHAUSTED, "SPACE_QUOTA", why, {"applied": "no"})


class Space:
    """Knows the size of the state, and the free disk space of all members."""

    def __init__(
        self,
        consensus: Consensus,
        state: StateMachine,
        member_id: int,
        limits: Limits,
        disk_free: Callable[[], int] | None,
        changed: Callable[[], None],
    ) -> None:
        """`disk_free` returns the free bytes on the disk of this member; it is called on another thread.

        `changed` is called when this member drops out or returns.
        """
        self._changed = changed
        self._dropping_out = False
        self._consensus = consensus
        self._state = state
        self._member_id = member_id
        self._quota = limits.state_size_bytes_max
        self._free_min = limits.disk_free_bytes_min
        self._disk_free = disk_free if self._free_min else None
        self._loop = asyncio.get_running_loop()
        self._task: asyncio.Task[None] | None = None
        # A restart forgets that the state has exceeded its quota. That only lets writes pass until it does so again.
        self._over = False
        self._measured_at = -1
        self._unknown = False
        self._short = False
        # Until this time, this member reports its free disk space even if there is enough. Other members may still
        # believe a report of a nearly full disk from before this member restarted.
        self._tell_until_s = self._loop.time() + BELIEVED_S
        # For each other member whose disk is nearly full: its free bytes, and the time at which its report expires.
        self._others_short: dict[int, tuple[int, float]] = {}
        self._unfit: Collection[int] = ()
        self.disk_free_bytes: int | None = None
        """The free bytes on this member's disk at the last check; None if unknown."""

    async def start(self) -> None:
        """Checks the disk once, and starts the regular checks."""
        if self._disk_free is not None:
            await self.look()
            self._task = self._loop.create_task(self._look_regularly())

    async def stop(self) -> None:
        """Stops the checks. Idempotent."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)

    async def _look_regularly(self) -> None:
        while True:
            await asyncio.sleep(PERIOD_S)
            await self.look()

    async def look(self) -> None:
        """Measures the free disk space, and reports it to the other members if necessary.

        Reports are sent while the disk is nearly full, once more when it has room again, and for a while after a start.
        """
        assert self._disk_free is not None
        try:
            free = await asyncio.to_thread(self._disk_free)
        except OSError as error:
            if not self._unknown:
                log.warning("can't read the free disk space", error=str(error))
            self._unknown = True
            return
        self._unknown = False
        self.disk_free_bytes = free
        before = self._short
        # For hysteresis, a nearly full disk only counts as having room again once its free space is an eighth above the
        # minimum.
        self._short = free < self._free_min + (self._free_min // 8 if before else 0)
        if self._short != before:
            report_change = log.error if self._short else log.info
            report_change("disk space", short=self._short, free_bytes=free)
        if self._short or before or self._loop.time() < self._tell_until_s:
            send_to_others(self._consensus, self._member_id, DiskReport(self._short, free))
        self._decide()

    def peer_changed(self, member: int, connected: bool) -> None:
        """Called when the connection to another member was made or lost."""
        if connected and self._short and self.disk_free_bytes is not None:
            self._consensus.send(member, encode_message(DiskReport(True, self.disk_free_bytes)))
        self._decide()

    @property
    def any_short(self) -> bool:
        """Whether the disk of any member is nearly full."""
        return bool(self._short_members())

    def note_unfit(self, members: Collection[int]) -> None:
        """Records which members are connected, but can't store log entries, for example because their disk hangs.

        This only matters while `any_short` is true.
        """
        self._unfit = members
        self._decide()

    def _decide(self) -> None:
        if not self.any_short:
            self._unfit = ()
        wanted = self._short and self._majority_has_room()
        if wanted != self._dropping_out:
            self._dropping_out = wanted
            self._consensus.drop_out(wanted)
            self._changed()

    def _short_members(self) -> dict[int, int]:
        """Returns the members whose disks are nearly full, with their free bytes."""
        short = {m: f for m, (f, until) in self._others_short.items() if until > self._loop.time()}
        if self._short and self.disk_free_bytes is not None:
            short[self._member_id] = self.disk_free_bytes
        return short

    def _majority_has_room(self) -> bool:
        """Returns whether a majority of the voters is connected, can store entries, and has free disk space."""
        short, consensus = self._short_members(), self._consensus
        voters = [peer.id for peer in consensus.members if peer.voter]
        running = (m for m in voters if m == self._member_id or consensus.connected(m))
        return 2 * sum(m not in short and m not in self._unfit for m in running) > len(voters)

    def received(self, member: int, message: DiskReport) -> None:
        """Records another member's report about its disk."""
        if not message.short:
            self._others_short.pop(member, None)
        elif any(peer.id == member for peer in self._consensus.members):
            self._others_short[member] = message.free_bytes, self._loop.time() + BELIEVED_S
        self._decide()

    @property
    def over_quota(self) -> bool:
        """Whether the state exceeds its quota."""
        if self._measured_at == self._state.change_count:
            return self._over
        self._measured_at = self._state.change_count
        size = self._state.size_bytes
        over = size > (EASED_SHARE * self._quota if self._over else self._quota)
        if over != self._over:
            self._over = over
            report_change = log.error if over else log.info
            report_change("space quota", exceeded=over, size_bytes=size, quota_bytes=self._quota)
        return over

    def refuses(self) -> str:
        """Returns the reason why nothing can be added to the state now; empty if there is none."""
        if not (self._short or self._others_short or self.over_quota):
            return ""
        return "; ".join(alarm.message for alarm in self.alarms())

    def alarms(self) -> list[Alarm]:
        """Returns the alarms: for an exceeded quota, and for each nearly full disk if no majority has free space."""
        found = []
        if self.over_quota:
            message = (
                f"the state takes {size_text(self._state.size_bytes)}, and the quota is {size_text(self._quota)}: "
                "delete keys, or raise limits.state_size_bytes_max; `coordctl du` shows what takes the space"
            )
            found.append(Alarm(AlarmKind.SPACE_QUOTA, 0, message))
        short = self._short_members()
        if not short or self._majority_has_room():
            return found
        for peer in self._consensus.members:
            if peer.id in short:
                message = (
                    f"the disk of {peer.name} has {size_text(short[peer.id])} left: free some there"
                )
                found.append(Alarm(AlarmKind.DISK, peer.id, message))
        return found
