"""Targets for Prometheus's HTTP service discovery."""

from tests.unit.gateways.rest.conftest import Rest


async def test_targets(rest: Rest) -> None:
    assert (await rest.get("/prometheus/targets")).json == []
    fields = {"tags": ["a", "b"], "metadata": {"team.name": "x"}, "ports": {"metrics": 9100}}
    await rest.put("/services/web/1", {"address": "::1", "port": 80, "zone": "eu", **fields})
    await rest.put("/services/db/2", {"address": "127.0.0.1", "port": 81, "state": "critical"})
    reply = await rest.get("/prometheus/targets?service=web")
    assert reply.headers["Content-Type"] == "application/json"
    labels = {
        "service": "web",
        "instance": "1",
        "address": "::1",
        "state": "passing",
        "tags": ",a,b,",
        "zone": "eu",
        "version": "",
        "port_metrics": "9100",
        "metadata_team_name": "x",
    }
    named = {f"__meta_coordinator_{name}": value for name, value in labels.items()}
    assert reply.json == [{"targets": ["[::1]:80"], "labels": named}]
    for query, targets in {
        "": ["127.0.0.1:81", "[::1]:80"],
        "?healthy=true": ["[::1]:80"],
        "?tag=c": [],
        "?port=metrics": ["[::1]:9100"],
    }.items():
        groups = (await rest.get(f"/prometheus/targets{query}")).json
        assert [target for group in groups for target in group["targets"]] == targets
