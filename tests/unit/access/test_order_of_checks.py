"""A caller is identified and authorised before anything that it sent is parsed, and before any body is sent."""

import re
from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any

import aiohttp
import pytest

from coordinator.errors import RequestError
from coordinator.gateways.etcd import json_calls, json_gateway
from coordinator.http_framework.json_api import JsonApi
from coordinator.net.rpc import CLIENT, Service, SplitMethod, Unary
from coordinator.plugins.interface import ANONYMOUS_SIZE_BYTES_MAX
from coordinator.state.accounts import Need
from coordinator.state.commands import AddRole, ChangeAccounts, Put, SessionOpen, Txn, Write
from coordinator.state.model import Access
from tests.support.waiting import soon
from tests.unit.access.conftest import Gated

pytestmark = pytest.mark.ci

KEYS_IN_THE_BODY = {"/txn", "/copy", "/restore", "/sessions", "/webhooks", "/webhooks/{id}"}
"""For these routes, only the body says which rights are needed."""
FOR_EVERY_USER = "/me/password"
LARGE = b"{" + b" " * ANONYMOUS_SIZE_BYTES_MAX + b"}"


@pytest.fixture
async def ask(gated: Gated) -> AsyncIterator[Any]:
    async with gated.hosted, aiohttp.ClientSession(f"http://127.0.0.1:{gated.hosted.port}") as web:

        async def ask(user: str, method: str, path: str, body: Any = None) -> tuple[int, str]:
            headers = [("Authorization", token) for _, token in gated.metadata(user)]
            async with web.request(method, path, data=body, headers=headers) as answer:
                return answer.status, await answer.text()

        yield ask


async def test_no_endpoint_parses_a_body_of_a_caller_without_rights(gated: Gated, ask) -> None:
    index = gated.node.consensus_status.commit_index
    endpoints = gated.hosted.host.shared(JsonApi)._endpoints
    with_body = [each for each in endpoints if each.body is not None and not each.public]
    assert len(with_body) > 15
    for each in with_body:
        path = "/api/v1" + re.sub(r"\{(/?)\w+\}", r"\1x", each.path)
        path += "?name=x" * (each.path == "/key")
        path += "?name=x" * (each.method == "PATCH" and each.path in ("/users", "/roles"))
        path += "?key=x" * each.path.startswith("/check/")
        for body in (b"{broken", None):
            assert (await ask("", each.method, path, body))[0] == 401, path
        status, _ = await ask("eve", each.method, path, b"{broken")
        assert status == (400 if each.path in {*KEYS_IN_THE_BODY, FOR_EVERY_USER} else 403), path
    assert gated.node.consensus_status.commit_index == index


async def test_evaluations_check_the_caller_first(ask) -> None:
    assert (await ask("", "POST", "/ofrep/v1/evaluate/flags", b"{broken"))[0] == 401
    assert (await ask("eve", "POST", "/ofrep/v1/evaluate/flags/x", b"{broken"))[0] == 403


async def test_a_log_in_is_small(ask) -> None:
    async def without_length():
        yield LARGE

    for body in (LARGE, without_length()):
        assert (await ask("", "POST", "/api/v1/login", body))[0] == 413


@pytest.mark.parametrize("path", ["/v3/kv/txn", "/v3/watch"])
async def test_large_json_of_strangers_is_not_parsed_for_etcd(ask, path: str, monkeypatch) -> None:
    assert (await ask("eve", "POST", "/v3/kv/txn", LARGE))[0] == 200
    for module in (json_calls, json_gateway):
        monkeypatch.setattr(module, "read_message", None)
    assert "user name is empty" in (await ask("", "POST", path, LARGE))[1]


@pytest.mark.parametrize("user", ["", "only a certificate"])
async def test_a_stranger_can_not_propose_even_an_empty_transaction(
    gated: Gated, user: str
) -> None:
    with pytest.raises(RequestError):
        await gated.access.node_of(user).propose(Write(Txn((), ())), soon())


@pytest.mark.parametrize(
    "path",
    [
        "/export?prefix=/b/",
        "/export?prefix=/b/&format=csv",
        "/export/summary?prefix=/b/",
        "/watch?prefix=/b/",
        "/subscribe?channel=b",
        "/history?key=/b/1",
        "/search?text=a&prefix=/b/",
    ],
)
async def test_a_refusal_has_its_status(ask, path: str) -> None:
    assert (await ask("", "GET", f"/api/v1{path}"))[0] == 401
    status, text = await ask("ann", "GET", f"/api/v1{path}")
    assert status == 403 and "this needs the right to read the key" in text


async def test_a_refusal_does_not_name_the_keys_of_a_session(gated: Gated) -> None:
    await gated.apply(SessionOpen(7, 60_000, None, (), "bob"))
    await gated.put(b"/b/hidden", session=7)
    ann = gated.access.node_of("ann")
    for work in (ann.keep_alive([7], soon()), ann.propose(Write(Put(b"/a/1", b"", 7)), soon())):
        with pytest.raises(RequestError, match="the session belongs to another user") as refused:
            await work
        assert "hidden" not in refused.value.message


@pytest.mark.parametrize(
    ("low", "high", "words"),
    [
        (b"/a", b"/a\0", "the key '/a'"),
        (b"/a/", b"/a0", "the keys with the prefix '/a/'"),
        (b"/a", b"/c", "the keys from '/a' to before '/c'"),
        (b"/a", None, "all keys from '/a' on"),
        (b"", None, "all keys"),
        (b"\x1b\xff", b"\x1b\xff\0", r"the key '\x1b\xff'"),
        (b"k" * 4000, b"k" * 4000 + b"\0", f"the key '{'k' * 200}'..."),
    ],
    ids=range(7),
)
def test_a_need_in_words(low: bytes, high: bytes | None, words: str) -> None:
    assert str(Need(Access.WRITE, low, high)) == f"write {words}"


@pytest.mark.parametrize("split", [False, True])
async def test_any_service_is_audited_with_the_address_of_its_client(
    gated: Gated, split: bool
) -> None:
    def build(node):
        def add_role(call, request):
            return node.propose(ChangeAccounts(AddRole("new")), soon())

        method = SplitMethod(add_role) if split else add_role
        return [Service("any.Name", (Unary("Any", object, object, method),))]

    (service,) = gated.access.services(build)
    metadata = dict(gated.metadata("root"))
    call = SimpleNamespace(peer="ipv4:10.1.2.3:4", metadata=metadata)
    # Call the method in the same way as the default gRPC server.
    await service.methods[0].call.select(call).begin(call, None)
    assert [event.client for event in await gated.audited()] == ["10.1.2.3"]
    assert not CLIENT.get()
