"""Documents are checked before they are written, and programs show which version they have."""

import asyncio
import json

import pytest

from coordinator.state.commands import Put, Write
from coordinator.state.schemas import proof_of, schema_key
from coordinator_common.configuration.keys import programs_of
from coordinator_common.configuration.reports import report_of
from coordinator_common.configuration.rollouts import Program
from coordinator_common.configuration.sources import Request
from tests.unit.gateways.rest.conftest import Rest


async def check(rest: Rest, name: str, text: str) -> dict:
    return (await rest.ask("POST", f"/check/config?key=/config/shop/{name}", text.encode())).json


@pytest.mark.parametrize(
    ("name", "text", "line"),
    [
        ("default.yaml", "a: 1\nb: c: d\ne: 1", 2),
        ("default.json", '{\n"a": 1,\n"b" 2}', 3),
        ("prod.toml", "a = 1\nb = \n", 2),
        ("prod.yaml", "spring.profiles.include: x", None),
        ("prod.yaml%2Bnext", '{"document": "a: ["}', None),
        ("prod.yaml%2Bnext", "a: 1", None),
    ],
)
async def test_faults_name_their_line(rest: Rest, name: str, text: str, line: int | None) -> None:
    found = await check(rest, name, text)
    assert found["fault"] and found.get("line") == line
    assert (await rest.get("/config")).json == {"applications": []}


@pytest.mark.ci
async def test_warnings_and_schemas(rest: Rest) -> None:
    assert await check(rest, "default.yaml", "port: 1") == {"warnings": []}
    assert "ignore" in (await check(rest, "default.ymal", "["))["warnings"][0]
    await rest.put("/keys/config/shop/default/port", b"2")
    assert "hide port" in (await check(rest, "default.yaml", "port: 1"))["warnings"][0]
    key = b"/config/shop/default.yaml"
    schema = b'{"properties": {"db": {"properties": {"port": {"maximum": 9}}}}}'
    write = Write(Put(schema_key(key), schema), proofs=(proof_of(key, None, schema),))
    await rest.node.propose(write, asyncio.get_running_loop().time() + 5)
    found = await check(rest, "default.yaml", "port: 10\ndb:\n  report: 1\n  port: 10")
    assert "schema: db.port" in found["fault"] and found["line"] == 4


async def test_programs_are_compared_with_the_documents(rest: Rest) -> None:
    keys = []
    following = json.dumps({"document": "a: 2", "percent": 0, "labels": {"canary": "yes"}})
    for name, value in (("default.yaml", "a: 1"), ("default.yaml+next", following)):
        key = f"/config/shop/{name}"
        revision = (await rest.put(f"/keys{key.replace('+', '%2B')}", value.encode())).json[
            "revision"
        ]
        keys.append((key.encode(), value.encode(), revision))
    for name, labels, has in (("a", {"canary": "yes"}, keys), ("b", {}, keys), ("c", {}, keys[:1])):
        request = Request(("shop",), program=Program(name, labels))
        report = report_of(request, has, {"/config/shop/default.yaml"})
        await rest.put(f"/keys{programs_of('shop')}{name}", report.encode())
    await rest.put(f"/keys{programs_of('shop')}strange", b"[")

    async def programs(field: str) -> list:
        return [each[field] for each in (await rest.get("/config/shop/programs")).json["programs"]]

    assert await programs("current") == [True, True, False]
    assert await programs("next") == [["/config/shop/default.yaml"], [], []]
    # Deleting this document does not change the newest revision among the documents.
    await rest.ask("DELETE", "/keys/config/shop/default.yaml")
    assert await programs("current") == [False] * 3
