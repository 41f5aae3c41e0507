"""The JSON gateway, with a real HTTP client."""

import asyncio
import io
import json
import threading
from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Any

import aiohttp
import pytest

from coordinator.gateways.etcd import json_gateway
from coordinator.gateways.etcd.json_calls import to_json
from coordinator.gateways.etcd.json_gateway import PATHS, JsonGateway
from coordinator.gateways.etcd.versions import ETCD_VERSION
from coordinator.node.interface import Alarm, AlarmKind
from tests.support.hosting import Hosted, trial
from tests.support.waiting import forever, until
from tests.unit.gateways.etcd.conftest import Etcd


def hosting(etcd: Etcd, **options: bool) -> Hosted:
    gateway = JsonGateway(etcd.node, etcd.services, lambda call: None, **options)
    return Hosted(etcd.node, trial(lambda host: gateway.register(host.http())))


@pytest.fixture
async def web(etcd: Etcd) -> AsyncIterator[aiohttp.ClientSession]:
    async with (
        hosting(etcd) as hosted,
        aiohttp.ClientSession(f"http://127.0.0.1:{hosted.port}") as client,
    ):
        yield client


async def post(web: aiohttp.ClientSession, path: str, **fields: Any) -> tuple[int, Any]:
    headers = fields.pop("headers", None)
    async with web.post(path, data=json.dumps(fields), headers=headers) as answer:
        return answer.status, await answer.json()


async def line(answer: aiohttp.ClientResponse) -> Any:
    async with asyncio.timeout(5):
        return json.loads(await answer.content.readline())


def test_every_method_has_a_path(etcd: Etcd) -> None:
    for service in etcd.services:
        assert set(PATHS[service.name]) == {method.name for method in service.methods}


async def test_calls(web: aiohttp.ClientSession) -> None:
    assert (await post(web, "/v3/kv/put", key="Zm9v", value="YmFy"))[0] == 200
    status, found = await post(web, "/v3beta/kv/range", key="Zm9v")
    assert status == 200 and found["kvs"][0]["value"] == "YmFy" and found["count"] == "1"
    missing = "etcdserver: requested lease not found"
    assert await post(web, "/v3/kv/lease/revoke", ID="5") == (
        404,
        {"error": missing, "message": missing, "code": 5},
    )
    assert (await post(web, "/v3/auth/enable"))[0] == 400
    async with web.post("/v3/auth/user/list") as answer:
        assert answer.status == 200 and "header" in await answer.json()
    async with web.post("/v3/kv/put", data=io.BytesIO(b"x" * (4 << 20))) as answer:
        assert answer.status == 400
        assert (await answer.json())["message"] == "etcdserver: request is too large"
    async with web.post("/v3/kv/range", data=b"nonsense") as answer:
        assert answer.status == 400 and (await answer.json())["code"] == 3


async def test_large_replies_are_converted_on_a_thread(
    web: aiohttp.ClientSession, monkeypatch: pytest.MonkeyPatch
) -> None:
    await post(web, "/v3/kv/put", key="Zm9v", value="YmFy")
    converted_in: list[int] = []

    def convert(*arguments: Any) -> Any:
        converted_in.append(threading.get_ident())
        return to_json(*arguments)

    monkeypatch.setattr(json_gateway, "to_json", convert)
    small = await post(web, "/v3/kv/range", key="Zm9v")
    monkeypatch.setattr(json_gateway, "LARGE_REPLY_BYTES", 0)
    assert await post(web, "/v3/kv/range", key="Zm9v") == small
    assert converted_in[0] == threading.get_ident() != converted_in[1]


@pytest.mark.parametrize(
    ("method", "path", "status", "text"),
    [
        ("POST", "/v3/kv/nothing", 404, "Not Found\n"),
        ("GET", "/v3/", 404, "Not Found\n"),
        ("POST", "/v3beta/kv/range/", 404, "Not Found\n"),
        ("GET", "/v3/kv/range", 405, "Method Not Allowed\n"),
    ],
)
async def test_unknown_paths_get_plain_text(
    web: aiohttp.ClientSession, method: str, path: str, status: int, text: str
) -> None:
    async with web.request(method, path) as answer:
        assert (answer.status, await answer.text()) == (status, text)
        assert answer.content_type == "text/plain"


async def test_with_tls_keys_are_not_served_without_it(etcd: Etcd) -> None:
    async with (
        hosting(etcd, encrypted_only=True) as hosted,
        aiohttp.ClientSession(f"http://127.0.0.1:{hosted.port}") as client,
    ):
        for path in ("/v3/kv/put", "/v3beta/watch", "/v3/maintenance/snapshot"):
            status, answer = await post(client, path, key="Zm9v")
            assert status == 403 and "use https" in answer["message"]
        async with client.get("/health") as answer:
            assert answer.status == 200
    assert etcd.node.state.revision == 1


async def test_requests_of_web_pages_are_refused(etcd: Etcd, web: aiohttp.ClientSession) -> None:
    # Forms and scripts of any web page may send text to any address without permission.
    for origin in ("http://elsewhere.example", str(web._base_url), "null"):
        page = {"Origin": origin, "Content-Type": "text/plain"}
        for path in ("/v3/kv/put", "/v3/watch"):
            status, reported = await post(web, path, key="Zm9v", value="YmFy", headers=page)
            assert status == 403 and reported["code"] == 7
    assert (await post(web, "/v3/kv/range", key="Zm9v"))[1].get("count") in (None, "0")


async def test_a_header_requires_a_leader(etcd: Etcd, web: aiohttp.ClientSession) -> None:
    etcd.bus.elect(None)
    wants = {"Grpc-Metadata-hasleader": "true"}
    status, reported = await post(web, "/v3/kv/range", key="Zm9v", serializable=True, headers=wants)
    assert status == 503 and reported["message"] == "etcdserver: no leader"
    async with web.get("/health") as answer:
        assert answer.status == 503
        assert await answer.json() == {"health": "false", "reason": "RAFT NO LEADER"}


async def test_a_watch_sends_a_line_for_each_response(
    etcd: Etcd, web: aiohttp.ClientSession
) -> None:
    await etcd.bus.settle()
    others = etcd.node.watch_count
    body = json.dumps({"create_request": {"key": "Zm9v"}})
    answer = await web.post("/v3/watch", data=body)
    assert (await line(answer))["result"]["created"] is True
    await etcd.put(b"foo", b"bar")
    (event,) = (await line(answer))["result"]["events"]
    assert event["kv"]["value"] == "YmFy"
    answer.close()
    await until(lambda: etcd.node.watch_count == others, 5)


@pytest.mark.ci
async def test_a_stream_ends_with_an_error_when_the_server_stops(etcd: Etcd) -> None:
    async with (
        hosting(etcd) as hosted,
        aiohttp.ClientSession(f"http://127.0.0.1:{hosted.port}") as client,
    ):
        body = json.dumps({"create_request": {"key": "Zm9v"}})
        answer = await client.post("/v3/watch", data=body)
        assert (await line(answer))["result"]["created"] is True
        async with asyncio.timeout(5):
            await hosted.host.stop(60)
        assert await line(answer) == {
            "error": {
                "grpc_code": 14,
                "http_code": 503,
                "message": "etcdserver: server stopped",
                "http_status": "Service Unavailable",
            }
        }
        assert await answer.content.read() == b""


async def test_a_stream_accepts_several_objects(web: aiohttp.ClientSession) -> None:
    await post(web, "/v3/lease/grant", ID="5", TTL="60")
    async with web.post("/v3/lease/keepalive", data='{"ID": 5}\n{"ID": "6"}') as answer:
        first, second = [json.loads(text) for text in (await answer.text()).splitlines()]
    assert first["result"]["TTL"] == "60" and "TTL" not in second["result"]
    async with web.post("/v3/lease/keepalive", data='{"ID": 5} nonsense') as answer:
        first, second = [json.loads(text) for text in (await answer.text()).splitlines()]
    assert second["error"].pop("message")
    assert second["error"] == {"grpc_code": 3, "http_code": 400, "http_status": "Bad Request"}
    async with web.post("/v3/lease/keepalive", data="nonsense") as answer:
        assert answer.status == 400 and (await answer.json())["code"] == 3


async def test_versions_and_health(web: aiohttp.ClientSession) -> None:
    async with web.get("/version") as answer:
        assert await answer.json() == {"etcdserver": ETCD_VERSION, "etcdcluster": "3.7.0"}
    async with web.get("/health") as answer:
        assert await answer.json() == {"health": "true", "reason": ""}


async def test_the_v2_api_fails_as_in_etcd_and_not_like_a_missing_key(
    web: aiohttp.ClientSession,
) -> None:
    for method, path in (("GET", "keys/a?wait=true"), ("PUT", "keys/a/b"), ("GET", "machines")):
        async with web.request(method, f"/v2/{path}") as answer:
            assert (answer.status, answer.content_type) == (404, "text/plain")
            assert await answer.text() == "404 page not found\n"


async def test_health_ignores_excluded_alarms(
    etcd: Etcd, web: aiohttp.ClientSession, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def health(query: str = "") -> tuple[int, str]:
        async with web.get("/health" + query) as answer:
            return answer.status, (await answer.json())["reason"]

    alarms = (Alarm(AlarmKind.SPACE_QUOTA, 0, "full"), Alarm(AlarmKind.DIVERGED, 1, "differs"))
    monkeypatch.setattr(etcd.node, "alarms", lambda: alarms)
    assert await health() == (503, "ALARM NOSPACE: full; ALARM CORRUPT: differs")
    assert await health("?exclude=NOSPACE") == (503, "ALARM CORRUPT: differs")
    assert await health("?exclude=NOSPACE&exclude=CORRUPT") == (200, "")
    monkeypatch.setattr(etcd.node, "alarms", lambda: ())
    etcd.bus.elect(None)
    assert await health() == (503, "RAFT NO LEADER")
    assert await health("?serializable=false") == (503, "RAFT NO LEADER")
    assert await health("?serializable=true") == (200, "")


async def test_a_missing_body_times_out(etcd: Etcd, web: aiohttp.ClientSession) -> None:
    etcd.node.timing = replace(etcd.node.timing, http_request_ms=50)

    async def slow() -> AsyncIterator[bytes]:
        yield b'{"key": '
        await forever()

    async with web.post("/v3/kv/range", data=slow()) as answer:
        assert answer.status == 408
