"""Keys as resources."""

import asyncio
from urllib.parse import quote

import pytest

from tests.support.waiting import until
from tests.unit.gateways.rest.conftest import Rest


async def test_a_key_is_written_read_and_deleted(rest: Rest) -> None:
    made = await rest.put("/keys/config/colour", b"blue")
    assert (made.status, made.headers["ETag"], made.json) == (201, '"2"', {"revision": 2})
    assert (await rest.put("/keys/config/colour", b"red")).status == 200
    found = await rest.get("/keys/config/colour")
    assert (found.status, found.body, found.headers["ETag"]) == (200, b"red", '"3"')
    assert found.headers["X-Coordinator-Created"] == "2"
    assert found.headers["X-Coordinator-Version"] == "2"
    assert found.headers["X-Coordinator-Time"].endswith("Z")
    assert found.headers["Content-Type"] == "application/octet-stream"
    assert found.headers["X-Content-Type-Options"] == "nosniff"
    assert (await rest.get("/keys/config/colour?revision=2")).body == b"blue"
    assert (await rest.ask("DELETE", "/keys/config/colour")).json == {"revision": 4}
    for method in ("GET", "DELETE"):
        gone = await rest.ask(method, "/keys/config/colour")
        assert (gone.status, gone.reason) == (404, "KEY_NOT_FOUND")


async def test_head_has_the_headers_alone(rest: Rest) -> None:
    await rest.put("/keys/a", b"blue")
    head = await rest.ask("HEAD", "/keys/a")
    assert (head.status, head.body, head.headers["ETag"]) == (200, b"", '"2"')
    assert head.headers["Content-Length"] == "4"
    assert (await rest.ask("HEAD", "/keys/b")).status == 404


@pytest.mark.parametrize(
    "key",
    [b"/", b"//a//", b"/a%2Fb", b"/a+b c", b"/\xff\x00\r\n", b"no slash", b"/..", b"/a?b#c&d=e"],
)
async def test_every_key_has_a_path(rest: Rest, key: bytes) -> None:
    name = f"/key?name={quote(key, safe='')}"
    await rest.put(name, key)
    assert (await rest.get(name)).body == key
    if key.startswith(b"/"):
        assert (await rest.get("/keys" + quote(key))).body == key
        assert (await rest.get("/keys/" + quote(key[1:], safe=""))).body == key
    assert [kv.value for kv in (rest.node.state.get(key),) if kv] == [key]


async def test_conditional_writes(rest: Rest) -> None:
    assert (await rest.put("/keys/a", b"1", If_None_Match="*")).status == 201
    taken = await rest.put("/keys/a", b"2", If_None_Match="*")
    assert (taken.status, taken.headers["ETag"]) == (412, '"2"')
    assert (await rest.put("/keys/a", b"2", If_Match='"2"')).headers["ETag"] == '"3"'
    for header in ('"2"', 'W/"3"', '"2", "4"', '"none"', "2"):
        refused = await rest.put("/keys/a", b"lost", If_Match=header)
        assert (refused.status, refused.headers["ETag"]) == (412, '"3"'), header
        assert refused.json["details"] == {"revision": "3", "applied": "no"}
    assert (await rest.put("/keys/a", b"3", If_Match='"1", "3"')).status == 200
    assert (await rest.put("/keys/a", b"4", If_Match="*")).status == 200
    assert (await rest.put("/keys/a", b"5", If_Match="5", If_None_Match='"4"')).status == 200
    assert (await rest.put("/keys/a", b"lost", If_None_Match='W/"6"')).status == 412
    assert (await rest.ask("DELETE", "/keys/a", If_Match="5")).status == 412
    assert (await rest.ask("DELETE", "/keys/a", If_Match="6")).status == 200
    missing = await rest.put("/keys/a", b"lost", If_Match="*")
    assert missing.status == 412 and "ETag" not in missing.headers
    assert rest.node.state.get(b"/a") is None


@pytest.mark.parametrize("header", ["", "5 6", '"5', "W/5", "**", '*, "5"'])
async def test_invalid_conditions_are_refused(rest: Rest, header: str) -> None:
    assert (await rest.put("/keys/a", b"lost", If_Match=header)).status == 400
    assert rest.node.state.revision == 1


async def test_conditional_reads(rest: Rest) -> None:
    await rest.put("/keys/a", b"1")
    for header in ('"2"', 'W/"2"', '"1", "2"', "*"):
        known = await rest.get("/keys/a", If_None_Match=header)
        assert (known.status, known.body, known.headers["ETag"]) == (304, b"", '"2"')
    assert (await rest.get("/keys/a", If_None_Match='"1"')).status == 200
    assert (await rest.get("/keys/a", If_Match='"1"')).status == 412


@pytest.mark.ci
async def test_a_read_can_wait(rest: Rest) -> None:
    reading = asyncio.create_task(rest.get("/keys/a?wait=30"))
    await waiting(rest)
    await rest.put("/keys/b", b"other")
    await rest.put("/keys/a", b"1")
    assert (await reading).body == b"1"
    reading = asyncio.create_task(rest.get("/keys/a?wait=30", If_None_Match='"3"'))
    await waiting(rest)
    await rest.ask("DELETE", "/keys/a")
    assert (await reading).status == 404
    await rest.put("/keys/a", b"2")
    unchanged = await rest.get("/keys/a?wait=1", If_None_Match='"5"')
    assert unchanged.status == 304
    assert (await rest.get("/keys/a?wait=1", If_None_Match='"4"')).body == b"2"


async def waiting(rest: Rest) -> None:
    """Waits until a client waits for a change."""
    before = 1  # the watch of the catalog
    await until(lambda: rest.node.watch_count > before, 5)


async def test_a_client_that_disconnects_leaves_nothing(rest: Rest) -> None:
    reading = asyncio.create_task(rest.get("/keys/a?wait=30"))
    await waiting(rest)
    reading.cancel()
    await until(lambda: rest.node.watch_count <= 1, 5)


async def test_the_largest_value(small: Rest) -> None:
    largest = b"x" * (small.node.limits.request_size_bytes_max - 10)
    assert (await small.put("/keys/a", largest)).status == 201
    assert (await small.get("/keys/a")).body == largest
    for size in (10_001, 30_000):
        refused = await small.put("/keys/a", b"x" * size)
        assert (refused.status, refused.reason) == (413, "LIMIT_EXCEEDED")
    long = await small.put("/keys/" + "a" * 101, b"")
    assert (long.status, long.json["details"]["limit"]) == (413, "100")


async def test_a_key_belongs_to_a_session(rest: Rest) -> None:
    refused = await rest.put("/keys/a?session=77", b"")
    assert (refused.status, refused.reason) == (404, "SESSION_NOT_FOUND")
    assert (await rest.put("/keys/a?session=x", b"")).status == 400
    assert (await rest.put("/keys/a?session=9999999999999999999", b"")).status == 400
