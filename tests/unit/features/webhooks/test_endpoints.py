"""Creating, listing, changing and deleting webhooks. All URLs are those of a server that the test started."""

import asyncio
from pathlib import Path

import pytest

from coordinator.audit.entries import CHANGE
from coordinator.audit.files import Query
from coordinator.net.outbound.resolver import Resolver
from coordinator.state.commands import Compact, SetSignOn, SignOnUser, UseVersion
from coordinator.state.sign_on.config import Config, People
from coordinator.state.sign_on.rules import configured
from tests.unit.features.webhooks.conftest import Stage, Target, open_stage


async def test_the_secret_is_shown_once(stage: Stage, target: Target) -> None:
    created = await stage.ask("POST", "", {"url": target.url(), "key_base64": "/w=="})
    assert created.pop("secret").startswith("whsec_")
    assert (created["url"], created["key_base64"]) == (target.url(), "/w==")
    assert (created["state"], created["behind"]) == ("active", 0)
    assert await stage.show(created["id"]) == created
    assert await stage.ask("GET", "") == {"webhooks": [created]}


async def test_a_webhook_can_start_in_the_past(stage: Stage, target: Target) -> None:
    first = await stage.put("/a/1", "1")
    await stage.put("/a/2", "2")
    await stage.create(target, **{"from": first})
    await target.wait_values("1", "2")
    await stage.propose(Compact(first))
    lost = await stage.ask("POST", "", {"url": target.url(), "from": first})
    assert lost["reason"] == "COMPACTED"
    future = await stage.ask("POST", "", {"url": target.url(), "from": 1 << 40})
    assert future["details"]["field"] == "from"


async def test_pausing_keeps_the_progress(stage: Stage, target: Target) -> None:
    id = await stage.create(target)
    paused = await stage.ask("PATCH", f"/{id}", {"paused": True})
    assert paused["state"] == "paused"
    await stage.put("/a/1", "1")
    moved = await stage.ask("PATCH", f"/{id}", {"paused": False, "url": target.url("/new")})
    assert (moved["state"], moved["url"]) == ("active", target.url("/new"))
    assert (await target.wait()).path == "/new" and target.values() == ["1"]


@pytest.mark.parametrize(
    ("body", "fault"),
    [
        ({}, "url"),
        ({"url": ""}, "url"),
        ({"url": "/path"}, "neither"),
        ({"url": "ftp://host/"}, "neither"),
        ({"url": "http://user:password@host/"}, "url"),
        ({"url": "http://host/#fragment"}, "url"),
        ({"url": "http://host/" + "x" * 2_048}, "2048"),
        ({"url": "http://host:99999/"}, "host and port"),
        ({"url": "http://host/\n"}, "url"),
        ({"url": 5}, "text"),
        ({"url": "http://host/", "prefix": "/a", "service": "web"}, "exclude"),
        ({"url": "http://host/", "prefix": "a", "prefix_base64": "YQ=="}, "exclude"),
        ({"url": "http://host/", "key_base64": "%"}, "base64"),
        ({"url": "http://host/", "key": "x" * 9_000}, "key"),
        ({"url": "http://host/", "prefx": "/a"}, "prefx"),
        ([], "object"),
    ],
)
async def test_invalid_requests_are_explained(
    stage: Stage, body: object, fault: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Resolver, "resolve", lambda *_: pytest.fail("it looked for the host"))
    reply = await stage.ask("POST", "", body)
    assert reply["code"] in ("INVALID_ARGUMENT", "RESOURCE_EXHAUSTED")
    assert fault in reply["error"]


async def test_targets_outside_of_the_networks_are_refused(tmp_path: Path, target: Target) -> None:
    async with open_stage(tmp_path, networks=("127.0.0.2/32",)) as stage:
        refused = await stage.ask("POST", "", {"url": target.url()})
        assert refused["details"]["field"] == "url" and "outside" in refused["error"]
    async with open_stage(tmp_path, networks=()) as stage:
        off = await stage.ask("POST", "", {"url": target.url()})
        assert off["reason"] == "WEBHOOKS_OFF" and "webhook_networks" in off["error"]
        assert await stage.ask("GET", "") == {"webhooks": []}


async def test_there_is_a_limit_even_for_simultaneous_requests(
    tmp_path: Path, target: Target
) -> None:
    async with open_stage(tmp_path, webhooks_max=3) as stage:
        body = {"url": target.url()}
        replies = await asyncio.gather(*(stage.ask("POST", "", body) for _ in range(6)))
        refused = [reply for reply in replies if "secret" not in reply]
        assert {reply["reason"] for reply in refused} == {"TOO_MANY_WEBHOOKS"}
        assert len(refused) == 3 and len((await stage.ask("GET", ""))["webhooks"]) == 3


async def test_a_short_login_gets_no_lasting_access(stage: Stage, target: Target) -> None:
    await stage.use_accounts()
    await stage.propose(UseVersion(6))
    people = People("issuer", "client", groups={"ops": ("root",)})
    await stage.change_accounts(SetSignOn(Config(people=people)))
    revision = configured(stage.bus.nodes[0].state.accounts).revision
    user, body = "sso~p~0123456789ab", {"url": target.url(), "prefix": "/a/"}
    await stage.change_accounts(SignOnUser(user, "digest", ("ops",), revision))
    assert (
        "outlast" in (await stage.ask("POST", "", body, Authorization=stage.login(user)))["error"]
    )
    assert await stage.ask("GET", "", Authorization=stage.login("root")) == {"webhooks": []}


async def test_users_only_see_their_own(stage: Stage, target: Target) -> None:
    await stage.use_accounts()
    ann, bob, root = map(stage.login, ("ann", "bob", "root"))
    body = {"url": target.url("/token?secret=1"), "prefix": "/a/"}
    id = (await stage.ask("POST", "", body, Authorization=ann))["id"]
    assert (await stage.ask("GET", ""))["reason"] == "LOGIN_REQUIRED"
    assert (await stage.ask("POST", "", body))["reason"] == "LOGIN_REQUIRED"
    assert await stage.ask("GET", "", Authorization=bob) == {"webhooks": []}
    for method, change in (("GET", None), ("PATCH", {"paused": True}), ("DELETE", None)):
        denied = await stage.ask(method, f"/{id}", change, Authorization=bob)
        assert denied["reason"] == "WEBHOOK_NOT_FOUND"
    for user in (ann, root):
        (seen,) = (await stage.ask("GET", "", Authorization=user))["webhooks"]
        assert (seen["id"], seen["owner"]) == (id, "ann")
    changed = await stage.ask("PATCH", f"/{id}", {"paused": True}, Authorization=root)
    assert changed["owner"] == "ann"
    await stage.ask("DELETE", f"/{id}", Authorization=ann)
    page = await stage.audit.search(Query(user="ann"))
    events = [entry.event for entry in page.entries if entry.event.kind == CHANGE]
    assert [event.action for event in events] == ["create webhook", "delete webhook"]
    # Only host and port are logged, because the rest of a URL may be secret.
    assert dict(events[0].details)["target"] == f"127.0.0.1:{target.port}"
