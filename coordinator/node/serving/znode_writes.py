"""Pipelines the writes of a ZooKeeper connection, and ensures that they still take effect in order.

Proposals can reach the log out of order, or get lost, above all when the leader changes. So the writes are numbered,
and the state machine refuses every write that is not the next one of its session (`state/znodes/order.py`). Once all
proposed writes have an outcome, the refused writes get new numbers and are proposed again.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from coordinator.errors import OutcomeUnknown, RequestError, Status, too_large
from coordinator.node.interface import Node
from coordinator.node.serving.failures import error_of, unwrap
from coordinator.state.commands import (
    MountZnodes,
    ResumeZnodes,
    WriteZnodes,
    ZnodeOp,
)
from coordinator.state.model import Identity
from coordinator.state.results import Code, Failure, Outcome, Resumed, ZnodeResult
from coordinator.state.znodes.order import OPEN_MAX

OPS_MAX = 10_000
"""The maximum number of operations in one multi, which is ZooKeeper's transaction."""


async def mount(node: Node, prefix: bytes, deadline: float) -> None:
    """Stores the tree of znodes below a key prefix from now on, unless znodes already exist below another prefix.

    Raises RequestError.
    """
    outcome = await node.propose(MountZnodes(prefix), deadline)
    unwrap(outcome.result)


@dataclass(slots=True)
class _Write:
    node: Node
    ops: tuple[ZnodeOp, ...]
    identities: tuple[Identity, ...]
    deadline: float
    before: Callable[[], None] | None
    future: asyncio.Future[ZnodeResult]
    sequence: int = 0
    proposal: asyncio.Future[Outcome] | None = None
    error: RequestError | None = None
    """The error with which the write has failed; None if it has not failed."""


class ZnodeWriter:
    """The writes of one connection."""

    def __init__(self, session: int, sequence: int = 0) -> None:
        """Creates the writer for the connection that opened the session. Later connections must use `resume`."""
        self._session = session
        self._sequence = sequence
        self._loop = asyncio.get_running_loop()
        # Each unfinished write is in exactly one of these three collections. Concatenated in this order, they list the
        # writes in the order of the calls of `write`.
        self._refused: list[_Write] = []
        self._proposed: deque[_Write] = deque()
        self._waiting: deque[_Write] = deque()
        self._gap: int | None = None
        """The sequence number of the first proposed write that was not applied; None if there is no such gap."""
        self._closed = False

    @classmethod
    async def resume(cls, node: Node, session: int, deadline: float) -> ZnodeWriter:
        """Returns the writer of a new connection. Raises RequestError, with SESSION_NOT_FOUND if the session ended.

        Once this returns, no write of an earlier connection can take effect any more, and this member has applied all
        writes of earlier connections that did take effect.
        """
        result = unwrap((await node.propose(ResumeZnodes(session), deadline)).result)
        assert isinstance(result, Resumed)
        return cls(session, result.sequence)

    def write(
        self,
        node: Node,
        ops: Sequence[ZnodeOp],
        identities: Sequence[Identity],
        deadline: float,
        before: Callable[[], None] | None = None,
    ) -> asyncio.Future[ZnodeResult]:
        """Proposes a multi. The returned futures complete in the order of the calls.

        If a write fails with OutcomeUnknown, or with a RequestError whose status is UNAVAILABLE, all later writes fail,
        too. None of them takes effect unless the failed write does. Any other error means that the write was not
        applied, and later writes continue.
        `before` is called just before the write is applied; see `Node.before_znode_write`.
        """
        future = self._loop.create_future()
        if self._closed:
            future.set_exception(_interrupted())
            return future
        self._waiting.append(_Write(node, tuple(ops), tuple(identities), deadline, before, future))
        if self._proposed:
            self._propose_waiting()
        else:
            self._advance()
        return future

    def close(self) -> None:
        """Cancels the futures of all writes, and drops the writes that were not sent to the leader. Idempotent."""
        for write in self._give_up():
            write.future.cancel()

    def _advance(self, _: object = None) -> None:
        """Handles finished proposals in the order of the writes, and proposes as many waiting writes as possible."""
        proposed = self._proposed
        while True:
            self._propose_waiting()
            if not proposed or not (proposed[0].proposal is None or proposed[0].proposal.done()):
                return
            self._settle(proposed.popleft())
            if not proposed and self._gap is not None:
                self._waiting.extendleft(reversed(self._refused))
                self._sequence, self._gap, self._refused = self._gap, None, []

    def _propose_waiting(self) -> None:
        while self._waiting and self._gap is None and len(self._proposed) < OPEN_MAX:
            write = self._waiting.popleft()
            self._proposed.append(write)
            if write.error is None:
                try:
                    self._propose(write)
                except RequestError as error:
                    write.error = error
                    if error.status is Status.UNAVAILABLE:
                        self._gap = self._sequence

    def _propose(self, write: _Write) -> None:
        if len(write.ops) > OPS_MAX:
            raise too_large("the number of operations", len(write.ops), OPS_MAX)
        command = WriteZnodes(write.ops, write.identities, self._session, self._sequence)
        write.proposal = write.node.offer(command, write.deadline)
        write.proposal.add_done_callback(self._advance)
        write.sequence = self._sequence
        self._sequence += 1
        if write.before is not None:
            write.node.before_znode_write(self._session, write.sequence, write.before)

    def _settle(self, write: _Write) -> None:
        if (proposal := self._take_proposal(write)) is not None:
            try:
                result = proposal.result().result
            except RequestError as error:
                write.error = error
            else:
                if isinstance(result, ZnodeResult) and not self._refused:
                    if not write.future.done():
                        write.future.set_result(result)
                    return
                if isinstance(result, Failure) and result.code is not Code.OUT_OF_ORDER:
                    write.error = error_of(result)
            self._gap = write.sequence if self._gap is None else min(self._gap, write.sequence)
        error_now = write.error
        if isinstance(error_now, OutcomeUnknown) or (
            error_now is not None and error_now.status is Status.UNAVAILABLE
        ):
            self._refused.append(write)
            for each in self._give_up():
                _fail(each, each.error or _interrupted())
        elif error_now is None or self._refused:
            self._refused.append(write)
        else:
            _fail(write, error_now)

    def _take_proposal(self, write: _Write) -> asyncio.Future[Outcome] | None:
        proposal, write.proposal = write.proposal, None
        if proposal is not None and write.before is not None:
            write.node.before_znode_write(self._session, write.sequence, None)
        return proposal

    def _give_up(self) -> list[_Write]:
        """Ends the writer; returns all writes that have no answer yet."""
        self._closed = True
        left = [*self._refused, *self._proposed, *self._waiting]
        for writes in (self._refused, self._proposed, self._waiting):
            writes.clear()
        for write in left:
            if (proposal := self._take_proposal(write)) is not None and not proposal.cancel():
                proposal.exception()  # Retrieve it, so that asyncio does not log it.
        return left


def _fail(write: _Write, error: RequestError) -> None:
    if not write.future.done():
        write.future.set_exception(error)


def _interrupted() -> OutcomeUnknown:
    return OutcomeUnknown("the cluster did not answer another write of the session")
