"""Tests the features that the gateway host provides to every gateway, using the gateway in `toy.py` on a full node."""

import asyncio
import contextlib
import subprocess
import sys
from dataclasses import dataclass
from functools import partialmethod
from pathlib import Path
from typing import Any

import pytest

from coordinator.access.logins import hash_password
from coordinator.errors import ConfigError
from coordinator.plugins.interface import Gateway
from coordinator.server.garbage_collection import GcFreezer
from coordinator.server.host import NodeHost
from coordinator.settings.core import Settings
from coordinator.settings.fields import Section, address, limit, text
from coordinator.settings.load import load
from coordinator.state.commands import (
    ChangePassword,
)
from tests.support.bus import Bus
from tests.support.certificates import Authority, needs_openssl
from tests.support.hosting import Hosted, trial
from tests.support.waiting import until
from tests.unit.server.hosting import Line, running, tls_flags
from tests.unit.server.toy import ToySettings


@pytest.mark.ci
@pytest.mark.usefixtures("front_only")
async def test_the_connections_of_every_port_count_for_the_garbage_collector(tmp_path, monkeypatch):
    counts = [0]
    monkeypatch.setattr(GcFreezer, "update", lambda _, keys, watches, now: counts.append(watches))
    async with running(tmp_path) as toy:
        await (await toy.connect()).ask("/a/1")
        for port in ("client", "http", "toy_web"):
            line = await toy.connect(port=port)
            await line.ask("GET /metrics HTTP/1.1\r\nHost: 127.0.0.1\r\n\r")
        counts[:] = [0]
        await until(lambda: len(counts) > 1)
        assert counts[-1] == toy.server.node.watch_count + 4


@pytest.mark.ci
async def test_it_has_its_ports_its_setting_and_its_metric(tmp_path: Path) -> None:
    async with running(tmp_path, {"COORDINATOR_TOY_MISSING": "nothing"}) as toy:
        line = await toy.connect()
        assert [await line.ask("/a/1"), await line.ask("/a/2")] == ["one", "nothing"]
        assert await toy.get("/a/1") == (200, "one")
        assert await toy.has_metric("toy_reads_total 3.0")
        assert await toy.has_metric("coordinator_toy_connections 1.0")
        await toy.server.stop()
        assert await line.read() == ""


@pytest.mark.ci
async def test_its_writes_have_the_limits_of_all_others(tmp_path: Path) -> None:
    async with running(tmp_path, {"COORDINATOR_LIMITS_REQUEST_SIZE_BYTES_MAX": "30000"}) as toy:
        line = await toy.connect()
        assert await line.ask(f"put {'k' * 20_001} v") == "LIMIT_EXCEEDED"
        assert await line.ask(f"put k {'v' * 30_000}") == "LIMIT_EXCEEDED"
        assert [await line.ask("put k v"), await line.ask("k")] == ["ok", "v"]


@pytest.mark.ci
@pytest.mark.parametrize("confirmed", [True, False])
async def test_it_reads_only_what_a_majority_has_confirmed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, confirmed: bool
) -> None:
    async with running(tmp_path) as toy:
        line, asked, caught_up = await toy.connect(), asyncio.Queue(), asyncio.Event()

        async def barrier(value: object) -> object:
            asked.put_nowait(value)
            await caught_up.wait()
            if not confirmed:
                raise toy.server.node.freshness.error()
            return value

        with monkeypatch.context() as patch:
            patch.setattr(
                toy.server.node,
                "readable",
                lambda value, **_: asyncio.ensure_future(barrier(value)),
            )
            line.writer.write(b"/a/1\n")
            line.writer.write_eof()
            over_http = asyncio.ensure_future(toy.get("/a/1"))
            assert {await asked.get(), await asked.get()} == {b"/a/1\n", None}
            await toy.put(b"/a/1", b"new")
            caught_up.set()
            assert await line.read() == ("new" if confirmed else "")
            status, text = await over_http
        assert (status, text) == (200, "new") if confirmed else status == 503
        assert await line.read() == ""


@pytest.mark.parametrize("name", ["toy_address", "toy_web_address"])
def test_the_insecure_rule_covers_its_addresses(name: str) -> None:
    # Only the settings are read: nothing listens.
    flags = {name: "0.0.0.0:7000"}
    with pytest.raises(ConfigError, match=name):
        load(flags, {}, sections=[ToySettings])
    assert load({**flags, "insecure": True}, {}, sections=[ToySettings]).insecure


@pytest.mark.ci
@needs_openssl
async def test_it_has_tls_and_the_users_of_certificates(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    ann = authority.client_context("h2", "http/1.1", shown=authority.issue("ann"))
    async with running(tmp_path, **tls_flags(authority)) as toy:
        await toy.use_accounts()
        line = await toy.connect(ann)
        assert [await line.ask("/a/1"), await line.ask("/b/1")] == ["one", "PERMISSION_DENIED"]
        # Clients in Go offer HTTP/2, which only the client port speaks.
        assert await toy.get("/a/1", ssl=ann) == (200, "one")
        web = await toy.connect(ann, "toy_web")
        assert web.writer.get_extra_info("ssl_object").selected_alpn_protocol() == "http/1.1"
        for port in ("toy", "toy_web"):
            for context in (None, authority.client_context()):
                with contextlib.suppress(OSError):
                    line = await toy.connect(context, port)
                    line.writer.write(b"GET /a/1 HTTP/1.0\r\n\r\n")
                    assert not (await line.reader.read(1)).isalpha(), "at most an alert of TLS"


@pytest.mark.ci
@needs_openssl
async def test_revoked_certificates_are_cut_off_and_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("coordinator.net.encryption.REVOCATION_CHECK_S", 0.02)
    authority = Authority(tmp_path)
    files = authority.issue("stolen")
    stolen = authority.client_context("http/1.1", shown=files)
    other = authority.client_context(shown=authority.issue("other"))
    variables = {
        "COORDINATOR_TIMING_HTTP_REQUEST_MS": "100000",
        "COORDINATOR_TIMING_CLIENT_GREETING_MS": "100000",
    }
    async with running(tmp_path, variables, **tls_flags(authority)) as toy:
        kept = await toy.connect(other)
        cut = [await toy.connect(stolen, port) for port in ("toy", "toy_web", "client")]
        assert await cut[0].ask("/a/1") == "one"
        authority.revoke(files[0])
        assert [await line.read() for line in cut] == ["", "", ""]
        assert await (await toy.connect(stolen)).ask("/a/1") == ""
        assert await kept.ask("/a/1") == "one"


@pytest.mark.ci
async def test_clients_log_in_and_have_the_rights_of_their_user(tmp_path: Path) -> None:
    async with running(tmp_path) as toy:
        early = await toy.connect()
        assert await early.ask("login ann anything") == "ok"
        await toy.use_accounts()
        assert await early.read() == "", "its password was never checked"
        line = await toy.connect()
        assert await line.ask("/a/1") == "LOGIN_REQUIRED"
        assert await line.ask("login ann wrong") == "LOGIN_FAILED"
        assert await line.ask("login ann secret") == "ok"
        assert [await line.ask("/a/1"), await line.ask("/b/1")] == ["one", "PERMISSION_DENIED"]
        ann = {"Authorization": "Basic YW5uOnNlY3JldA=="}
        assert await toy.get("/a/1", headers=ann) == (200, "one")
        assert (await toy.get("/b/2", headers=ann))[0] == 403
        assert (await toy.get("/a/1"))[0] == 401
        await toy.change(ChangePassword("ann", hash_password("new")))
        assert await line.read() == ""
        assert (await toy.get("/a/1", headers=ann))[0] == 401
        await toy.change(ChangePassword("ann", hash_password("secret")))
        assert await toy.get("/a/1", headers=ann) == (200, "one"), "with a new token"
    audit = (toy.data / "audit.log").read_text().splitlines()
    for word in ("LOGIN_FAILED", "/b/1", "/b/2"):
        assert '"127.0.0.1"' in next(entry for entry in audit if word in entry)


@pytest.mark.ci
async def test_pages_of_other_sites_can_not_use_it(tmp_path: Path) -> None:
    async with running(tmp_path) as toy:
        page = {"Origin": "https://other.example"}
        assert (await toy.get("/a/1", method="POST", headers=page))[0] == 403
        assert (await toy.get("/a/1", headers=page | {"Host": "other.example"}))[0] == 403


@pytest.mark.ci
async def test_strangers_have_a_limited_time_to_log_in(tmp_path: Path) -> None:
    async with running(tmp_path, {"COORDINATOR_TIMING_CLIENT_GREETING_MS": "50"}) as toy:
        early = await toy.connect()
        assert await early.ask("/a/1") == "one"
        await toy.use_accounts()
        assert [await early.read(), await (await toy.connect()).read()] == ["", ""]


@pytest.mark.ci
async def test_an_optional_log_in_ends_with_its_password_too(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(NodeHost, "tcp", partialmethod(NodeHost.tcp, log_in=False))
    async with running(tmp_path, {"COORDINATOR_TIMING_CLIENT_GREETING_MS": "1"}) as toy:
        await toy.use_accounts()
        stranger, ann = await toy.connect(), await toy.connect()
        assert await stranger.ask("/a/1") == "LOGIN_REQUIRED"
        assert [await ann.ask("login ann secret"), await ann.ask("/a/1")] == ["ok", "one"]
        await toy.change(ChangePassword("ann", hash_password("new")))
        assert await ann.ask("/a/1") == ""
        assert await stranger.ask("/a/1") == "LOGIN_REQUIRED"


@pytest.mark.ci
async def test_connections_are_limited(tmp_path: Path) -> None:
    async with running(tmp_path, {"COORDINATOR_LIMITS_TOY_CONNECTIONS_MAX": "1"}) as toy:
        first = await toy.connect()
        assert await first.ask("/a/1") == "one"
        second = await toy.connect()
        assert [await second.read(), await second.read()] == ["full", ""]
        first.writer.close()
        await until(lambda: toy.has_metric("coordinator_toy_connections 0.0"))
        assert await (await toy.connect()).ask("/a/1") == "one"
        await toy.connect(port="toy_web")
        assert (await toy.get("/a/1"))[0] == 503


@pytest.mark.ci
async def test_its_task_starts_again_after_an_error(tmp_path: Path) -> None:
    async with running(tmp_path) as toy:
        await toy.put(b"/a/number", b"no number")

        async def failed() -> bool:
            return not await toy.has_metric('coordinator_task_failures_total{task="toy"} 0.0')

        assert await toy.has_metric("# TYPE coordinator_task_failures_total counter")
        await until(failed)
        await toy.put(b"/a/number", b"21")
        await until(lambda: toy.server.node.state.get(b"/a/double"))
        assert await toy.get("/a/double") == (200, "42")


@dataclass(frozen=True)
class Careless(Section):
    plain_address: str = text("127.0.0.1:1", "Not declared as an address.")
    secure_address: str = address("Has TLS.")
    plain_max: int = limit(1, "Not declared to take descriptors.")
    counted_max: int = limit(1, "Connections.", descriptors=True)


@pytest.mark.parametrize(
    ("setup", "complaint"),
    [
        (lambda host: host.tcp("127.0.0.1:1", Line, limit="counted_max"), "not among"),
        (lambda host: host.tcp("plain_address", Line, limit="counted_max"), r"address\(\)"),
        (lambda host: host.tcp("secure_address", Line, limit="plain_max"), "descriptors=True"),
        (lambda host: host.http(address="secure_address"), "not among"),
        (lambda host: host.udp("secure_address", Line), "no TLS"),
    ],
)
async def test_what_would_bypass_a_rule_is_refused(setup: Any, complaint: str) -> None:
    async with Bus("a") as bus, Hosted(bus.nodes[0]) as hosted:
        with pytest.raises(ValueError, match=complaint):
            Hosted(bus.nodes[0], trial(setup, Careless), access=hosted.access)


async def test_the_code_of_a_gateway_is_only_imported_if_it_is_on() -> None:
    gateway = Gateway("toys", "no.such.module", ToySettings, switch="toy_address")
    async with Bus("a") as bus, Hosted(bus.nodes[0], gateway) as hosted:
        config = Settings().having(ToySettings(toy_address="127.0.0.1:1"))
        with pytest.raises(ModuleNotFoundError):
            Hosted(bus.nodes[0], gateway, config=config, access=hosted.access)


@pytest.mark.ci
def test_the_list_of_gateways_imports_only_their_settings() -> None:
    code = "import sys, coordinator.server.gateways; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    assert not {"aiohttp", "grpc", "asyncio", "coordinator.gateways.redis.gateway"} & set(modules)
