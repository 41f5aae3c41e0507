import asyncio
import contextlib
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from coordinator.features.flags import ofrep, reader
from coordinator.settings.core import Limits
from coordinator.state.commands import ChangeAccounts, ChangePassword, DeleteRange, Selector, Write
from coordinator.state.model import SYSTEM
from tests.support.waiting import soon
from tests.unit.features.flags.conftest import SHOP, Stage, open_stage

RULE = {"if": [{"==": [{"var": "country"}, "DE"]}, "on"]}


class Notices:
    """The events that a page receives."""

    def __init__(self, answer: aiohttp.ClientResponse) -> None:
        self._answer = answer

    async def next(self) -> Any:
        async with asyncio.timeout(10):
            while line := (await self._answer.content.readline()).decode():
                if line.startswith("data: "):
                    return json.loads(line[6:])
        return None


@contextlib.asynccontextmanager
async def events(stage: Stage, path: str, **headers: str) -> AsyncIterator[Notices]:
    async with stage.http.get(stage.url(path), headers=headers) as answer:
        assert answer.status == 200, await answer.text()
        yield Notices(answer)


async def test_a_node_that_is_behind_serves_local_reads_only_where_they_are_offered(
    stage: Stage,
) -> None:
    await stage.write("a")
    stage.bus.make_stale(1, behind=True)
    assert (await stage.ask("POST", "/ofrep/v1/evaluate/flags/a?local=1", {})).status == 503
    assert (await stage.ask("GET", "/api/v1/flags?local=1")).status == 200


async def test_the_records_of_deleted_flags_are_removed(stage: Stage) -> None:
    node = stage.bus.nodes[0]
    for name in ("a", "b"):
        await stage.write(name)
        await stage.evaluate(name)
        await stage.uses[0].record()
        await node.propose(Write(DeleteRange(Selector(b"/flags/" + name.encode()))), soon())
    assert node.state.get(b"/flags-evaluated/b") and not node.state.get(b"/flags-evaluated/a")


async def test_one_flag(stage: Stage) -> None:
    await stage.write("a", targeting=RULE, metadata={"team": "x"})
    found = await stage.evaluate("a", context={"targetingKey": "u1", "country": "DE"})
    assert (found.status, found.json) == (
        200,
        {
            "key": "a",
            "reason": "TARGETING_MATCH",
            "variant": "on",
            "value": True,
            "metadata": {"team": "x"},
        },
    )
    assert found.headers["Content-Type"].startswith("application/json")
    # A program without a user sends no context at all.
    assert (await stage.ask("POST", "/ofrep/v1/evaluate/flags/a", {})).json["reason"] == "DEFAULT"
    await stage.write("a", state="DISABLED")
    assert (await stage.evaluate("a", node=1)).json == {
        "key": "a",
        "reason": "DISABLED",
        "variant": "",
    }


async def test_numbers_keep_their_type(stage: Stage) -> None:
    for name, value in (("float", 1.0), ("int", 1), ("object", {"a": [1.0]})):
        await stage.write(name, variants={"v": value}, defaultVariant="v")
        found = (await stage.evaluate(name)).json["value"]
        assert found == value and type(found) is type(value)


async def test_names_with_slashes_come_in_two_forms(stage: Stage) -> None:
    await stage.write("a%2Fb%20c")
    for path in ("a/b%20c", "a%2Fb%20c"):
        assert (await stage.evaluate(path)).json["key"] == "a/b c"


async def test_failures(stage: Stage) -> None:
    await stage.put("/flags/b", "{")
    url = "/ofrep/v1/evaluate/flags"
    for path, body, status, code in (
        ("/a", {}, 404, "FLAG_NOT_FOUND"),
        ("/b", {}, 400, "PARSE_ERROR"),
        ("/a", b"{", 400, "PARSE_ERROR"),
        ("/a", {"context": 1}, 400, "PARSE_ERROR"),
        ("/a", {"context": {"targetingKey": ["u"]}}, 400, "INVALID_CONTEXT"),
        ("/a", {"context": {"targetingKey": True}}, 400, "INVALID_CONTEXT"),
        ("", {"context": {"targetingKey": {}}}, 400, "INVALID_CONTEXT"),
        ("/a", {"context": {"x": "x" * 70_000}}, 413, "GENERAL"),
    ):
        found = await stage.ask("POST", url + path, body)
        assert (found.status, found.json["errorCode"]) == (status, code)
        assert found.json["errorDetails"]
        assert found.json.get("key", "") == path.lstrip("/")
    assert (await stage.evaluate()).json["flags"][0]["errorCode"] == "PARSE_ERROR"


async def test_all_flags_with_a_tag(stage: Stage) -> None:
    await stage.write("a", targeting=RULE)
    await stage.write("b", state="DISABLED")
    germany = {"targetingKey": "u1", "country": "DE"}
    found = await stage.evaluate(context=germany)
    assert [(each["key"], each.get("value")) for each in found.json["flags"]] == [
        ("a", True),
        ("b", None),
    ]
    tag = found.headers["ETag"]
    same = await stage.evaluate(context=germany, node=1, If_None_Match=tag)
    assert (same.status, same.json, same.headers["ETag"]) == (304, None, tag)
    # JavaScript's provider sends the old ETag even if the user's context has changed.
    assert (await stage.evaluate(context={"country": "FR"}, If_None_Match=tag)).status == 200
    await stage.write("b")
    assert (await stage.evaluate(context=germany, If_None_Match=tag)).status == 200


async def test_changes_are_announced(stage: Stage) -> None:
    await stage.write("a")
    (stream,) = (await stage.evaluate()).json["eventStreams"]
    assert stream["type"] == "sse"
    async with events(stage, stream["endpoint"]["requestUri"]) as notices:
        first = await notices.next()
        assert first["type"] == "refetchEvaluation" and first["lastModified"] > 0
        await stage.put("/other", "x")
        revision = await stage.write("a", defaultVariant="on")
        assert (await notices.next())["etag"] == str(revision)
        # The other member waits until it knows this revision.
        path = f"/ofrep/v1/evaluate/flags?flagConfigEtag={revision}&flagConfigLastModified=1"
        (found,) = (await stage.ask("POST", path, {}, node=1)).json["flags"]
        assert found["value"] is True


async def test_a_member_waits_for_the_change_that_was_announced(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ofrep, "READ_S", 10)
    await stage.write("a")
    stage.bus.behind = {2}
    revision = await stage.write("a", defaultVariant="on")
    path = f"/ofrep/v1/evaluate/flags?flagConfigEtag={revision}"
    asked = asyncio.create_task(stage.ask("POST", path, {}, node=1))
    done, _ = await asyncio.wait({asked}, timeout=0.3)
    assert not done
    stage.bus.behind = set()
    # The member gets the missing entry together with the next one.
    await stage.put("/other", "")
    assert (await asked).json["flags"][0]["value"] is True


async def test_without_a_leader_the_last_known_flags_count(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ofrep, "READ_S", 0.01)
    await stage.write("a", defaultVariant="on")
    await stage.evaluate(node=1)
    stage.bus.elect(None)
    assert (await stage.evaluate("a", node=1)).json["value"] is True
    # This member does not know yet that it has lost the leader.
    stage.bus.members[1].belief = (stage.bus.term, 1)
    assert (await stage.evaluate("a", node=1)).json["value"] is True


async def test_pages_of_allowed_sites_may_read(stage: Stage) -> None:
    await stage.write("a")
    for origin, allowed in ((SHOP, True), ("https://other.example", False)):
        asked = await stage.ask(
            "OPTIONS",
            "/ofrep/v1/evaluate/flags",
            Origin=origin,
            Access_Control_Request_Method="POST",
            Access_Control_Request_Headers="content-type",
        )
        found = await stage.evaluate("a", Origin=origin, Sec_Fetch_Site="cross-site")
        missing = await stage.evaluate("b", Origin=origin)
        assert (asked.status, found.status, missing.status) == (204, 200, 404)
        for reply in (asked, found, missing):
            assert (reply.headers.get("Access-Control-Allow-Origin") == origin) == allowed
            assert reply.headers["Vary"] == "Origin"
        async with stage.http.get(
            stage.url("/ofrep/v1/events"), headers={"Origin": origin}
        ) as answer:
            assert (answer.headers.get("Access-Control-Allow-Origin") == origin) == allowed
    assert "ETag" in (await stage.evaluate(Origin=SHOP)).headers["Access-Control-Expose-Headers"]
    assert "Access-Control-Allow-Origin" not in (await stage.evaluate("a")).headers


async def test_a_user_sees_the_flags_that_it_may_read(stage: Stage) -> None:
    await stage.write("page%2Fa")
    await stage.write("secret")
    await stage.use_accounts()
    assert [(await stage.evaluate(name)).status for name in ("secret", None)] == [401, 401]
    key = {"X_API_Key": stage.token("page")}
    assert (await stage.evaluate("secret", **key)).status == 403
    assert (await stage.evaluate("page/a", **key)).status == 200
    found = (await stage.evaluate(**key)).json
    assert [each["key"] for each in found["flags"]] == ["page/a"]
    # The address of the stream authorises a browser, which can't send headers for it.
    uri = found["eventStreams"][0]["endpoint"]["requestUri"]
    assert (await stage.evaluate(**key)).json == found
    async with events(stage, uri) as notices:
        assert (await notices.next())["type"] == "refetchEvaluation"
        await stage.put("/flags/secret", "{}")
        await stage.put("/flags/page/a", "{}")
        revision = stage.bus.nodes[0].state.revision
        assert (await notices.next())["etag"] == str(revision)
        await stage.propose(ChangeAccounts(ChangePassword("page", "new"), SYSTEM))
        assert (await notices.next())["reason"] == "INVALID_TICKET"
        assert await notices.next() is None
    for wrong in ("/ofrep/v1/events", uri[:-3] + "AAA", uri.partition("=")[0] + "=x"):
        async with stage.http.get(stage.url(wrong)) as answer:
            assert answer.status == 401


@pytest.mark.ci
async def test_a_large_number_of_flags(tmp_path: Path) -> None:
    async with open_stage(tmp_path, Limits()) as stage:
        definition = json.dumps({"variants": {"a": 1}, "defaultVariant": "a"})
        for number in range(reader.PAGE_KEYS + 1):
            await stage.put(f"/flags/{number}", definition)
        assert len((await stage.evaluate()).json["flags"]) == reader.PAGE_KEYS + 1


async def test_all_variants_are_floats_if_one_is(stage):
    await stage.write("a", variants={"on": 0.25, "off": 1})
    await stage.write("b", variants={"on": 2, "off": 1})
    assert [repr((await stage.evaluate(name)).json["value"]) for name in "ab"] == ["1.0", "1"]
    everything = await stage.ask("POST", "/ofrep/v1/evaluate/flags", {})
    assert [repr(each["value"]) for each in everything.json["flags"]] == ["1.0", "1"]


async def test_ids_match_as_their_text(stage):
    large = 2**60 + 1
    await stage.write("a", targeting={"if": [{"==": [{"var": "targetingKey"}, large]}, "on"]})
    for user, matches in ((large, True), (str(large), True), (large - 1, False)):
        assert (await stage.evaluate("a", context={"targetingKey": user})).json["value"] is matches
