"""Tests how a webhook handles responses: it lists each delivery, obeys `Retry-After`, and pauses at status 410."""

import asyncio
import time
from datetime import datetime
from email.utils import formatdate

import msgspec
import pytest
from aiohttp import web

from coordinator.features.webhooks.definitions import (
    DELIVERIES_MAX,
    new_secret,
    progress_key,
)
from coordinator.features.webhooks.sender import retry_after_s, sign
from coordinator.state.commands import GrantPermission, Put, Write
from coordinator.state.model import Access, Permission
from coordinator_common.webhook_keys import Definition, definition_key
from tests.support.waiting import idle, soon, until
from tests.unit.features.webhooks.conftest import open_stage

DATE = "Sun, 06 Nov 1994 08:49:07 GMT"


def answering(status, retry_after=""):
    async def answer(request):
        headers = {"Retry-After": retry_after} if retry_after else {}
        return web.Response(status=status, headers=headers)

    return answer


async def shown_when(stage, id, condition, **headers):
    async def holds():
        shown[:] = [await stage.ask("GET", f"/{id}", **headers)]
        return bool(condition(shown[0]))

    shown = []
    await until(holds)
    return shown[0]


@pytest.mark.parametrize(
    ("value", "seconds"),
    [
        (" 120 ", 120),
        ("9" * 5_000, float("inf")),
        # The three forms of RFC 9110, section 5.6.7.
        ("Sun, 06 Nov 1994 08:49:37 GMT", 30),
        ("Sunday, 06-Nov-94 08:49:37 GMT", 30),
        ("Sun Nov  6 08:49:37 1994", 30),
        ("Sun, 06 Nov 1994 08:00:00 GMT", 0),
        *((value, 0) for value in ("", "-5", "nan", "²", "soon", "Sun, 31 Feb 1994 08:49:37 GMT")),
    ],
    ids=lambda value: str(value)[:30],
)
def test_forms_of_retry_after(value, seconds):
    assert retry_after_s({"Retry-After": value, "Date": DATE}) == seconds


def test_without_a_date_our_clock_is_used():
    value = formatdate(time.time() + 7_200, usegmt=True)
    assert 7_000 < retry_after_s({"Retry-After": value}) <= 7_200


@pytest.mark.ci
async def test_the_last_requests_are_listed_each_once(stage, target):
    id = await stage.create(target)
    revisions = []
    for number in range(DELIVERIES_MAX + 1):
        revisions.append(await stage.put("/a/1", str(number)))
        await target.wait()
    await stage.wait_accepted(len(revisions))
    target.answer = target.refuse
    revisions.append(await stage.put("/a/1", "last"))
    newest = (await stage.wait_state(id, "failing"))["deliveries"][0]
    assert (newest["accepted"], newest["status"], newest["error"]) == (False, 503, "status 503")
    target.answer = target.accept
    found = (await stage.wait_state(id, "active"))["deliveries"]
    assert [each["revision"] for each in found] == revisions[::-1][:DELIVERIES_MAX]
    assert all(each["accepted"] and each["status"] == 200 for each in found)
    assert [each["attempts"] for each in found[:2]] == [target.values().count("last"), 1]


async def test_a_request_is_repeated_after_the_pause_that_was_asked_for(tmp_path, target):
    async with open_stage(tmp_path, webhook_retry_after_ms_max=300) as stage:
        times = []

        async def answer(request):
            times.append(asyncio.get_running_loop().time())
            return web.Response(status=429, headers={"Retry-After": "86400"})

        target.answer = answer
        await stage.create(target)
        await stage.put("/a/1", "1")
        await target.wait_values("1", "1")
        assert times[1] - times[0] >= 0.29


@pytest.mark.ci
async def test_a_wait_outlasts_its_node_until_the_webhook_is_resumed(stage, target):
    target.answer = answering(503, "1800")
    id = await stage.create(target)
    await stage.put("/a/1", "1")
    shown = await stage.wait_state(id, "failing")
    assert 1_500 < datetime.fromisoformat(shown["retry"]).timestamp() - time.time() <= 1_801
    target.answer = target.accept
    await stage.runners[0].stop()
    stage.runners[0] = stage.make_runner(0)
    stage.runners[0].start()
    await until(lambda: id in stage.metrics[0].failing)
    await idle(0.2)
    assert target.values() == ["1"]
    assert "retry" not in await stage.ask("PATCH", f"/{id}", {"paused": False})
    await target.wait_values("1", "1")


@pytest.mark.ci
async def test_410_pauses_a_webhook_and_loses_nothing(stage, target):
    target.answer = answering(410)
    id = await stage.create(target)
    await stage.put("/a/1", "1")
    shown = await stage.wait_state(id, "paused")
    assert (shown["gone"], shown["error"]) == (True, "status 410")
    await until(lambda: len(stage.metrics[0].gone) == 1 and not stage.metrics[0].failing)
    assert target.values() == ["1"]
    await stage.put("/a/2", "2")
    target.answer = target.accept
    assert "gone" not in await stage.ask("PATCH", f"/{id}", {"paused": False})
    await target.wait_values("1", "1", "2")
    assert len(stage.metrics[0].gone) == 0


async def test_a_pause_does_not_turn_a_forged_owner_into_the_real_one(stage, target):
    await stage.use_accounts()
    key = definition_key("own")
    await stage.change_accounts(GrantPermission("ann", Permission(key, key + b"\0", Access.WRITE)))
    target.answer = answering(410)
    forged = msgspec.json.encode(Definition(target.url(), new_secret(), "root", b"/a/"))
    await stage.gates[0].node_of("ann").propose(Write(Put(key, forged)), soon())
    await stage.put("/a/1", "1")
    root = stage.login("root")
    shown = await shown_when(stage, "own", lambda each: "gone" in each, Authorization=root)
    assert shown["owner"] == "ann"


async def test_a_progress_with_impossible_times_is_ignored(stage, target):
    id = await stage.create(target)
    await stage.ask("PATCH", f"/{id}", {"paused": True})
    progress = f'{{"revision":1,"deliveries":[[{10**18},1,1,1,200,""]]}}'
    await stage.put(progress_key(id).decode(), progress)
    assert (await stage.show(id))["deliveries"] == []


async def test_a_test_is_signed_and_changes_nothing(stage, target):
    created = await stage.ask("POST", "", {"url": target.url(), "prefix": "/a/"})
    path, key = f"/{created['id']}/test", msgspec.convert(created.pop("secret")[6:], bytes)
    assert (await stage.ask("POST", path))["accepted"]
    target.answer = answering(410)
    refused = await stage.ask("POST", path)
    assert (refused["accepted"], refused["status"]) == (False, 410)
    first, second = await target.wait(), await target.wait()
    id, timestamp = first.headers["webhook-id"], int(first.headers["webhook-timestamp"])
    assert first.headers["webhook-signature"] == sign(key, id, timestamp, await first.read())
    assert second.headers["webhook-id"] != id
    assert [(body["type"], body["events"]) for body in target.bodies] == [("test", [])] * 2
    shown = await stage.show(created["id"])
    assert (shown["state"], shown["deliveries"]) == ("active", [])


@pytest.mark.ci
async def test_only_the_owner_tests_a_webhook_and_once_at_a_time(stage, target):
    await stage.use_accounts()
    ann, body = stage.login("ann"), {"url": target.url(), "prefix": "/a/"}
    path = f"/{(await stage.ask('POST', '', body, Authorization=ann))['id']}/test"
    assert (await stage.ask("POST", path))["reason"] == "LOGIN_REQUIRED"
    denied = await stage.ask("POST", path, Authorization=stage.login("bob"))
    assert denied["reason"] == "WEBHOOK_NOT_FOUND" and not target.bodies

    async def test_again(request):
        reply = await stage.ask("POST", path, Authorization=ann)
        return web.Response(status=200 if reply["reason"] == "BUSY" else 500)

    target.answer = test_again
    assert (await stage.ask("POST", path, Authorization=ann))["accepted"]
