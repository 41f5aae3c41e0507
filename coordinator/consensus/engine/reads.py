"""Linearizable reads without a write: ReadIndex (Ongaro 2014, section 6.4).

A leader records its commit index and sends all voters a probe, a message that asks them to confirm its term. Once a
quorum has answered that it knows no newer term, the recorded index covers every entry that was committed before the
probe. One probe serves all reads that were waiting when it was sent. For a read on a follower, the follower requests
such an index from the leader. The read then waits until this member has applied the index.

If the follower and the leader form a quorum, the follower's request itself confirms the leader's term, and no probe is
needed (DESIGN.md, "Confirming the leader").
"""

import asyncio
import heapq
import itertools
import secrets
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from coordinator.consensus.codec import (
    ConfirmingReadRequest,
    Message,
    Probe,
    ReadReply,
    ReadRequest,
    Send,
)
from coordinator.consensus.engine.core import Core

_REQUESTS_MAX = 16
"""The largest number of followers' requests that may wait for the next probe.

A small number is enough, because each follower has only one open request at a time.
"""

_SWEEP_MIN = 64
"""The length that a list of waiting futures must exceed before its finished futures are removed."""

Waiter = asyncio.Future[bool]


@dataclass
class _Probe:
    """A probe to all voters, and everything that waits for its outcome."""

    round: int
    index: int
    reads: list[Waiter]
    confirmations: list[asyncio.Future[int | None]]
    requests: list[tuple[int, int]]
    """For each request of a follower, the follower's id and the request's round number (its serial number)."""
    answers: set[int] = field(default_factory=set)


@dataclass
class _LeaderRequest:
    """A request to the leader, and the reads that wait for its reply."""

    round: int
    leader: int
    asked_at: float
    reads: list[Waiter]


class _Waiting[T]:
    """Futures that wait for the next probe or request. Cancelled futures are removed whenever the list doubles."""

    def __init__(self) -> None:
        self.futures: list[asyncio.Future[T]] = []
        self._sweep_above = _SWEEP_MIN

    def __len__(self) -> int:
        return len(self.futures)

    def add(self, futures: Iterable[asyncio.Future[T]]) -> None:
        self.futures += futures
        if len(self.futures) > self._sweep_above:
            self.futures = [future for future in self.futures if not future.done()]
            self._sweep_above = max(_SWEEP_MIN, 2 * len(self.futures))

    def take(self) -> list[asyncio.Future[T]]:
        """Removes all futures and returns those that are not done."""
        futures, self.futures = self.futures, []
        self._sweep_above = _SWEEP_MIN
        return [future for future in futures if not future.done()]


class Reads:
    """Lets reads wait until they are linearizable, and lets a leader check with a quorum that it still leads."""

    def __init__(
        self, core: Core, send: Send, retry_s: float, confirming_term: Callable[[], int]
    ) -> None:
        """A probe or request that gets no reply is sent again after `retry_s`.

        `confirming_term` returns the value of `interface.Consensus.confirming_term`.
        """
        self._core = core
        self._send = send
        self._retry_s = retry_s
        self._confirming_term = confirming_term
        # Each probe or request has a round number, which its reply repeats. The numbers begin at a random value, so
        # that a reply to a previous process of this member is not mistaken for a current one. A round number has 62
        # bits on the wire. The first number has only 61, which leaves room to count upwards.
        self._rounds = itertools.count(secrets.randbits(61))
        self._reads: _Waiting[bool] = _Waiting()
        self._confirmations: _Waiting[int | None] = _Waiting()
        self._requests: list[tuple[int, int]] = []
        self._probe: _Probe | None = None
        self._probed_at = 0.0
        self._leader_request: _LeaderRequest | None = None
        self._ready: list[tuple[int, int, Waiter]] = []
        self._sweep_ready_above = _SWEEP_MIN
        self._order = itertools.count()

    def add_read(self) -> Waiter:
        """Returns a future that yields True once all entries committed so far are applied, or False after `stop`."""
        waiter: Waiter = asyncio.get_running_loop().create_future()
        self._reads.add([waiter])
        return waiter

    def add_confirmation(self) -> asyncio.Future[int | None]:
        """Returns a future that yields the term in which this leader was confirmed, or None if it no longer leads."""
        waiter: asyncio.Future[int | None] = asyncio.get_running_loop().create_future()
        if self._core.leading:
            self._confirmations.add([waiter])
        else:
            waiter.set_result(None)
        return waiter

    def tick(self) -> None:
        """Sends the next probe or request, or repeats one that had no reply."""
        if not (
            self._reads.futures
            or self._confirmations.futures
            or self._requests
            or self._probe
            or self._leader_request
        ):
            return
        if self._core.leading:
            self._requeue_reads()
            if self._probe is None:
                self._start_probe()
            elif self._core.now() - self._probed_at > self._retry_s:
                self._send_probe(self._probe)
        else:
            self._request_index()

    def release(self) -> None:
        """Completes the reads whose index is applied."""
        while self._ready and self._ready[0][0] <= self._core.applied_index:
            _resolve(heapq.heappop(self._ready)[2], True)

    def leadership_ends(self) -> None:
        """Ends the waiting confirmations with the result None. Waiting reads go on waiting, for the next leader."""
        probe, self._probe = self._probe, None
        if probe is not None:
            self._reads.add(probe.reads)
            self._confirmations.add(probe.confirmations)
        for confirmation in self._confirmations.take():
            _resolve(confirmation, None)
        self._requests = []

    def peer_lost(self, member: int) -> None:
        """Called when a connection broke: a request that was sent to `member` may be lost."""
        if self._leader_request is not None and self._leader_request.leader == member:
            self._requeue_reads()

    def stop(self) -> None:
        """Ends all reads and confirmations."""
        self.leadership_ends()
        self._requeue_reads()
        for waiter in [*self._reads.take(), *(waiter for _, _, waiter in self._ready)]:
            _resolve(waiter, False)
        self._ready = []

    def is_confirmed_by(self, member: int, term: int) -> bool:
        """Whether this member leads `term`, has committed its no-op, and forms a quorum together with `member`."""
        core = self._core
        current = core.leading and term == core.term and core.noop_committed
        return current and core.is_voter(member) and core.is_quorum(1)

    def handle_request(self, member: int, round_: int) -> None:
        """Handles a follower's request. A member that does not lead ignores it: the follower will learn who leads."""
        if self._core.leading and self._requests.count((member, round_)) == 0:
            self._requests = [*self._requests[1 - _REQUESTS_MAX :], (member, round_)]

    def handle_probe_ack(self, member: int, round_: int) -> None:
        probe = self._probe
        if probe is None or probe.round != round_:
            return
        probe.answers.add(member)
        self._finish_probe(probe)

    def handle_reply(self, member: int, round_: int, index: int) -> None:
        request = self._leader_request
        if request is not None and (request.leader, request.round) == (member, round_):
            self._leader_request = None
            self._await_index(index, request.reads)

    def _start_probe(self) -> None:
        if not self._core.noop_committed:
            return
        reads, confirmations = self._reads.take(), self._confirmations.take()
        requests, self._requests = self._requests, []
        if not reads and not confirmations and not requests:
            return
        index = self._core.commit_index
        probe = _Probe(next(self._rounds), index, reads, confirmations, requests)
        self._probe = probe
        self._send_probe(probe)
        self._finish_probe(probe)

    def _send_probe(self, probe: _Probe) -> None:
        self._probed_at = self._core.now()
        message: Message = Probe(self._core.term, probe.round)
        for member in self._core.others:
            if member not in probe.answers:
                self._send(member, message)

    def _finish_probe(self, probe: _Probe) -> None:
        if not self._core.is_quorum(len(probe.answers)):
            return
        self._probe = None
        for confirmation in probe.confirmations:
            _resolve(confirmation, self._core.term)
        for member, round_ in probe.requests:
            self._send(member, ReadReply(round_, probe.index))
        self._await_index(probe.index, probe.reads)

    def _await_index(self, index: int, reads: Iterable[Waiter]) -> None:
        for waiter in reads:
            heapq.heappush(self._ready, (index, next(self._order), waiter))
        self.release()
        if len(self._ready) > self._sweep_ready_above:
            self._ready = [ready for ready in self._ready if not ready[2].done()]
            heapq.heapify(self._ready)
            self._sweep_ready_above = max(_SWEEP_MIN, 2 * len(self._ready))

    def _request_index(self) -> None:
        core, request = self._core, self._leader_request
        if request is not None and request.leader != core.leader:
            self._requeue_reads()
        elif request is not None and core.now() - request.asked_at > self._retry_s:
            # Repeat the request with the same round number, so that a late reply to the first attempt still counts.
            request.asked_at = core.now()
            self._send_request(request)
        if self._leader_request is not None or core.leader is None or core.leader == core.this:
            return
        reads = self._reads.take()
        if not reads:
            return
        request = _LeaderRequest(next(self._rounds), core.leader, core.now(), reads)
        if self._send_request(request):
            self._leader_request = request
        else:
            self._reads.add(reads)

    def _send_request(self, request: _LeaderRequest) -> bool:
        if term := self._confirming_term():
            return self._send(request.leader, ConfirmingReadRequest(request.round, term))
        return self._send(request.leader, ReadRequest(request.round))

    def _requeue_reads(self) -> None:
        """Gives up the open request to the leader, and queues its reads for the next request."""
        if self._leader_request is not None:
            self._reads.add(self._leader_request.reads)
            self._leader_request = None


def _resolve[T](waiter: asyncio.Future[T], result: T) -> None:
    if not waiter.done():
        waiter.set_result(result)
