"""Write admission: every command of a client is checked here before it enters the log, whatever its interface.

The checks cover sizes, alarms, free space, the cluster's data format, and the fair-share limits of each user. They all
work on the command's `Description`, which is independent of the protocol. The rights of the user who sent the command
were checked earlier, with the same description (`access/user_node.py`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from coordinator.errors import RequestError, Status, too_many_bytes, unknown_command
from coordinator.node.serving.requests import check_put
from coordinator.node.writes.kill_switches import KillSwitches
from coordinator.node.writes.proposals import Proposals
from coordinator.node.writes.raised_alarms import RaisedAlarms
from coordinator.node.writes.space import refusal
from coordinator.node.writes.transaction_caps import TransactionCaps
from coordinator.settings.core import Limits
from coordinator.shares.admission import Admission
from coordinator.state import schemas
from coordinator.state.commands import UNREADABLE, Command, Put, Txn, decode_command
from coordinator.state.description import NEEDS_NEWER_VERSION, Description
from coordinator.state.machine import StateMachine
from coordinator.state.model import SYSTEM, VERSION
from coordinator.state.results import Outcome
from coordinator.state.sessions import RESULTS_SIZE_BYTES_MAX, returns_keys


class WriteAdmission:
    """Checks the commands that are proposed through one member."""

    def __init__(
        self,
        state: StateMachine,
        limits: Limits,
        alarms: RaisedAlarms,
        no_space: Callable[[], str],
        admission: Admission,
    ) -> None:
        """`no_space` returns the reason why nothing can be added to the state now; empty if there is none."""
        self._state = state
        self._limits = limits
        self._caps = TransactionCaps(limits)
        self._alarms = alarms
        self._no_space = no_space
        self._admission = admission
        self._kill_switches = KillSwitches(state)

    def offer(
        self,
        proposals: Proposals,
        command: Command,
        deadline: float,
        denied: Callable[[], RequestError] | None,
    ) -> asyncio.Future[Outcome]:
        """Checks a command and passes it on to `Proposals.offer`. Raises RequestError if the command is refused."""
        described = self._checked(command)
        if (why := self._no_space()) and self._grows(described):
            if not self._kill_switches.admit(described):
                raise refusal(why)
            return proposals.offer(command, deadline, denied)
        reservation = self._admission.admit(described)
        outcome = proposals.offer(command, deadline, denied)
        if reservation:
            self._admission.reserve(reservation, outcome)
        return outcome

    def rehearse(self, command: Command) -> None:
        """Raises RequestError as `offer` would, but takes nothing from a quota."""
        described = self._checked(command)
        if not ((why := self._no_space()) and self._grows(described)):
            self._admission.rehearse(described)
        elif not self._kill_switches.admit(described):
            raise refusal(why)

    def _checked(self, command: Command) -> Description:
        described = self._state.describe(command)
        if described is None:
            raise unknown_command()
        # The member's own writes are exempt, as they must succeed however low the limits for clients are set.
        if described.author != SYSTEM:
            self._check_sizes(described)
        if self._state.alarms and not described.repairs:
            self._alarms.require_intact()
        if self._state.version < VERSION:
            self._check_version(described)
        return described

    def needs_space(self, encoded: bytes) -> bool:
        """Returns whether the leader must refuse a forwarded command while the state's quota or the disks are full."""
        try:
            described = self._state.describe(decode_command(encoded))
        except UNREADABLE:
            return False  # A command that can't be decoded changes nothing.
        return described is None or (
            self._grows(described) and not self._kill_switches.admit(described)
        )

    def _grows(self, command: Description) -> bool:
        state, request = self._state, command.request
        if request is None or command.effect is None:
            return command.grows
        if state.has_result(request):
            return False  # A client that repeats a write must learn that it was applied.
        # A numbered write is a write whose result the state stores, so that a retry is not applied twice. The result of
        # a delete may contain the deleted keys. So such a delete counts as growth once the stored results have reached
        # their size limit.
        full = state.results_size_bytes >= RESULTS_SIZE_BYTES_MAX
        return command.grows or (full and returns_keys(command.effect))

    def _check_sizes(self, command: Description) -> None:
        size_max = self._limits.session_metadata_size_bytes_max
        if command.session_bytes is not None and command.session_bytes > size_max:
            raise too_many_bytes("the session's metadata", command.session_bytes, size_max)
        for put in command.puts:
            check_put(self._limits, put)
        if type(effect := command.effect) is not Put and isinstance(effect, Txn):
            self._caps.check(effect, command.puts)

    def _check_version(self, command: Description) -> None:
        """Refuses commands that the cluster's current data format does not allow yet.

        These are commands that members of older releases can't decode, and writes of JSON Schemas, which those members
        would not enforce.
        """
        version = self._state.version
        if version < command.version and command.too_early is NEEDS_NEWER_VERSION:
            message = NEEDS_NEWER_VERSION.message
        elif version < schemas.VERSION and any(map(schemas.is_schema, command.puts)):
            message = (
                "schemas can be used when all members run a release that knows them, and the upgrade is finalized: "
                "see `coordctl status`"
            )
        else:
            return
        raise RequestError(Status.FAILED_PRECONDITION, "OLD_VERSION", message, {"applied": "no"})
