"""Flags use the cluster's time, and a timestamp in the future does not delay them."""

import time

import pytest

from coordinator.node.health.clock import ClusterClock
from coordinator.settings.core import Limits
from coordinator.state.commands import UseVersion, encode_bundle
from coordinator.state.model import SET_BACK_VERSION
from tests.support.waiting import idle
from tests.unit.features.flags.conftest import Stage, open_stage
from tests.unit.features.flags.rollouts import history, rollout

YEAR_S = 365 * 86_400


async def test_a_step_is_taken_although_its_flag_is_stamped_in_the_future(tmp_path, monkeypatch):
    # Simulate a cluster whose upgrade is not finalized, so that its time can't be set back.
    monkeypatch.setattr("coordinator.state.stamp_time.SET_BACK_VERSION", 99)
    monkeypatch.setattr("coordinator.node.upkeep.time_correction.SET_BACK_VERSION", 99)
    async with open_stage(tmp_path, Limits(), "abc", rollouts=True) as stage:
        stage.bus.append(encode_bundle([], int((time.time() + YEAR_S) * 1000)))
        await stage.write("a", rollout=rollout(1, 10))
        await stage.wait_rollout("a", 10)
        assert stage.bus.nodes[0].clock.stamps_ahead_s > YEAR_S - 600


@pytest.mark.ci
async def test_no_step_is_taken_by_the_time_of_day(tmp_path, monkeypatch):
    async with open_stage(tmp_path, Limits(), "abc", rollouts=True) as stage:
        monkeypatch.setattr("coordinator.features.flags.rollouts.CHECK_S", 0.01)
        await stage.write("a", rollout=rollout(1, steps=[{"percent": 10, "after_s": 3600}]))
        monkeypatch.setattr(ClusterClock, "now_s", lambda _: time.time() + YEAR_S)
        await idle(0.15)
        assert history(stage, "a") == [(1, False)]


async def test_a_clock_that_was_behind_makes_no_flag_stale(stage: Stage):
    await stage.propose(UseVersion(SET_BACK_VERSION))
    await stage.write("a")
    stage.bus.append(encode_bundle([], int((time.time() - YEAR_S) * 1000)))
    await stage.bus.settle()
    assert not (await stage.ask("GET", "/api/v1/flags?stale_days=30")).json["flags"]


@pytest.mark.parametrize(("now_s", "value"), [(999, False), (1_001, True)])
async def test_rules_read_the_time_of_the_cluster(stage: Stage, monkeypatch, now_s, value):
    later = {">": [{"var": "$flagd.timestamp"}, 1_000]}
    await stage.write("a", targeting={"if": [later, "on", "off"]})
    monkeypatch.setattr(stage.bus.nodes[0].clock, "now_s", lambda: now_s)
    assert (await stage.evaluate("a")).json["value"] is value
    explained = (await stage.ask("POST", "/api/v1/flags/a/explain", {})).json
    assert (explained["value"], explained.get("when")) == (value, later if value else None)
