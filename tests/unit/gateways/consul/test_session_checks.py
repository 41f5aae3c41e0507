"""A session ends when one of its checks is critical or gone."""

import pytest

from tests.support.waiting import until


@pytest.mark.parametrize("failure", ["agent/check/fail/own", "agent/check/deregister/own"])
async def test_a_session_needs_its_checks(consul, failure: str) -> None:
    wanted = {"Checks": ["serfHealth", "own"], "LockDelay": "0s"}
    assert "Missing check 'own'" in (await consul.put("session/create", wanted)).text
    assert (await consul.put("agent/check/register", {"Name": "own", "TTL": "10m"})).status == 200
    assert "critical state" in (await consul.put("session/create", wanted)).text
    await consul.put("agent/check/pass/own")
    dependent = (await consul.put("session/create", wanted)).json["ID"]
    other = (await consul.put("session/create")).json["ID"]
    assert (await consul.put(f"kv/lock?acquire={dependent}")).json is True
    await consul.put(failure)
    await until(lambda: not consul.node.state.get(b"/consul/lock").session)
    assert [each["ID"] for each in (await consul.get("session/list")).json] == [other]


async def test_an_id_without_dashes_is_an_unknown_session(consul):
    assert (await consul.put(f"session/renew/{'1' * 36}")).status == 404
    assert (await consul.put(f"session/renew/{'x' * 36}")).status == 500
