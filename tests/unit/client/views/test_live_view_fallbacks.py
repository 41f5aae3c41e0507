"""A view opens with old data only after the failover has had its chance, and old data never passes for new."""

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

import coordinator_client
from coordinator_client import aio
from coordinator_client._async.core import watch
from coordinator_client._model import calls
from coordinator_client._transport import io_async as io
from tests.support.waiting import until
from tests.unit.client.accounts import prepare
from tests.unit.client.scripted import scripted
from tests.unit.client.stage import Stage, definition

VIEWS = {
    "flags": lambda client, folder: client.flags(keep_in=folder / "flags"),
    "config": lambda client, folder: client.config("orders", keep_in=folder / "config"),
    "service": lambda client, folder: client.discover("pay", keep_in=folder / "service"),
}


async def store(client: aio.Client, folder: Path) -> None:
    await client.put("/flags/a", definition(True))
    await client.put("/config/orders/default.yaml", "port: 1")
    for make in VIEWS.values():
        async with make(client, folder):
            pass


@pytest.fixture
async def folder(client: aio.Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Has a file for each view, which the view uses as soon as all nodes have failed."""
    monkeypatch.setattr(watch, "FALLBACK_WAIT_S_MIN", 0)
    await store(client, tmp_path)
    return tmp_path


@asynccontextmanager
async def broken(fault: str, count: int) -> AsyncIterator[list[str]]:
    """Yields endpoints that are `refusing`, `silent` from the start, or `hanging` after the HTTP/2 handshake."""

    async def hang(*_: Any) -> None:
        await asyncio.Event().wait()

    async with AsyncExitStack() as stack:
        endpoints = []
        for _ in range(count):
            if fault == "hanging":
                server = await stack.enter_async_context(scripted())
                server.on_stream(calls.WATCH, hang)
                server.on_call(calls.LOGIN, hang)
                endpoints.append(server.endpoint)
                continue
            port = stack.enter_context(socket.socket())
            port.bind(("127.0.0.1", 0))
            if fault == "silent":
                port.listen()
            endpoints.append(f"127.0.0.1:{port.getsockname()[1]}")
        yield endpoints


async def staleness(endpoints: list[str], folder: Path, views: Any, **options: Any) -> set[bool]:
    """Opens each view in a new client of each kind, and returns the values of `stale`."""

    def blocking(make: Any) -> bool:
        with (
            coordinator_client.connect(endpoints, shuffle=False, **options) as client,
            make(client, folder) as view,
        ):
            return view.stale

    async def awaiting(make: Any) -> bool:
        async with (
            aio.connect(endpoints, shuffle=False, **options) as client,
            make(client, folder) as view,
        ):
            return view.stale

    threads = [asyncio.to_thread(blocking, make) for make in views]
    return set(await asyncio.gather(*threads, *map(awaiting, views)))


@pytest.mark.full
@pytest.mark.parametrize("fault", ["silent", "hanging"])
@pytest.mark.parametrize(("count", "logs_in"), [(3, False), (5, True), (7, False)])
async def test_a_silent_minority_makes_no_view_start_from_its_file(
    tmp_path: Path, fault: str, count: int, logs_in: bool
) -> None:
    user = {"user": "root", "password": "top"} if logs_in else {}
    async with Stage(users=True) as stage, broken(fault, count // 2) as bad:
        async with aio.connect(stage.addresses, **user) as root:
            if logs_in:
                await prepare(root)
            await store(root, tmp_path)
        alias = stage.endpoints[0].replace("127.0.0.1", "localhost")
        endpoints = [*bad, *stage.endpoints, alias][:count]
        assert await staleness(endpoints, tmp_path, VIEWS.values(), **user) == {False}


@pytest.mark.full
async def test_a_silent_node_makes_no_view_settle_for_a_stale_list(
    stage: Stage, tmp_path: Path
) -> None:
    views = [
        lambda client, _: client.discover("pay", allow_stale=True),
        lambda client, _: client.discover_all(allow_stale=True),
    ]
    stage.bus.make_stale(2)
    async with broken("hanging", 1) as bad:
        endpoints = [stage.endpoints[1], *bad, stage.endpoints[0]]
        assert await staleness(endpoints, tmp_path, views) == {False}


@pytest.mark.full
@pytest.mark.parametrize("fault", ["refusing", "silent", "hanging"])
async def test_views_start_from_their_files_if_all_nodes_fail(folder: Path, fault: str) -> None:
    async with broken(fault, 3) as bad, asyncio.timeout(30):
        assert await staleness(bad, folder, VIEWS.values()) == {True}


@pytest.mark.parametrize("kind", VIEWS)
async def test_a_view_tries_every_endpoint_before_its_file(
    stage: Stage, folder: Path, kind: str
) -> None:
    async with (
        broken("refusing", 6) as bad,
        aio.connect([*bad, *stage.endpoints], shuffle=False, timeout_s=60) as late,
        VIEWS[kind](late, folder) as view,
    ):
        assert not view.stale


@pytest.mark.parametrize("kind", VIEWS)
async def test_a_start_from_a_file_leaves_the_file_alone(folder: Path, kind: str) -> None:
    before = (folder / kind).read_bytes()
    async with (
        broken("refusing", 3) as bad,
        aio.connect(bad, timeout_s=3600) as late,
        VIEWS[kind](late, folder) as view,
    ):
        assert view.stale
    assert (folder / kind).read_bytes() == before


async def test_later_views_wait_for_nodes_again_after_an_outage(stage: Stage, folder: Path) -> None:
    await stage.stop_front(0)
    async with (
        aio.connect(stage.endpoints[0], timeout_s=3600) as late,
        VIEWS["flags"](late, folder) as first,
    ):
        assert watch.fallback_deadline(late.watch("/a"), None).passed
        await stage.start_front(0)
        await until(lambda: not first.stale)
        async with VIEWS["service"](late, folder) as second:
            assert not second.stale


async def test_the_last_valid_flag_is_not_the_older_one_of_a_file(
    client: aio.Client, folder: Path
) -> None:
    for name in "ab":
        await client.put(f"/flags/{name}", definition(False))
        await client.put(f"/flags/{name}", "{")
    async with VIEWS["flags"](client, folder) as flags:
        assert [flags.get(name, True) for name in "ab"] == [False, False]


async def test_an_invalid_write_brings_no_deleted_flag_back(
    client: aio.Client, folder: Path
) -> None:
    await client.delete("/flags/a")
    for _ in range(2):
        await client.put("/flags/a", "{")
        for view in client.flags(), VIEWS["flags"](client, folder):
            async with view as flags:
                assert flags.evaluate("a", False).error == "PARSE_ERROR"


async def test_the_age_of_settings_counts_from_the_last_message(
    client: aio.Client, folder: Path
) -> None:
    async with client.config("orders") as config:
        assert config.age_s == 0
        # The stream concludes that the program was paused, and the watches have not lost their node yet.
        for stream in client._connection._watch_streams.values():
            stream.interrupted(io.now_s() + 3600)
        assert config.stale and config.age_s > 0
        await client.put("/config/orders/default.yaml", "port: 2")
        await until(lambda: config.age_s == 0)


async def test_stored_settings_are_stale_until_new_ones_are_parsed(
    client: aio.Client, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    seen = []
    read = aio.LiveConfig._read

    def reading(config: Any, kvs: Any) -> Any:
        seen.append(config.stale)
        return read(config, kvs)

    monkeypatch.setattr(aio.LiveConfig, "_read", reading)
    async with client.config("orders", keep_in=folder / "config", keep_wait_s=0) as config:
        await until(lambda: len(seen) == 2 and not config.stale)
    assert seen == [True, True]
