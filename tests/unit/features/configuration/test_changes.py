"""History, rollback and rollouts over the HTTP API."""

import json
from typing import Any
from urllib.parse import unquote

import pytest

from coordinator.state.commands import Command, Compact, TrimArchive
from coordinator_common.configuration.keys import faults_of
from tests.unit.gateways.rest.conftest import Rest
from tests.unit.state.workload import bundle

KEY = "/config/orders/default.yaml"


async def write(rest: Rest, key: str, text: str) -> int:
    return await rest.store(unquote(key), text)


async def commit(rest: Rest, command: Command) -> None:
    rest.bus.append(bundle([command]))
    await rest.bus.settle()


async def settings(rest: Rest, parameters: str = "") -> Any:
    return (await rest.get(f"/config/orders/merged{parameters}")).json["settings"]


@pytest.mark.parametrize("compacted", [False, True])
async def test_history_and_rollback(rest: Rest, compacted: bool) -> None:
    first = await write(rest, KEY, "a: 1")
    await write(rest, "/config/orders/prod.yaml", "b: 1")
    await write(rest, "/config/other/default.yaml", "c: 1")
    await write(rest, KEY, "a: 2")
    last = (await rest.ask("DELETE", "/keys/config/orders/prod.yaml")).json["revision"]
    if compacted:
        await commit(rest, Compact(last))

    changes = (await rest.get("/config/orders/history")).json["changes"]
    assert [(change["revision"], change["keys"]) for change in changes] == [
        (last, [{"key": "/config/orders/prod.yaml", "deleted": True}]),
        (last - 1, [{"key": KEY, "deleted": False}]),
        (first + 1, [{"key": "/config/orders/prod.yaml", "deleted": False}]),
        (first, [{"key": KEY, "deleted": False}]),
    ]
    assert "time" in changes[0]
    older = await rest.get(f"/config/orders/history?limit=1&before={last}")
    assert [change["revision"] for change in older.json["changes"]] == [last - 1]

    differences = (await rest.get(f"/config/orders/diff?from={first + 1}")).json["differences"]
    assert differences == [
        {"key": KEY, "before": "a: 1", "after": "a: 2"},
        {"key": "/config/orders/prod.yaml", "before": "b: 1"},
    ]

    one = await rest.ask("POST", "/config/orders/rollback", {"revision": first, "key": KEY})
    assert one.json["written"] == [KEY] and await settings(rest) == {"a": 1}
    back = (await rest.ask("POST", "/config/orders/rollback", {"revision": first + 1})).json
    assert (back["written"], back["deleted"]) == (["/config/orders/prod.yaml"], [])
    back = (await rest.ask("POST", "/config/orders/rollback", {"revision": first})).json
    assert (back["written"], back["deleted"]) == ([], ["/config/orders/prod.yaml"])
    assert (await rest.ask("POST", "/config/orders/rollback", {"revision": 10**6})).status == 400
    wrong = {"revision": first, "key": "/config/other/default.yaml"}
    assert (await rest.ask("POST", "/config/orders/rollback", wrong)).status == 400


async def test_a_version_that_is_not_kept_is_never_guessed(rest: Rest) -> None:
    first, second, third = [await write(rest, KEY, f"a: {number}") for number in (1, 2, 3)]
    await commit(rest, Compact(third))
    await commit(rest, TrimArchive(((KEY.encode(), first),)))
    for refused in (
        await rest.get(f"/config/orders/diff?from={first}"),
        await rest.ask("POST", "/config/orders/rollback", {"revision": first}),
        await rest.get(f"/keys{KEY}?revision={first}"),
    ):
        assert refused.reason == "COMPACTED" and b"no longer kept" in refused.body
    assert await settings(rest) == {"a": 3}
    assert (await rest.get(f"/keys{KEY}?revision={second}")).body == b"a: 2"
    versions = (await rest.get(f"/history?key={KEY}")).json["versions"]
    assert [version["value"] for version in versions] == ["a: 3", "a: 2"]


async def test_a_rollout_goes_to_some_and_then_to_all(rest: Rest) -> None:
    await write(rest, KEY, "a: 1")

    async def change(**fields: Any) -> Any:
        return (await rest.ask("POST", "/config/orders/rollout", {"key": KEY, **fields})).json

    assert (await change(percent=10))["reason"] == "ROLLOUT_NOT_FOUND"
    assert "line 1" in (await change(value="a: ["))["error"]
    begun = await change(value="a: 2", percent=10, labels={"zone": "eu"})
    assert (begun["percent"], begun["ended"]) == (10, False)
    (document,) = (await rest.get("/config/orders")).json["documents"]
    assert document["next"] == {
        "etag": "3-2",
        "value": "a: 2",
        "percent": 10.0,
        "labels": {"zone": "eu"},
        "revision": begun["revision"],
    }
    assert await settings(rest) == {"a": 1} and await settings(rest, "?next=1") == {"a": 2}
    assert (await change(percent=50))["labels"] == {"zone": "eu"}
    assert (await change(percent=100))["ended"]
    assert await settings(rest) == {"a": 2}
    assert "next" not in (await rest.get("/config/orders")).json["documents"][0]
    await change(value="a: 3", percent=1)
    assert (await change(cancel=True))["ended"]
    assert await settings(rest, "?next=1") == {"a": 2}


async def test_the_end_of_a_rollout_undoes_no_later_change(rest: Rest) -> None:
    async def change(**fields: Any) -> Any:
        return (await rest.ask("POST", "/config/orders/rollout", {"key": KEY, **fields})).json

    for fix, decision, result in (
        ("a: 1\nb: new", {"overwrite": True}, {"a": 2, "b": "old"}),
        ("a: 1\nb: new", {"value": "a: 2\nb: new"}, {"a": 2, "b": "new"}),
        ("a: 1\nb: old\nc: 1", {"value": "a: 2\nb: old\nc: 1"}, {"a": 2, "b": "old", "c": 1}),
    ):
        await write(rest, KEY, "a: 1\nb: old")
        await change(value="a: 2\nb: old", percent=10)
        await write(rest, KEY, fix)
        await change(value="a: 2\nb: old", percent=50)
        assert (await change(percent=100))["reason"] == "DOCUMENT_CHANGED"
        assert (await change(percent=100, **decision))["ended"]
        assert await settings(rest) == result
    await write(rest, KEY, "a: 1")
    await change(value="a: 2", percent=10)
    await write(rest, KEY, "a: 1")
    assert (await change(percent=100))["ended"]


@pytest.mark.parametrize(
    ("began", "fix", "following", "ends"),
    [
        ("a: 1", "a: 1\nb: 1", "a: 2\nb: 1", True),
        ("a: 1\nb: 1", "a: 1", "a: 2", True),
        ("{a: 1, b: 1}", "{a: 1, b: 2}", "{a: 2, b: 2}", True),
        ("{a: 1, b: 1}", "{a: 1}", "{a: 2, b: 1}", False),
        ("{a: 1, b: 1.1}", "{a: 2, b: 1.10}", "{a: 2, b: 1.1}", False),
        ("a: 1", "a: 2", "a: 3", False),
        ("a: 1", "a: 1 # at most 1", "a: 2", False),
    ],
)
async def test_a_next_version_may_have_a_fix_beside_its_own_change(
    rest: Rest, began: str, fix: str, following: str, ends: bool
) -> None:
    path, body = "/config/orders/rollout", {"key": KEY, "value": following}
    await write(rest, KEY, began)
    await rest.ask("POST", path, body | {"percent": 10})
    await write(rest, KEY, fix)
    assert (await rest.ask("POST", path, body | {"percent": 100})).status == (200 if ends else 400)


async def test_faults_of_programs(rest: Rest) -> None:
    report = {"instance": "web-1", "profiles": ["prod"], "label": "main", "error": "port: no"}
    await write(rest, f"{faults_of('orders')}1", json.dumps(report))
    await write(rest, f"{faults_of('orders')}2", "strange")
    assert (await rest.get("/config/orders/faults")).json["faults"] == [report | {"since_ms": 0}]


async def test_history_leads_page_by_page_to_a_true_first_difference(rest: Rest) -> None:
    revisions = [(await rest.put(f"/keys{KEY}", b"n: %d" % n)).json["revision"] for n in range(4)]
    newer = (await rest.get("/config/orders/history?limit=2")).json
    older = (await rest.get(f"/config/orders/history?limit=2&before={newer['before']}")).json
    assert [each["revision"] for each in newer["changes"] + older["changes"]] == revisions[::-1]
    assert "before" not in older
    start = revisions[0] - 1
    first = (await rest.get(f"/config/orders/diff?from={start}&to={revisions[0]}")).json
    assert first["differences"] == [{"key": KEY, "after": "n: 0"}]
