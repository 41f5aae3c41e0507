"""A member that can't reach a webhook's target lets another one send the requests."""

import asyncio
import errno

import pytest
from aiohttp import web

from coordinator.features.webhooks import relay
from coordinator.features.webhooks.sender import Sender, sign
from coordinator.net.outbound.resolver import Outside
from coordinator.node.messages import RelayQuestion
from tests.support.waiting import until
from tests.unit.features.webhooks.conftest import open_stage


class Links:
    """Makes the connections of some members fail. The first member that tries is in charge of the webhook."""

    def __init__(self, stage, monkeypatch, fault, count=1):
        self.fault, self.count, self.tries = fault, count, []
        resolvers, real = [each.webhooks._resolver for each in stage.runners], Sender._post

        async def post(sender, *arguments):
            self.tries.append(member := resolvers.index(sender._resolver))
            if member not in [*dict.fromkeys(self.tries)][: self.count]:
                return await real(sender, *arguments)
            if self.fault is None:
                await asyncio.Future()
            raise self.fault

        monkeypatch.setattr(Sender, "_post", post)


@pytest.fixture
async def stage(tmp_path):
    async with open_stage(tmp_path, "abc", webhook_request_ms=300) as made:
        yield made


async def settled(stage, target):
    """Creates a webhook, and waits until the members have divided the slots."""
    id = await stage.create(target)
    await until(lambda: all(each.webhooks._assignment.held for each in stage.runners))
    await until(lambda: sum(len(each.webhooks._assignment.held) for each in stage.runners) == 64)
    return id


NO_ROUTE = OSError(errno.EHOSTUNREACH, "")


@pytest.mark.parametrize("count", [1, 2])
@pytest.mark.parametrize("fault", [NO_ROUTE, pytest.param(None, marks=pytest.mark.ci)], ids=repr)
async def test_a_broken_link_stops_no_webhook(stage, target, monkeypatch, fault, count):
    id = await settled(stage, target)
    links = Links(stage, monkeypatch, fault, count)
    await stage.put("/a/1", "1")
    request = await target.wait()
    key, headers = stage.runners[0].webhooks._webhooks[id].signing_key, request.headers
    stamp, body = int(headers["webhook-timestamp"]), await request.read()
    assert headers["webhook-signature"] == sign(key, headers["webhook-id"], stamp, body)
    await stage.wait_accepted(1)
    before = len(links.tries)
    await stage.put("/a/2", "2")
    await target.wait_values("1", "2")
    assert links.tries[before:] == links.tries[before - 1 : before], "the member is kept"


async def test_the_node_sends_itself_again_after_a_while(stage, target, monkeypatch):
    monkeypatch.setattr(relay, "RELAY_S", 0)
    await settled(stage, target)
    links = Links(stage, monkeypatch, NO_ROUTE)
    await stage.put("/a/1", "1")
    await stage.wait_accepted(1)
    links.count = 0
    await stage.put("/a/2", "2")
    await target.wait_values("1", "2")
    assert len(links.tries) == 3 and links.tries[0] == links.tries[2] != links.tries[1]


async def test_the_answer_to_another_member_counts(stage, target, monkeypatch):
    async def gone(request):
        return web.Response(status=410)

    id, target.answer = await settled(stage, target), gone
    Links(stage, monkeypatch, NO_ROUTE)
    await stage.put("/a/1", "1")
    await stage.wait_state(id, "paused")
    assert len(target.bodies) == 1


@pytest.mark.parametrize("fault", [OSError(errno.ECONNREFUSED, ""), Outside("no")], ids=repr)
async def test_no_member_is_asked_about_a_refusal_or_a_forbidden_target(
    stage, target, monkeypatch, fault
):
    await settled(stage, target)
    links = Links(stage, monkeypatch, fault)
    await stage.put("/a/1", "1")
    await until(lambda: len(links.tries) > 2)
    assert len({*links.tries}) == 1


async def test_a_member_sends_only_for_a_webhook_that_it_knows(stage, target):
    id = await settled(stage, target)
    changed = stage.runners[0].webhooks._webhooks[id].changed
    for webhook, revision, sent in (id, changed + 1, False), ("x", 1, False), (id, changed, True):
        question = RelayQuestion(webhook, revision, "id", b"{}")
        assert bool(await stage.bus.nodes[0].delegate(2, question, 10)) == sent
    assert target.bodies == [{}]
