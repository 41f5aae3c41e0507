"""Streams the cluster's statistics once a second, and elections as they happen.

A node collects the statistics once for all its clients.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Mapping, Sequence
from typing import Annotated

from aiohttp import web
from msgspec import Meta, Struct
from msgspec.structs import replace

from coordinator.audit.entries import format_time
from coordinator.gateways.rest.cluster import Role, role_of
from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.endpoints import Endpoint
from coordinator.http_framework.server_sent_events import EVENT_STREAM, event, send_events
from coordinator.metrics.measures import SHORT_S
from coordinator.node.interface import MemberStatus, Node
from coordinator.node.messages import Figures

SAMPLE_S = 1.0
LOOK_S = 0.1
"""How often a starting node checks whether it knows a leader yet."""
UNASKED_SAMPLES_MAX = 10
"""The maximum number of consecutive samples that are taken without asking the other members for statistics.

Their last replies are reused only while no client listens and the cluster's status is unchanged.
"""
REPLY_S = 0.25
"""How long other members may take to send their statistics."""
SAMPLES_KEPT = 300
ELECTIONS_KEPT = 20
EVENTS_KEPT = 10
"""The number of recent events that are buffered, so that a slow client can catch up."""


class Latency(Struct, kw_only=True):
    """How long writes took, in milliseconds, on all members."""

    p50: float
    p99: float


class LiveMember(Struct, kw_only=True):
    """The statistics of one member. The optional fields are null if the member does not reply."""

    name: str
    role: Role
    connected: bool
    applied: int | None = None
    lag: int | None = None
    watches: int | None = None
    version: str | None = None
    uptime_s: int | None = None


class Sample(Struct, kw_only=True):
    """The statistics of the cluster at one moment."""

    time: str
    term: int
    leader: str
    revision: int
    keys: int
    sessions: int
    commits_per_s: Annotated[
        float, Meta(description="The number of new revisions per second since the previous sample.")
    ]
    latency_ms: Annotated[
        Latency | None,
        Meta(
            description="The latency of the writes since the previous sample, or null if there were no writes."
        ),
    ]
    members: list[LiveMember]


class Election(Struct, kw_only=True):
    """A change of the leader, as the node that replies saw it."""

    time: str
    term: Annotated[
        int, Meta(description="The term of the new leader, or of the leader that was lost.")
    ]
    leader: Annotated[
        str,
        Meta(
            description="The name of the new leader. It is empty if the node has lost its leader."
        ),
    ]
    first: Annotated[
        bool,
        Meta(
            description="Whether this is the first leader that the node saw after its start. That leader may have "
            "been elected long before `time`."
        ),
    ] = False


class Past(Struct, kw_only=True):
    """The recent samples of the cluster's statistics, and the recent leader elections, oldest first."""

    samples: list[Sample]
    elections: list[Election]


class LiveFigures:
    """Samples the cluster's statistics, and streams them to all clients of `/cluster/live`."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._samples: deque[Sample] = deque(maxlen=SAMPLES_KEPT)
        self._elections: deque[Election] = deque(maxlen=ELECTIONS_KEPT)
        self._events: deque[bytes] = deque(maxlen=EVENTS_KEPT)
        self._sent = 0
        """The number of events so far."""
        self._news = asyncio.Event()
        self._followers = 0
        self._revision = 0
        self._writes: Mapping[int, Sequence[int]] = {}

    @property
    def endpoints(self) -> tuple[Endpoint, ...]:
        """The HTTP endpoints that this object serves."""
        return (
            Endpoint(
                "GET", "/cluster/live", self.follow, about_node=True, media_types=(EVENT_STREAM,)
            ),
        )

    async def follow(self, call: HttpCall) -> web.StreamResponse:
        """Streams the statistics of all members once a second, and elections as they happen, as Server-Sent Events.

        The first event, `start`, has the samples of the last five minutes and the recent elections. `sample` and
        `election` events follow.
        """
        self._followers += 1
        try:
            return await send_events(call, self._follow(), for_state=False)
        finally:
            self._followers -= 1

    async def _follow(self) -> AsyncGenerator[bytes]:
        yield event("start", Past(samples=list(self._samples), elections=list(self._elections)))
        position = self._sent
        while True:
            if position == self._sent:
                await self._news.wait()
            missed = min(self._sent - position, len(self._events))
            position = self._sent
            if missed:
                yield b"".join(list(self._events)[-missed:])

    async def run(self) -> None:
        """Collects samples and elections until the task is cancelled."""
        while self._node.consensus_status.leader is None and not self._node.freshness.is_stale():
            # Take no samples yet, because the node is still loading its state from disk.
            await asyncio.sleep(LOOK_S)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._take_samples())
            while True:
                self._look_for_election()
                await self._node.leadership_change()

    async def _take_samples(self) -> None:
        node, loop = self._node, asyncio.get_running_loop()
        sampled_at = loop.time()
        self._revision = node.state.revision
        figures: Mapping[int, Figures] = {}
        asked_in: object = None
        unasked = 0
        while True:
            await asyncio.sleep(sampled_at + SAMPLE_S - loop.time())
            now = loop.time()
            elapsed_s, sampled_at = now - sampled_at, now
            # Look for a new leader at each sample, too, because a member that has just joined learns the leader's name
            # only after the election.
            self._look_for_election()
            situation = node.consensus_status, node.members()
            if self._followers or situation != asked_in or unasked >= UNASKED_SAMPLES_MAX:
                figures, asked_in, unasked = await node.figures(REPLY_S), situation, 0
            else:
                unasked += 1
                figures = {
                    member: replace(found, uptime_ms=found.uptime_ms + round(1000 * elapsed_s))
                    for member, found in figures.items()
                }
            sample = self._sample(figures, elapsed_s)
            self._samples.append(sample)
            if self._followers:
                self._publish(event("sample", sample))

    def _publish(self, encoded: bytes) -> None:
        self._events.append(encoded)
        self._sent += 1
        news, self._news = self._news, asyncio.Event()
        news.set()

    def _look_for_election(self) -> None:
        term, leader = self._node.term, self._leader_name()
        last = self._elections[-1] if self._elections else None
        if leader:
            if last is None or (last.term, last.leader) != (term, leader):
                self._record(term, leader)
        elif last is not None and last.leader and self._is_lost(last):
            self._record(last.term, "")

    def _is_lost(self, elected: Election) -> bool:
        """Returns whether the node, which knows no leader now, has lost the leader of `elected`.

        A leader that hands over is not lost: a new term begins while it is still connected, and soon has a leader.
        """
        node = self._node
        connected = any(m.connected and m.peer.name == elected.leader for m in node.members())
        return node.term == elected.term or not connected or node.freshness.is_stale()

    def _record(self, term: int, leader: str) -> None:
        time = format_time(self._node.clock.now_ms())
        election = Election(time=time, term=term, leader=leader, first=not self._elections)
        self._elections.append(election)
        self._publish(event("election", election))

    def _leader_name(self) -> str:
        return next((m.peer.name for m in self._node.members() if m.leader), "")

    def _sample(self, figures: Mapping[int, Figures], elapsed_s: float) -> Sample:
        node, state = self._node, self._node.state
        commit_index = node.consensus_status.commit_index
        writes = {member: found.writes for member, found in figures.items()}
        latency = latency_of(self._writes, writes)
        commits = max(state.revision - self._revision, 0)
        self._writes, self._revision = writes, state.revision
        members = [
            _describe(member, figures.get(member.peer.id), commit_index)
            for member in node.members()
        ]
        return Sample(
            time=format_time(self._node.clock.now_ms()),
            term=node.term,
            leader=self._leader_name(),
            revision=state.revision,
            keys=state.key_count,
            sessions=state.session_count,
            commits_per_s=round(commits / elapsed_s, 1),
            latency_ms=latency,
            members=members,
        )


def _describe(member: MemberStatus, figures: Figures | None, commit_index: int) -> LiveMember:
    found = LiveMember(
        name=member.peer.name,
        role=role_of(leader=member.leader, voter=member.peer.voter),
        connected=member.connected,
    )
    if figures is not None:
        found.applied = figures.applied_index
        found.lag = max(commit_index - figures.applied_index, 0)
        found.watches = figures.watches
        found.version = figures.version
        found.uptime_s = figures.uptime_ms // 1000
    return found


def latency_of(
    before: Mapping[int, Sequence[int]], after: Mapping[int, Sequence[int]]
) -> Latency | None:
    """Returns the latency of the writes between two samples.

    `before` and `after` map each member to its histogram of write durations, with the buckets `SHORT_S`.
    """
    counts = [0] * (len(SHORT_S) + 1)
    for member, total in after.items():
        earlier = before.get(member)
        # Skip a member that is missing in the earlier sample, because all its past writes would be attributed to this
        # interval. Also skip a member whose counters were reset by a restart.
        if earlier is None or len(total) != len(counts) or sum(earlier) > sum(total):
            continue
        for place, count in enumerate(total):
            counts[place] += count - earlier[place]
    if not sum(counts):
        return None
    return Latency(p50=_percentile(counts, 0.5), p99=_percentile(counts, 0.99))


def _percentile(counts: Sequence[int], share: float) -> float:
    """Returns the quantile `share` of a histogram in milliseconds, interpolating linearly within a bucket."""
    wanted, low = share * sum(counts), 0.0
    for count, high in zip(counts, (*SHORT_S, SHORT_S[-1]), strict=True):
        if count and wanted <= count:
            return float(round((low + (high - low) * wanted / count) * 1000, 2))
        wanted -= count
        low = high
    return round(low * 1000, 2)
