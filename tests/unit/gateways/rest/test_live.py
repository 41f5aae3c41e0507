"""The current state and figures of the cluster."""

import pytest

from coordinator.gateways.rest.live import latency_of
from coordinator.metrics.measures import SHORT_S, Histogram
from tests.unit.gateways.rest.conftest import Rest


async def test_the_cluster(rest: Rest) -> None:
    found = (await rest.get("/cluster")).json
    assert [(each["name"], each["role"]) for each in found["members"]] == [
        ("a", "leader"),
        ("b", "follower"),
    ]
    assert found["leader"] == "a" and found["node"]["name"] == "b"
    assert found["members"][0]["lag"] == 0 and found["alarms"] == []


@pytest.mark.ci
async def test_samples_and_elections(rest: Rest) -> None:
    async with rest.events("/cluster/live") as events:
        name, past = await events.next()
        assert name == "start" and past["samples"] == []
        assert [each["leader"] for each in past["elections"]] in ([], ["a"])
        name, sample = await events.next()
        while name == "election":
            name, sample = await events.next()
        assert name == "sample"
        assert [(each["name"], each["lag"]) for each in sample["members"]] == [("a", 0), ("b", 0)]
        await rest.put("/keys/a", b"")
        rest.bus.elect(2)
        found = dict([await events.next() for _ in range(3)])
        assert found["election"]["leader"] == "b"
        assert found["sample"]["revision"] == 2
    async with rest.events("/cluster/live") as events:
        assert len((await events.next())[1]["samples"]) >= 2


def test_latency_of_the_writes_between_two_samples() -> None:
    measured, other = Histogram(SHORT_S), Histogram(SHORT_S)
    measured.observe(1.0, 1000)
    before = {1: tuple(measured.counts), 2: tuple(other.counts)}
    assert latency_of(before, before) is None
    measured.observe(0.0015, 98)
    other.observe(0.003, 2)
    found = latency_of(before, {1: measured.counts, 2: other.counts, 3: measured.counts})
    assert found is not None
    assert found.p50 == pytest.approx(1.5, abs=0.1) and 2 < found.p99 < 4
    # The counters of a restarted member begin again.
    assert latency_of({1: measured.counts}, {1: other.counts}) is None
