"""Users, browsers, and clients without encryption."""

import asyncio
from pathlib import Path
from unittest.mock import Mock

import aiohttp
import pytest

from coordinator.access import tokens
from coordinator.settings.core import Limits
from coordinator.state.commands import (
    ChangePassword,
    DeleteUser,
    GrantRole,
    RevokeRole,
)
from tests.unit.gateways.rest.conftest import Rest, change, serving
from tests.unit.gateways.rest.users import basic, with_users


async def test_log_in(rest: Rest) -> None:
    off = await rest.ask("POST", "/login", {"user": "ann", "password": "secret"})
    assert (off.status, off.reason) == (400, "AUTHENTICATION_OFF")
    me = (await rest.get("/me", Authorization=basic("ann", "any"))).json
    assert (me["user"], me["users_enabled"]) == (None, False)
    await with_users(rest)
    anonymous = await rest.get("/keys/a/1")
    assert (anonymous.status, anonymous.reason) == (401, "LOGIN_REQUIRED")
    assert "Basic" in " ".join(anonymous.headers.getall("WWW-Authenticate"))
    wrong = await rest.ask("POST", "/login", {"user": "ann", "password": "wrong"})
    assert (wrong.status, wrong.reason) == (401, "LOGIN_FAILED")
    # An old token does not matter when logging in.
    login = await rest.ask(
        "POST", "/login", {"user": "ann", "password": "secret"}, Authorization="Bearer old"
    )
    token = f"Bearer {login.json['token']}"
    me = (await rest.get("/me", Authorization=token)).json
    assert (me["user"], me["roles"], me["users_enabled"]) == ("ann", ["ann"], True)
    assert (await rest.put("/keys/a/1", b"1", Authorization=token)).status == 201
    assert (await rest.get("/keys/a/1", Authorization=token)).headers[
        "X-Coordinator-Author"
    ] == "ann"
    assert (await rest.get("/me", Authorization="Bearer none")).reason == "INVALID_TOKEN"


async def test_a_password_with_each_request(rest: Rest) -> None:
    await with_users(rest)
    right = basic("ann", "secret")
    for _ in range(2):
        assert (await rest.put("/keys/a/1", b"1", Authorization=right)).status in (200, 201)
    assert (await rest.get("/me", Authorization=basic("ann", "no"))).reason == "LOGIN_FAILED"
    assert (await rest.get("/me", Authorization="Basic ???")).status == 400
    await change(rest, ChangePassword("ann", await rest.access.logins.hash("new")))
    assert (await rest.get("/me", Authorization=right)).reason == "LOGIN_FAILED"
    assert (await rest.get("/me", Authorization=basic("ann", "new"))).json["user"] == "ann"


async def test_users_see_only_what_they_may_read(rest: Rest) -> None:
    await with_users(rest)
    token = tokens.issue(rest.node.state.accounts, "ann", 60_000)
    for path in (
        "/keys/b/1",
        "/keys/b/1?revision=9",
        "/keys/b/1?wait=1",
        "/range",
        "/range?prefix=/b/",
        "/children?path=/b",
        "/watch?prefix=/b/",
        "/watch?from=1&wait=0",
        "/watch?service=other",
        "/endpoints/other",
        "/endpoints?prefix=web",
    ):
        denied = await rest.get(path, Authorization=token)
        assert (denied.status, denied.json["code"]) == (403, "PERMISSION_DENIED"), path
        assert denied.json["error"].startswith("permission denied: this needs the right to read ")
    for headers in ({}, {"If_Match": "1"}, {"If_None_Match": "*"}):
        assert (await rest.put("/keys/b/1", b"", Authorization=token, **headers)).status == 403
    assert (await rest.get("/range?prefix=/a/", Authorization=token)).status == 200
    assert (await rest.get("/services", Authorization=token)).json["services"] == []


async def test_a_stream_ends_with_the_rights_of_its_user(rest: Rest) -> None:
    await with_users(rest)
    token = f"Bearer {tokens.issue(rest.node.state.accounts, 'ann', 60_000)}"
    async with (
        rest.events("/watch?prefix=/a/", Authorization=token) as password_changed,
        rest.events("/cluster/live", Authorization=token) as too,
    ):
        for events in (password_changed, too):
            assert (await events.next())[0] == "start"
        await change(rest, ChangePassword("ann", await rest.access.logins.hash("new")))
        for events in (password_changed, too):
            name, problem = await events.next()
            while name in ("election", "sample"):
                name, problem = await events.next()
            assert (name, problem["reason"]) == ("failed", "INVALID_TOKEN")
            assert await events.next() == ("", None)
    token = f"Bearer {tokens.issue(rest.node.state.accounts, 'ann', 60_000)}"
    async with rest.events("/watch?prefix=/a/", Authorization=token) as events:
        await events.next()
        await change(rest, RevokeRole("ann", "ann"))
        assert (await events.next())[1]["reason"] == "PERMISSION_DENIED"


@pytest.mark.parametrize(
    "path", ["/watch?prefix=/a/&wait=60", "/keys/a/new?wait=60", "/services/web?wait=60"]
)
async def test_a_request_that_waits_ends_with_the_rights_of_its_user(rest: Rest, path: str) -> None:
    await with_users(rest)
    for made, undone, reason in (
        (ChangePassword("ann", "new"), (), "INVALID_TOKEN"),
        (RevokeRole("ann", "ann"), (GrantRole("ann", "ann"),), "PERMISSION_DENIED"),
        (DeleteUser("ann"), (), "INVALID_TOKEN"),
    ):
        before = rest.node.watch_count
        token = f"Bearer {tokens.issue(rest.node.state.accounts, 'ann', 60_000)}"
        asking = asyncio.create_task(rest.get(path, Authorization=token, If_None_Match='"0"'))
        async with asyncio.timeout(10):
            while rest.node.watch_count == before:
                await asyncio.sleep(0)
        await change(rest, made)
        assert (await asking).reason == reason
        await change(rest, *undone)


@pytest.mark.ci
async def test_an_export_ends_with_the_token_of_its_user(rest: Rest) -> None:
    await with_users(rest)
    token = f"Bearer {tokens.issue(rest.node.state.accounts, 'ann', 60_000)}"
    # Write more than the buffers of both sides hold.
    for number in range(30):
        written = await rest.put(f"/keys/a/{number}", bytes(1_000_000), Authorization=token)
        assert written.status == 201
    url = rest.url("/export?prefix=/a/")
    async with rest.client.get(url, headers={"Authorization": token}) as export:
        assert await export.content.read(1)
        await change(rest, ChangePassword("ann", "new"))
        with pytest.raises(aiohttp.ClientPayloadError):
            await export.read()


async def test_changes_from_a_browser_need_the_token_of_the_page(rest: Rest) -> None:
    page = (await rest.get("/me")).json["page_token"]
    for browser in ({"Origin": "http://other.example"}, {"Sec_Fetch_Site": "same-origin"}):
        for method, path in (("PUT", "/keys/a"), ("DELETE", "/keys/a"), ("POST", "/login")):
            refused = await rest.ask(method, path, {}, Accept_Language="en", **browser)
            assert (refused.status, refused.reason) == (403, "PAGE_TOKEN")
        assert (await rest.put("/keys/a", b"", X_Coordinator_Page="no", **browser)).status == 403
        assert (await rest.put("/keys/a", b"", X_Coordinator_Page=page, **browser)).status < 300
        read = await rest.get("/keys/a", **browser)
        assert read.status == 200 and "Access-Control-Allow-Origin" not in read.headers


@pytest.mark.parametrize(
    ("host", "allowed"),
    [
        ("localhost:2379", True),
        ("127.0.0.1:2379", True),
        ("[::1]:2379", True),
        ("coordinator:2379", True),
        ("n1.internal", True),
        ("Known.Example.:80", True),
        ("stranger.example", False),
        ("127.0.0.1.stranger.example:2379", False),
    ],
)
async def test_browsers_may_not_use_unknown_host_names(
    tmp_path: Path, host: str, allowed: bool
) -> None:
    async with serving(tmp_path, Limits(), names=("known.example",)) as rest:
        found = await rest.get("/range", Host=host, Accept_Language="en")
        assert found.status == (200 if allowed else 403)
        assert (await rest.get("/range", Host=host)).status == 200


async def test_with_tls_nothing_is_served_without_it(tmp_path: Path) -> None:
    async with serving(tmp_path, Limits(), encryption=Mock(required=True, renewals=0)) as rest:
        refused = await rest.put("/keys/a", b"")
        assert (refused.status, refused.reason) == (403, "UNENCRYPTED")


async def test_unknown_paths_and_methods(rest: Rest) -> None:
    for path in ("", "/", "/nothing", "/range/", "/keys"):
        assert (await rest.get(path)).reason == "PATH_NOT_FOUND"
    refused = await rest.ask("PATCH", "/keys/a")
    assert (refused.status, refused.headers["Allow"]) == (405, "DELETE, GET, PUT")


async def test_browsers_may_use_the_name_of_a_member(rest: Rest) -> None:
    rest.bus.addresses[1] = "N1.example:2379"
    for host, status in ("n1.example:8080", 200), ("n9.example:2379", 403):
        assert (await rest.get("/range", Host=host, Accept_Language="en")).status == status
