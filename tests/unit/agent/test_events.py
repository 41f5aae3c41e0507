"""The watches and callers of an agent get each event of their host once."""

import asyncio
import json

import pytest

from coordinator.agent.events import Events
from coordinator.agent.registry import Registry
from tests.support.waiting import until


@pytest.mark.ci
async def test_old_events_reach_no_handler(consul, agent, tmp_path):
    file = tmp_path / "events"
    watch = {"type": "event", "handler": f"cat >>{file}"}
    agent.write("watches", watches=[watch])

    async def handles(name, *wanted):
        def names():
            lines = file.read_text().splitlines() if file.exists() else []
            return [event["Name"] for line in lines for event in json.loads(line)]

        await consul.put(f"event/fire/{name}")
        await until(lambda: name in names())
        assert names() == [*wanted, name]

    await consul.put("event/fire/before")
    async with agent.running():
        await consul.put("event/fire/for-web?service=web")
        await handles("a")
        await agent.put("agent/service/register", {"Name": "web", "Tags": ["blue"]})
        await consul.put("event/fire/for-red?service=web&tag=red")
        await consul.put("event/fire/for-blue?service=web&tag=blue")
        await handles("b", "a", "for-blue")
        listed = (await agent.get("event/list")).json
        assert [event["Name"] for event in listed] == ["a", "for-blue", "b"]
        agent.write("watches", watches=[watch | {"handler": f"cat  >>{file}"}])
        await agent.put("agent/reload")
        await handles("c", "a", "for-blue", "b")
    async with agent.running():
        empty = await agent.get("event/list")
        assert empty.json == []
        waiting = asyncio.create_task(agent.get(f"event/list?index={empty.index}"))
        await consul.put("event/fire/other?node=web")
        await handles("d", "a", "for-blue", "b", "c")
        assert [event["Name"] for event in (await waiting).json] == ["d"]


def test_without_a_revision_at_the_start_the_first_result_is_old():
    filters = dict.fromkeys(("NodeFilter", "ServiceFilter", "TagFilter"), "")
    old, new = ({"ID": id, "LTime": at, **filters} for id, at in (("a", 9), ("b", 3)))
    select = Events("db1", Registry, lambda: 0).of_watch("")
    assert (select([old]), select([old, new])) == ([], [new])


@pytest.mark.parametrize(
    ("target", "status"),
    [("_rexec", 501), ("a?tag=t", 500), ("a?node=(", 500), ("a?service=s&tag=(", 500)],
)
async def test_an_event_that_would_not_do_its_job_is_refused(consul, target, status):
    assert (await consul.put(f"event/fire/{target}")).status == status
    assert (await consul.get("event/list")).json == []
