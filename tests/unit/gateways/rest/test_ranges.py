"""Ranges, and the children of a path."""

import base64
from typing import Any

from tests.unit.gateways.rest.conftest import Rest


async def pages(rest: Rest, path: str, field: str) -> list[Any]:
    """Returns the items of all pages."""
    found, next = [], ""
    while True:
        page = (await rest.get(f"{path}&next={next}" if next else path)).json
        found += page[field]
        next = page.get("next", "")
        if not next:
            return found


async def test_a_range_in_pages(rest: Rest) -> None:
    for name in ("a/1", "a/2", "a/3", "b"):
        await rest.put(f"/keys/{name}", name.encode())
    page = (await rest.get("/range?prefix=/a/&limit=2")).json
    assert page["revision"] == 5 and page["count"] == 3
    assert page["entries"][0] == {
        "key": "/a/1",
        "value": "a/1",
        "size": 3,
        "revision": 2,
        "created": 2,
        "version": 1,
    }
    keys = [each["key"] for each in await pages(rest, "/range?limit=1&keys_only=1", "entries")]
    assert keys == ["/a/1", "/a/2", "/a/3", "/b"]
    page = (await rest.get("/range?start=/a/2&end=/b&keys_only=true")).json
    assert [(each["key"], each["size"]) for each in page["entries"]] == [("/a/2", 3), ("/a/3", 3)]
    assert "value" not in page["entries"][0]
    assert (await rest.get("/range?revision=2")).json["count"] == 1
    future = await rest.get("/range?revision=9")
    assert (future.status, future.reason) == (400, "FUTURE_REVISION")


async def test_bytes_and_long_values(rest: Rest) -> None:
    await rest.put("/key?name=%FF", b"\xfe" * 9)
    await rest.put("/keys/text", "größer".encode())
    found = (await rest.get("/range?value_limit=4")).json["entries"]
    assert found[0]["value"] == "grö" and found[0]["truncated"] and found[0]["size"] == 8
    assert base64.b64decode(found[1]["key_base64"]) == b"\xff"
    assert base64.b64decode(found[1]["value_base64"]) == b"\xfe" * 4


async def test_children(rest: Rest) -> None:
    for key in ("/a", "/a-b", "/a/x", "/a/y/z", "/c//d", "/c/", "e"):
        await rest.put(f"/key?name={key}", b"")
    assert await pages(rest, "/children?limit=1", "children") == [
        {"name": "a", "key": True, "children": True},
        {"name": "a-b", "key": True, "children": False},
        {"name": "c", "key": False, "children": True},
    ]
    assert (await rest.get("/children?path=/a")).json["children"] == [
        {"name": "x", "key": True, "children": False},
        {"name": "y", "key": False, "children": True},
    ]
    assert (await rest.get("/children?path=/c/")).json["children"] == [
        {"name": "", "key": True, "children": True}
    ]
    top = (await rest.get("/children?path=")).json["children"]
    assert [each["name"] for each in top] == ["", "e"]
    assert (await rest.get("/children?path=/none")).json == {"revision": 8, "children": []}


async def test_invalid_parameters(rest: Rest) -> None:
    for query, reported in {
        "limit=0": "limit: expected a whole number >= 1",
        "limit=many": "limit: expected a whole number",
        "keys_only=perhaps": "keys_only: expected true or false",
        "limit=1&limit=2": "limit: is given twice",
        "limits=1": "limits: is no parameter of this path",
        "prefix=%4": "prefix: has a % that two hexadecimal digits must follow; a % itself is %25",
        "prefix=a&start=b": "prefix: excludes start and end",
        "next=*": "next: is not one that an earlier page came with",
        "revision=9223372036854775808": "revision: expected a whole number <= 9223372036854775807",
    }.items():
        refused = await rest.get(f"/range?{query}")
        assert (refused.status, refused.json["error"]) == (400, reported)
