"""Every backlog empties, whatever a request costs its target and however the target has failed."""

import json
from dataclasses import dataclass, field
from math import inf

import pytest
from structlog.testing import capture_logs

from coordinator.features.webhooks.backlog import Backlog, changes_in
from coordinator.features.webhooks.definitions import Progress
from coordinator.features.webhooks.sender import NotDelivered
from coordinator.node.reads import watches
from coordinator.state.commands import Put, Write
from coordinator.state.machine import StateMachine
from tests.unit.features.webhooks.changes import KEYS, limit, write
from tests.unit.state.workload import bundle

TIMEOUT_S = 10
OUTAGES = [400, 408, 413, 429, 500, 502, 503, 504, "timeout", "reset", "unreachable"]


@dataclass
class Model:
    """A target on a simulated clock, for which one key changes every second."""

    fixed_s: float = 0.05
    per_change_s: float = 0
    size_max: float = inf
    too_large: int | str = 413
    now_s: float = 1
    written: int = 0
    delivered: int = 0
    cuts: int = 0
    machine: StateMachine = field(default_factory=StateMachine)
    backlog: Backlog = field(default_factory=lambda: Backlog("id", lambda: Progress(0), 256 * 1024))

    def deliver(self, *outage):
        """Sends a request until it is accepted, as `Delivery` does. The first attempts fail as `outage` says."""
        if not self.backlog:
            self.now_s = max(self.now_s, self.written + 1)
            puts = [Write(Put(b"/a", b"%d" % n)) for n in range(self.written, int(self.now_s))]
            self.written += len(puts)
            for change in changes_in(self.machine.apply(bundle(puts)).batches):
                self.backlog.add(change)
        request, outage, times = self.backlog.next(), iter(outage), 0
        while how := next(outage, None) or self._answer(request):
            status = how if isinstance(how, int) else 0
            refusal = NotDelivered("", status, timed_out=how == "timeout", dropped=how == "reset")
            self.now_s += TIMEOUT_S * (how == "timeout")
            times += 1
            assert times < 20
            if refusal.may_be_size and (smaller := self.backlog.smaller(request, refusal, times)):
                request, times, self.cuts = smaller, 0, self.cuts + 1
            else:
                self.now_s += min(2 ** (times - 1), 60)
        self.backlog.remove(request)
        for event in json.loads(request.body)["events"]:
            assert event["changes"][0]["value"] == str(self.delivered)
            self.delivered += 1

    def _answer(self, request):
        cost_s = self.fixed_s + self.per_change_s * request.plan.count
        if len(request.body) > self.size_max:
            return self.too_large
        if cost_s > TIMEOUT_S:
            return "timeout"
        self.now_s += cost_s
        return None

    def catch_up(self, requests_max):
        for _ in range(requests_max):
            self.deliver()
            if self.now_s - self.delivered <= TIMEOUT_S + 1:
                return
        pytest.fail(f"{self.now_s - self.delivered:.0f} changes wait")


@pytest.mark.parametrize("fixed_s", [0.05, 3, 9.5])
def test_a_slow_target_that_answers_gets_no_smaller_requests(fixed_s):
    model = Model(fixed_s, now_s=600)
    model.catch_up(4)
    assert not model.cuts


@pytest.mark.parametrize("how", OUTAGES)
@pytest.mark.parametrize("fixed_s", [0.05, 3, 9.5])
def test_a_target_with_a_fixed_cost_catches_up_after_each_outage(fixed_s, how):
    model = Model(fixed_s, now_s=40)
    for attempts in (10, 3, 1, 2, 3, 6):
        model.deliver(*[how] * attempts)
        model.catch_up(16)


@pytest.mark.parametrize("between", range(6))
def test_an_outage_during_the_recovery_delays_it_only_briefly(between):
    model = Model(3, now_s=40)
    for _ in range(2):
        model.deliver(504, 504, 504)
        for _ in range(between):
            model.deliver()
    model.catch_up(14)


LIMITED = [
    {"per_change_s": 0.5},
    {"fixed_s": 4, "per_change_s": 0.2},
    *(
        {"fixed_s": 3, "size_max": 5_000, "too_large": how}
        for how in (400, 413, 500, 504, "timeout", "reset")
    ),
]


@pytest.mark.parametrize("target", LIMITED, ids=str)
@pytest.mark.parametrize("how", [500, 503, "timeout", "reset"])
def test_a_target_that_needs_small_requests_catches_up_after_an_outage(target, how):
    model = Model(**target, now_s=100)
    model.deliver(*[how] * 6)
    model.catch_up(100)


@pytest.mark.ci
@pytest.mark.parametrize("target", LIMITED, ids=str)
def test_larger_requests_are_tried_rarely_but_for_ever(target):
    model = Model(**target, now_s=6_000)
    for _ in range(100):
        model.deliver()
    assert model.backlog and model.cuts <= 9
    model.fixed_s, model.per_change_s, model.size_max = 3, 0, inf
    model.catch_up(64 + 20)


async def test_changes_that_lie_far_apart_in_history_share_a_request(stage, target, monkeypatch):
    monkeypatch.setattr(watches, "REPLAY_BATCHES", 4)
    first = stage.bus.nodes[0].state.revision + 1
    for number in range(20):
        await stage.put(f"/a/{number}", "")
        await stage.put("/other", "")
    await stage.create(target, **{"from": first})
    await target.wait()
    assert len(target.bodies[0]["events"]) == 20


async def test_a_cut_is_logged(stage, target):
    limit(target, 1_500, 413)
    with capture_logs() as logs:
        id = await stage.create(target, **{"from": await write(stage, KEYS[:3])})
        await stage.wait_accepted(1)
    assert {each["webhook"] for each in logs if "smaller request" in each["event"]} == {id}
