"""No caller may get another answer from a batch than from a single call.

Two *twins*, each a member on a loop of its own, get the same random calls in the same situations. One gets each call by
itself, and the other gets many in one write. Everything that clients and operators can observe must be equal.
"""

import asyncio
import gc
import math
import random
import re
import secrets
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from coordinator.access import tokens
from coordinator.errors import Status
from coordinator.state.commands import ChangePassword, GrantPermission, RevokePermission
from coordinator.state.machine import StateMachine
from coordinator_common import quota_keys
from tests.simulation.loop import simulated
from tests.support.clocks import WorkClock
from tests.support.wired_member import (
    APIS,
    ETCD,
    NATIVE,
    PERMISSIONS,
    PIPELINE,
    WINDOW_BYTES,
    Answer,
    Ask,
    Client,
    Member,
    use_up_the_turn,
    wired_member,
)

pytestmark = pytest.mark.virtual_clock

LIMITS = {
    "key_size_bytes_max": 200,
    "request_size_bytes_max": 700,
    "streams_max": 60,
    "proposals_max": 40,
    "pipeline_calls_max": 45,
    "pipeline_size_bytes_max": 4_000,
    "connection_unread_bytes_max": 20_000,
}
HOMES = {"ann": b"/a/", "bob": b"/b/", "eve": b"/a/", "root": b"/b/"}
TIMEOUT_S = 0.5


class Twin:
    """Plays the situations on one member, and notes all that can be observed."""

    def __init__(self, member: Member, clock: WorkClock, seed: int, *, singly: bool) -> None:
        self.member, self.bus, self.clock, self.singly = member, member.bus, clock, singly
        self.random = random.Random(seed)
        self.seen: list[tuple[str, Any]] = []
        self.outcomes: set[tuple[str, str, bool, str]] = set()
        """The API, the kind of call, whether it was in a batch, and the description of its end."""
        self._sent: list[tuple[Client, Answer]] = []
        self._name = ""
        self.api = NATIVE
        self.client: Client
        self.tokens: dict[str, str] = {}

    async def play(self) -> None:
        member, commit, loop = self.member, self.bus.commit, asyncio.get_running_loop()
        # As on a real disk, a write takes many turns of the loop. Otherwise, the number of turns would decide whether a
        # read sees a concurrent write, and both results are right.
        self.bus.commit = lambda: loop.call_later(0.0005, commit)
        await member.put(quota_keys.key_of(b"/a/few/", ""), b'{"keys": 2}')
        await member.put(quota_keys.key_of(b"", "bob"), b'{"writes_per_s": 4}')
        for number in range(3):
            await member.put(b"/a/large/%d" % number, bytes(3_000 * number + 200))
        self.tokens = {user: member.token(user) for user in HOMES}
        plan = [(situation, api) for situation in SITUATIONS for api in APIS]
        self.random.shuffle(plan)
        for situation, self.api in [*plan, (Twin.stop, NATIVE)]:
            self._name = f"{situation.__name__}, {self.api}"
            self.client = await member.connect()
            await situation(self)
            await self.look(0.05)
            member.release()
            # Both twins begin each situation at the same time, although one needs more turns of the loop.
            await self.look(math.ceil(loop.time() + 0.3) - loop.time())
            self._note_outcomes()
            for client in member.clients:
                client.end_pipeline()
            await self.look()
            member.assert_nothing_open()
            for client in member.clients:
                client.abort()

    def _note_outcomes(self) -> None:
        for client, answer in self._sent:
            status = "nothing" if answer.code is None else _STATUSES[answer.code]
            batched = self.member.was_batched(client, answer)
            text = f"{self._name.partition(',')[0]}: {status} {answer.message} {answer.details!r}"
            self.outcomes.add((answer.ask.api, answer.ask.kind, batched, text))
        self._sent.clear()

    async def look(self, after_s: float = 0.002) -> None:
        """Waits, and notes what can be observed then."""
        await asyncio.sleep(after_s)
        member, measures, shares = self.member, self.member.node.measures, self.member.node.shares
        statistics = member.server.statistics
        observed = {
            **{f"call {place}": replace(answer) for place, (_, answer) in enumerate(self._sent)},
            "digest": member.node.state.digest(),
            "audit": Counter(member.audited),
            "front": (statistics.calls_open, *statistics.ended, statistics.connections_stalled),
            "etcd": dict(member.handled),
            "reads": (measures.read.count, dict(measures.reads_failed)),
            "proposals": (measures.proposal.count, dict(measures.proposals_failed)),
            "open proposals": member.node.open_proposals,
            "shares": (dict(shares.refusals), dict(shares.quotas.refusals)),
            "pool": dict(member.users.calls.held),
        }
        member.audited.clear()
        self.seen += ((f"{self._name}: {what}", value) for what, value in observed.items())

    # --- calls ------------------------------------------------------------------------------------------

    def run_of(self, kind: str, count: int = 0, user: str = "ann", **fields: Any) -> list[Ask]:
        """Returns calls that are alike enough for a batch. Most are allowed."""
        pick, asks = self.random, []
        timeout_s = fields.pop("timeout_s", pick.choice((None, 5.0)))
        spread_s = pick.choice((0, 1e-6 if self.api != PIPELINE or timeout_s != 5 else 1e-3))
        for _ in range(count or pick.randint(3, 7)):
            ask = Ask(
                self.api,
                kind,
                HOMES[user] + b"%d" % pick.randrange(4),
                pick.randbytes(4),
                self.tokens[user],
                timeout_s and timeout_s - spread_s * pick.randrange(5),
                local=pick.random() < 0.3,
            )
            asks.append(replace(ask, **fields))
        return asks

    def both(self, **fields: Any) -> list[Ask]:
        """Returns gets and puts. The first gets are linearizable."""
        gets = self.run_of("range", 3, **fields | {"local": False}) + self.run_of("range", **fields)
        runs = [gets, self.run_of("put", **fields)]
        self.random.shuffle(runs)
        return runs[0] + runs[1]

    def send(self, asks: list[Ask], client: Client | None = None) -> list[Answer]:
        client, headers_first = client or self.client, self.random.random() < 0.5
        answers = client.send(asks, singly=self.singly, headers_first=headers_first)
        self._sent += ((client, answer) for answer in answers)
        return answers

    def give_up(self, answers: list[Answer]) -> None:
        """Resets some calls, or all, or disconnects."""
        way = self.random.random()
        if way < 0.2:
            self.client.abort()
        elif self.api == PIPELINE:
            self.client.end_pipeline()
        else:
            self.client.reset(each for each in answers if way < 0.4 or self.random.random() < 0.5)

    # --- situations -------------------------------------------------------------------------------------

    async def faulty_requests(self) -> None:
        revision = self.member.node.state.revision
        faults: list[dict[str, Any]] = [{"key": b"/b/0"}, {"key": b"/a/" + bytes(300)}]
        faults += [{"key": b""}, {"value": bytes(800)}, {"value": bytes(2_000)}]
        reads = [{"key": b"/a/large/2"}, {"key": b"/a/large/", "prefix": True}]
        reads += [{"key": b"/a/", "prefix": True}, {"key": b"/b/", "prefix": True}]
        reads += [{"min_revision": revision}, {"min_revision": revision + 1, "local": False}]
        writes = [{"key": b"/a/few/%d" % number} for number in range(4)]
        for kind, changes in (("range", faults + reads), ("put", faults + writes)):
            self.random.shuffle(changes)
            asks = []
            for change in changes:
                run = self.run_of(kind, 3, timeout_s=None)
                place = self.random.randrange(3)
                run[place] = replace(run[place], **change)
                asks += run
            self.send(asks)
            await self.look()

    async def mixture(self) -> None:
        for _ in range(2):
            asks = []
            for _ in range(5):
                kind = self.random.choice(("range", "range", "put", "put", "delete_range"))
                user = "ann" if self.api == PIPELINE else self.random.choice(list(HOMES))
                api = self.api if self.api == PIPELINE else self.random.choice((NATIVE, ETCD))
                asks += self.run_of(kind, self.random.randint(1, 5), user, api=api)
            self.send(asks)
            await self.look()

    async def malformed_message(self) -> None:
        asks = self.both()
        for place in self.random.sample(range(len(asks)), 2):
            asks[place] = replace(asks[place], malformed=True)
        self.send(asks)

    async def other_callers(self) -> None:
        """On a connection without a user, and then beside ann's calls, others ask for ann's keys."""
        for token in ("", "wrong", self.tokens["eve"]):
            for kind in ("range", "put"):
                self.client.end_pipeline()
                others = self.run_of(kind, token=token, timeout_s=5.0)
                own = self.run_of(kind, 3, timeout_s=5.0)
                self.send(others if self.api == PIPELINE else others + own + others)
                await self.look()

    async def ended_logins(self) -> None:
        member = self.member
        kind = tokens.Kind.ETCD if self.api == ETCD else tokens.Kind.NATIVE
        for token in (member.token("ann", 100, kind=kind), member.token("eve")):
            self.client.end_pipeline()
            self.send(self.both(token=token))
            await self.look(0.15)
            self.send(self.both(token=token))
            await self.look()
        await member.apply(ChangePassword("eve", "other"))
        self.send(self.both(token=token))
        self.tokens["eve"] = member.token("eve")

    async def write_rate(self) -> None:
        self.send(self.run_of("put", 9, "bob", value=bytes(100)))

    async def revoked_right(self) -> None:
        self.member.hold()
        self.member.offer(RevokePermission("ann", b"/a/", b"/a0"))
        self.send(self.both())
        await self.look()
        self.member.release()
        await self.look()
        await self.member.apply(GrantPermission("ann", PERMISSIONS["ann"]))

    async def crowd(self) -> None:
        """Calls wait until the shares of open calls, and then all of them, are used up."""
        self.member.hold()
        for user in ("ann", "ann", "ann", "ann", "bob", "root", "root"):
            client = self.client if user == "ann" else await self.member.connect()
            asks = self.run_of("range", self.random.randint(13, 14), user, local=False)
            self.send(asks, client)
            await self.look()

    async def guests(self) -> None:
        """Calls without a login fill the member, and must make room for ann's."""
        self.member.hold()
        for count, token in ((3, self.tokens["ann"]), (45, ""), (20, self.tokens["ann"])):
            self.send(self.run_of("range", count, token=token, local=False))
            await self.look()

    async def many_writes(self) -> None:
        self.member.hold()
        self.send(self.run_of("put", 36, timeout_s=None) + self.run_of("put", 11, timeout_s=None))

    async def large_writes(self) -> None:
        self.member.hold()
        self.send(self.run_of("put", 10, value=bytes(600)))

    async def cancellations(self) -> None:
        self.member.hold()
        answers = self.send(self.both())
        if self.api == PIPELINE or self.random.random() < 0.7:
            await self.look()
        self.give_up(answers)
        await self.look()
        self.send(self.both(), await self.member.connect())
        await self.look()
        self.member.clients[-1].abort()

    async def deadlines(self) -> None:
        self.member.hold()
        for kind in ("range", "put"):
            self.send(
                self.run_of(kind, timeout_s=TIMEOUT_S, local=False)
                + self.run_of(kind, timeout_s=5.0)
                + self.run_of(kind, timeout_s=TIMEOUT_S / 2)
                + self.run_of(kind, timeout_s=None)
            )
        await self.look(0.75 * TIMEOUT_S)
        await self.look(0.5 * TIMEOUT_S)

    async def no_majority(self) -> None:
        self.bus.quorum = False
        self.send(self.both(timeout_s=TIMEOUT_S) + self.run_of("range", timeout_s=5.0))
        await self.look(1.2 * TIMEOUT_S)
        self.bus.quorum = True
        await self.look(0.25)

    async def no_leader(self) -> None:
        self.bus.elect(None)
        self.send(self.both(needs_leader=True) + self.both())
        await self.look()
        self.bus.elect(self.random.choice((1, 2)))

    async def change_of_leader(self) -> None:
        self.member.hold()
        self.send(self.both())
        await self.look()
        if self.random.random() < 0.5:
            self.bus.lose()
        self.bus.elect(3 - self.bus.leader)

    async def stale_member(self) -> None:
        self.member.hold()
        self.send(self.both())
        await self.look()
        self.bus.make_stale(1, behind=True)
        self.send(self.both() + self.both(key=b"/b/0"))
        await self.look()
        self.member.release()
        await self.look()
        self.bus.make_current(1)

    async def slow_reader(self) -> None:
        self.client.set_window(0)
        for key in (b"/a/large/0", b"/a/large/1", b"/a/large/0", b"/b/0"):
            answers = self.send(self.run_of("range", 9, key=key, local=False))
            await self.look()
        if self.random.random() < 0.5:
            self.give_up(answers)
            await self.look()
        self.client.set_window(WINDOW_BYTES)

    async def busy_scheduler(self) -> None:
        for gives_up in (False, True):
            use_up_the_turn(self.clock)
            answers = self.send(self.run_of(self.random.choice(("range", "put"))))
            if gives_up:
                self.give_up(answers)
            await self.look()

    async def costly_reads(self) -> None:
        with pytest.MonkeyPatch.context() as patch:
            self.clock.charge(patch, StateMachine, "range", 0.0015)
            self.send(self.run_of("range", 12, key=b"/a/", prefix=True))
            await self.look()

    async def stop(self) -> None:
        self.member.hold()
        for self.api in APIS:
            self.send(self.both())
        await self.look()
        stopping = asyncio.create_task(self.member.server.stop(0.5))
        await self.look()
        for self.api in APIS:
            self.send(self.both())
        await self.look()
        await stopping


SITUATIONS: list[Callable[[Twin], Any]] = [
    Twin.faulty_requests,
    Twin.mixture,
    Twin.malformed_message,
    Twin.other_callers,
    Twin.ended_logins,
    Twin.write_rate,
    Twin.revoked_right,
    Twin.crowd,
    Twin.guests,
    Twin.many_writes,
    Twin.large_writes,
    Twin.cancellations,
    Twin.deadlines,
    Twin.no_majority,
    Twin.no_leader,
    Twin.change_of_leader,
    Twin.stale_member,
    Twin.slow_reader,
    Twin.busy_scheduler,
    Twin.costly_reads,
]
FRONT, GETS, PUTS, BOTH = (NATIVE, ETCD), ("range",), ("put",), ("range", "put")
IN_BATCHES = [
    ("faulty_requests: OK", APIS, BOTH),
    ("faulty_requests: PERMISSION_DENIED", APIS, BOTH),
    ("faulty_requests: INVALID_ARGUMENT", APIS, BOTH),
    ("the key's size", (NATIVE, PIPELINE), BOTH),
    ("the request's size|request is too large", APIS, PUTS),
    ("the quota of the prefix", APIS, PUTS),
    ("4 writes per second", APIS, PUTS),
    ("many_writes: RESOURCE_EXHAUSTED", APIS, PUTS),
    ("other_callers: PERMISSION_DENIED", APIS, BOTH),
    ("LOGIN_REQUIRED", (PIPELINE,), BOTH),
    ("revoked_right: PERMISSION_DENIED", APIS, BOTH),
    ("deadlines: DEADLINE_EXCEEDED", FRONT, GETS),
    ("deadlines: (UNKNOWN|UNAVAILABLE)", APIS, PUTS),
    ("no_majority: UNAVAILABLE", APIS, GETS),
    ("etcdserver: no leader", (ETCD,), BOTH),
    ("change_of_leader: OK", APIS, BOTH),
    ("stale_member: (UNKNOWN|UNAVAILABLE)", APIS, PUTS),
    ("can't keep up", (PIPELINE,), BOTH),
    ("cancellations: nothing", APIS, BOTH),
    ("costly_reads: OK", APIS, GETS),
    ("stop: UNAVAILABLE", FRONT, BOTH),
]
"""The ends that calls in batches must have had: a pattern, and for which APIs and kinds of calls."""
BESIDE_BATCHES = [
    ("holds its fair share of the streams", FRONT, GETS),
    ("Concurrent RPC limit", FRONT, GETS),
    ("ended a call without a login", FRONT, GETS),
    ("other_callers: UNAUTHENTICATED", FRONT, BOTH),
    ("ended_logins: UNAUTHENTICATED", FRONT, BOTH),
    ("can't keep up", (NATIVE,), BOTH),
]
"""The same for calls that arrived together, but must be served singly."""
_STATUSES = {0: "OK"} | {status.value: status.name for status in Status}


def played(seed: int, clock: WorkClock, *, singly: bool) -> Twin:
    async def play() -> Twin:
        async with wired_member(**LIMITS) as member:
            twin = Twin(member, clock, seed, singly=singly)
            await twin.play()
            return twin

    with pytest.MonkeyPatch.context() as patch, simulated() as loop:
        # The state and the replies contain random numbers, which must be the same for both twins.
        numbers = random.Random(seed)
        patch.setattr(secrets, "randbits", numbers.getrandbits)
        patch.setattr(secrets, "token_bytes", numbers.randbytes)
        twin = loop.run_until_complete(play())
        gc.collect(1)
        assert not loop.unhandled_errors
    return twin


@pytest.mark.parametrize(
    "seed", [1, 2, *(pytest.param(seed, marks=pytest.mark.full) for seed in range(3, 31))]
)
def test_batches_change_nothing_that_can_be_observed(seed, work_clock):
    single = played(seed, work_clock, singly=True)
    batched = played(seed, work_clock, singly=False)
    for alone, together in zip(single.seen, batched.seen, strict=True):
        assert together == alone
    assert not single.member.batches
    missing = [
        (api, kind, text)
        for in_batch, table in ((True, IN_BATCHES), (False, BESIDE_BATCHES))
        for text, apis, kinds in table
        for api in apis
        for kind in kinds
        if not any(
            outcome[:3] == (api, kind, in_batch) and re.search(text, outcome[3])
            for outcome in batched.outcomes
        )
    ]
    assert not missing
