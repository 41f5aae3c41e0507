"""Webhook requests are made smaller until the target accepts them, and a retried request keeps its id and body."""

import asyncio
import json

import pytest
from aiohttp import web

from coordinator.features.webhooks.definitions import progress_key
from coordinator_common.webhook_keys import definition_key
from tests.support.waiting import until
from tests.unit.features.webhooks.changes import KEYS, changes_in, limit, write
from tests.unit.features.webhooks.conftest import open_stage


async def resume(stage, id):
    await stage.ask("PATCH", f"/{id}", {"paused": False})


async def restart(stage, id):
    stage.runners[0].webhooks._write = lambda *_: asyncio.sleep(0, False)
    await stage.runners[0].stop()
    stage.runners[0] = stage.make_runner(0)
    stage.runners[0].start()


async def test_revisions_are_combined_up_to_64_kib_but_not_split(stage, target):
    first = await write(stage)
    await write(stage, together=True, size=2_000)
    await stage.create(target, **{"from": first})
    assert 60_000 < (await target.wait()).content_length <= 64 * 1024
    await until(lambda: len(target.values()) == 2 * len(KEYS))
    assert len(changes_in(target.bodies[-1])) == len(KEYS) and "partial" not in str(target.bodies)


@pytest.mark.parametrize("together", [False, True])
@pytest.mark.parametrize(
    "how", [413, 400, 504, "reset", pytest.param("timeout", marks=pytest.mark.full)]
)
async def test_a_request_that_is_too_large_is_cut(tmp_path, target, how, together):
    async with open_stage(tmp_path, webhook_request_ms=1_000) as stage:
        accepted = limit(target, 10_000, how)
        await stage.create(target, **{"from": await write(stage, together=together)})
        await until(lambda: len(accepted) >= len(KEYS), 30)
        assert [change["key"] for change in accepted] == KEYS
        assert "truncated" not in str(accepted)
        assert ("partial" in str(target.bodies)) == together


async def test_only_a_value_that_was_refused_alone_is_truncated(stage, target):
    accepted = limit(target, 100_000, 413)
    first = await write(stage, ["/a/large"], size=150_000)
    await write(stage, KEYS[:2], together=True, size=90_000)
    await stage.create(target, **{"from": first})
    await until(lambda: len(accepted) == 3)
    assert ["truncated" in change for change in accepted] == [True, False, False]


@pytest.mark.parametrize("status", [401, 500, 502, 503])
async def test_an_outage_splits_no_revision(stage, target, status):
    limit(target, 0, status)
    await stage.create(target, **{"from": await write(stage, together=True)})
    assert len({(await target.wait()).headers["webhook-id"] for _ in range(8)}) == 1


@pytest.mark.parametrize("how", [400, 504, "reset"])
async def test_an_outage_truncates_no_value(stage, target, how):
    limit(target, 0, how)
    await stage.create(target, **{"from": await write(stage, ["/a/large"], size=150_000)})
    assert len({(await target.wait()).headers["webhook-id"] for _ in range(8)}) == 1


async def test_a_part_keeps_its_id_after_an_idle_time(tmp_path, target):
    async with open_stage(tmp_path, webhook_body_bytes_max=2_000) as stage:
        id = await stage.create(target)
        delivered = await write(stage, ["/a/first", "/other"])

        def saved_revision():
            kv = stage.bus.nodes[0].state.get(progress_key(id))
            return json.loads(kv.value)["revision"] if kv else 0

        await until(lambda: saved_revision() > delivered)
        target.answer = target.refuse
        await write(stage, KEYS[:6], together=True)
        await stage.wait_state(id, "failing")
        await restart(stage, id)
        target.answer = target.accept
        await until(lambda: KEYS[5] in str(target.bodies))
        assert len({str(body) for body in target.bodies if KEYS[0] in str(body)}) == 1


async def test_requests_grow_again(stage, target):
    accepted = limit(target, 1_500, 413)
    await stage.create(target, **{"from": await write(stage)})
    await until(lambda: accepted)
    target.answer = target.accept
    target.bodies.clear()
    await until(lambda: any(len(body["events"]) > 3 for body in target.bodies))


@pytest.mark.parametrize("interrupt", [resume, restart])
@pytest.mark.parametrize("together", [False, True])
async def test_a_target_that_skips_known_ids_gets_each_change_once(
    stage, target, interrupt, together
):
    bodies, written = {}, KEYS[:20]

    async def answer(request):
        if request.content_length > 5_000:
            return web.Response(status=413)
        new = request.headers["webhook-id"] not in bodies
        bodies[request.headers["webhook-id"]] = await request.json()
        if new and len(bodies) in (2, 4, 5):
            written.append(f"/a/later{len(bodies)}")
            await write(stage, written[-1:])
            await interrupt(stage, target.bodies[0]["webhook"])
        return web.Response()

    target.answer = answer
    await stage.create(target, **{"from": await write(stage, written, together=together)})
    await until(lambda: "/a/later5" in str(bodies))
    assert [change["key"] for change in changes_in(*bodies.values())] == written


async def test_a_failed_request_of_an_older_release_is_repeated_unchanged(stage, target):
    target.answer = target.refuse
    id = await stage.create(target, **{"from": await write(stage, KEYS[:3])})
    await stage.wait_state(id, "failing")
    await stage.runners[0].stop()
    progress = json.loads(stage.bus.nodes[0].state.get(progress_key(id)).value)
    progress.pop("request", None)
    await stage.put(progress_key(id).decode(), json.dumps(progress))
    await stage.put("/a/later", "later")
    target.answer = target.accept
    await restart(stage, id)
    await until(lambda: "later" in target.values())
    assert target.bodies[-2] == target.bodies[0] and len(changes_in(target.bodies[-1])) == 1


async def test_a_new_selection_skips_nothing_of_a_split_revision(tmp_path, target):
    async with open_stage(tmp_path, webhook_body_bytes_max=2_000) as stage:
        others = [f"/b/{number}" for number in range(6)]

        async def answer(request):
            return web.Response(status=503 if KEYS[3] in await request.text() else 200)

        target.answer = answer
        first = await write(stage, KEYS[:6] + others, together=True)
        id = await stage.create(target, **{"from": first})
        await stage.wait_state(id, "failing")
        definition = json.loads(stage.bus.nodes[0].state.get(definition_key(id)).value)
        await stage.put(definition_key(id).decode(), json.dumps(definition | {"prefix": "L2Iv"}))
        await until(lambda: [each["key"] for each in changes_in(*target.bodies)][-6:] == others)


async def test_a_request_waits_for_its_plan_only_for_some_attempts(stage, target):
    received = []
    stage.runners[0].webhooks._write = lambda *_: asyncio.sleep(0, received.append(target.values()))
    await stage.create(target)
    await stage.put("/a/1", "1")
    await target.wait_values("1")
    assert received[:3] == [[]] * 3
    await stage.put("/a/2", "2")
    await target.wait_values("1", "2")
