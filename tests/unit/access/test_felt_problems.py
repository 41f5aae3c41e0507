"""`doctor` and the metrics report what teams feel, spare what is brief, and name nothing to strangers."""

import pytest

from coordinator.errors import RequestError
from coordinator.shares import recent_refusals
from coordinator.state.commands import SessionExpire
from coordinator_common.diagnosis import facts, rules
from tests.support.waiting import soon
from tests.unit.access.teams import HERE, sharing

CHECKS = "quotas", "services", "webhooks"


async def test_only_the_team_and_root_learn_its_problems():
    async def problems(user):
        found = (await teams.do(user, "GET", "/api/v1/cluster/findings")).json["findings"]
        return [each["problem"] for each in found if each["check"] in CHECKS]

    async def metrics():
        return (await teams.do("agent", "GET", "/metrics")).text

    async with sharing() as teams:
        assert 'share_refusals_total{resource="streams"} 0' in await metrics()
        pool = teams.node.shares.pool("streams", 100)
        for _ in range(71):
            pool.take("bank")
        assert not await problems("root")
        pool.take("bank")
        assert await problems("root") == [
            "The user bank is close to its fair share of the streams: it uses 72 of 80."
        ]
        with pytest.raises(RequestError):
            for _ in range(9):
                pool.take("bank")
        await teams.do(
            "bank", "PUT", "/api/v1/services/bank/1", {"address": HERE, "port": 80, "ttl_s": 600}
        )
        (instance,) = teams.catalog.service("bank")
        await teams.node.propose(
            SessionExpire(teams.node.consensus_status.term, (instance.session,)), soon()
        )
        await teams.settle()
        teams.node.measures.stuck_webhooks = lambda: [facts.StuckWebhook(id="1", owner="bank")]
        assert len(await problems("root")) == len(await problems("bank")) == 4
        assert not await problems("agent")
        for user in "agent", "":
            assert "bank" not in repr(await teams.hosted.access.node_of(user).examine(1))
        assert b"bank" not in await teams.call("agent", "coordinator.v1.Cluster/Examine")
        assert 'used_ratio{kind="share",name="",resource="streams"} 1' in await metrics()
        assert "bank" not in await metrics()


@pytest.mark.parametrize(("lasted_s", "severity"), [(50, "info"), (300, "warning")])
def test_brief_problems_are_no_warning(lasted_s, severity):
    vitals = facts.Vitals(tight_limits=(facts.TightLimit(refused_for_s=lasted_s),))
    cluster = facts.Examination(
        members=(facts.ExaminedMember(vitals=vitals),),
        failed_services=(facts.FailedService(down_s=lasted_s),),
        stuck_webhooks=(facts.StuckWebhook(failing_s=lasted_s),),
    )
    found = rules.diagnose(cluster, {}).findings
    assert [each.severity for each in found if each.check in CHECKS] == [severity] * 3


def test_programs_that_have_exited_and_receivers_that_have_unsubscribed_are_no_warning():
    cluster = facts.Examination(
        failed_services=(facts.FailedService(cause="connection_lost"),),
        stuck_webhooks=(facts.StuckWebhook(gone=True),),
    )
    found = rules.diagnose(cluster, {}).findings
    assert [each.severity for each in found if each.check in CHECKS] == ["info"] * 2


@pytest.mark.parametrize(
    ("resource", "unit_s"), [("keys", 5), ("writes_per_s", 1), ("open writes", 1)]
)
def test_refusals_are_forgotten_and_bounded(monkeypatch, resource, unit_s):
    monkeypatch.setattr(recent_refusals, "monotonic", lambda: now)
    refusals, now = recent_refusals.RecentRefusals(), 0
    for pause_s, lasted_s in (0, 0), (50, 50), (50, 100), (60, 0):
        now += pause_s * unit_s
        refusals.add(facts.TightLimit(resource=resource))
        assert [each.refused_for_s for each in refusals] == [lasted_s * unit_s]
    for number in range(100):
        refusals.add(facts.TightLimit(user=str(number), resource=resource))
    assert len([*refusals]) == recent_refusals.SERIES_MAX
    now += 60 * unit_s
    assert not [*refusals]
