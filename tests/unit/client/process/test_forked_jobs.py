"""A worker that forks for each job, whose children end without closing anything."""

import collections
import random

import pytest

from coordinator_client import (
    Balancer,
    ConsistentHash,
    LeastOutstanding,
    PowerOfTwo,
    RoundRobin,
    Weighted,
    ZoneFirst,
)
from coordinator_client._services import balancing
from coordinator_client._services.grpc_channels.subchannels import SubchannelTable
from tests.unit.client.children import in_child
from tests.unit.client.services.grpc_channels.echoes import instance
from tests.unit.client.stage import definition

POLICIES = [RoundRobin, Weighted, LeastOutstanding, PowerOfTwo, ConsistentHash]


@pytest.mark.ci
@pytest.mark.parametrize("make", POLICIES)
def test_jobs_reach_all_instances_with_every_policy(make):
    instances = tuple(instance(name, 1, zone="z") for name in "abc")
    balancer = Balancer(lambda: instances, ZoneFirst("z", make()))
    balancer.pick().done()
    reached = set()
    for _ in range(100):
        reached.add(in_child(lambda: balancer.pick().instance.id))
        if len(reached) == 3:
            return
    pytest.fail(f"the jobs reached only {reached}")


@pytest.mark.parametrize(
    "weights", [(4, 3, 3), (5, 0, 2, 1), (50, 50, 1), (100, 10, 10, 7)], ids=str
)
def test_short_jobs_together_follow_the_weights(weights, monkeypatch):
    monkeypatch.setattr(balancing, "random", random.Random(1))
    instances = tuple(instance(str(n), 1, weight=weight) for n, weight in enumerate(weights))
    policies = [Weighted() for _ in range(3000)]
    for _ in range(3):
        found = collections.Counter(each.choose(instances, len, b"").id for each in policies)
        for number, weight in enumerate(weights):
            expected = len(policies) * weight / sum(weights)
            assert abs(found[str(number)] - expected) <= 4 * expected**0.5


@pytest.mark.usefixtures("front_only")
def test_the_parent_reports_the_flags_that_its_jobs_evaluate(blocking):
    for name in ("by-a-job", "by-a-grandchild", "unused"):
        blocking.put(f"/flags/{name}", definition(True))
    with blocking.flags() as flags:
        assert in_child(lambda: flags.get("by-a-job", False))
        assert in_child(lambda: in_child(lambda: flags.get("by-a-grandchild", False)))
    reported = blocking.range("/flags-evaluated/", prefix=True).kvs
    assert [each.name.rpartition("/")[2] for each in reported] == ["by-a-grandchild", "by-a-job"]


def test_the_first_connection_of_a_grpc_channel_follows_the_weights(monkeypatch):
    monkeypatch.setattr(balancing, "random", random.Random(1))
    instances = [instance(str(weight), 1, weight=weight) for weight in (0, 1, 9)]
    first = [SubchannelTable("echo").update(instances)[0][0].instance.id for _ in range(500)]
    assert "0" not in first and 25 < first.count("1") < 75
