"""A whole node in this process: it starts, serves, stops, and recovers."""

import asyncio
import contextlib
import socket
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import dns.asyncquery
import dns.message
import grpc
import httpx
import pytest

from coordinator.catalog.catalog import Catalog
from coordinator.consensus.engine import log_compaction
from coordinator.consensus.interface import Role
from coordinator.errors import ConfigError, FatalError
from coordinator.gateways.dns.settings import DnsSettings
from coordinator.gateways.etcd.pb import kv_pb2 as etcd_pb2
from coordinator.naming import split_address
from coordinator.node.interface import AlarmKind
from coordinator.server import server as server_module
from coordinator.settings.core import Limits, Member, Settings, Timing
from coordinator.state.commands import Put, Write
from coordinator_client import aio
from coordinator_client.errors import Compacted, LimitExceeded
from tests.support.hosts import HOST
from tests.support.waiting import idle, until, wait_until
from tests.unit.server.servers import config, free_port, make, put
from tests.unit.state.workload import bundle


@pytest.mark.ci
async def test_a_node_alone_serves_and_recovers(tmp_path: Path) -> None:
    settings = config(tmp_path)
    revisions = []
    for _ in range(2):
        server = await make(settings)
        await server.start()
        revisions += [await put(settings.client_address, b"/a") for _ in range(2)]
        await server.stop()
        await server.stop()
    assert revisions == [2, 3, 4, 5]


@pytest.mark.ci
@pytest.mark.parametrize("failed", [False, True])
async def test_a_sound_node_takes_a_snapshot_when_it_stops(tmp_path, monkeypatch, failed):
    monkeypatch.setattr(log_compaction, "QUIET_S", 3600)
    monkeypatch.setattr(server_module, "LAST_SNAPSHOT_S", 3600)
    settings = replace(config(tmp_path), limits=Limits(journal_size_bytes_max=1024 * 1024))
    server = await make(settings)
    await server.start()
    for number in range(20):
        revision = await put(settings.client_address, b"/%04d" % number * 1000)
    if failed:
        server._fail(FatalError("its memory is damaged"))
    await server.stop()
    assert len(list(tmp_path.glob("snapshot-*"))) == (not failed)
    server = await make(settings)
    await server.start()
    assert await put(settings.client_address, b"/a") == revision + 1
    assert server.node.state.key_count == 21
    await server.stop()


@pytest.mark.ci
@pytest.mark.skipif(HOST != "front", reason="grpcio's server only supports HTTP/2")
@pytest.mark.parametrize("elsewhere_too", [True, False])
async def test_http_is_answered_on_the_client_port(tmp_path: Path, elsewhere_too: bool) -> None:
    address = f"127.0.0.1:{free_port()}" if elsewhere_too else ""
    settings = replace(config(tmp_path), http_address=address)
    server = await make(settings)
    await server.start()
    try:
        await put(settings.client_address, b"/a")
        async with httpx.AsyncClient(base_url=f"http://{settings.client_address}") as client:
            answer = await client.get("/version")
            assert answer.status_code == 200 and "etcdserver" in answer.json()
            assert (await client.get("/health")).json() == {"health": "true", "reason": ""}
            found = await client.post("/v3/kv/range", content=b'{"key": "L2E="}')
            assert found.json()["count"] == "1"
            paths = (await client.get("/api/v1/openapi.json")).json()["paths"]
            assert paths["/api/v1/range"]["get"]["operationId"] == "read_range"
            metrics = (await client.get("/metrics")).text
            assert 'coordinator_front_calls_total{grpc_code="OK"}' in metrics
            assert 'coordinator_front_connections_total{fate="handed_on"} 1.0' in metrics
    finally:
        await server.stop()


@pytest.mark.ci
async def test_a_stopping_node_is_not_ready(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    settings = replace(config(tmp_path), http_address=f"127.0.0.1:{free_port()}")
    server = await make(settings)
    await server.start()
    await put(settings.client_address, b"/a")
    await server._catalog.wait_ready()
    reported = []
    async with httpx.AsyncClient(base_url=f"http://{settings.http_address}") as client:
        reported.append((await client.get("/readyz")).text)
        stop = server._grpc.stop

        async def ask_and_stop(grace_s: float) -> None:
            reported.append((await client.get("/readyz")).text)
            await stop(grace_s)

        monkeypatch.setattr(server._grpc, "stop", ask_and_stop)
        await server.stop()
    assert reported == ["ok\n", "not ready: it is stopping\n"]


@pytest.mark.ci
async def test_three_nodes_elect_replicate_and_agree(tmp_path: Path) -> None:
    names = ("n1", "n2", "n3")
    cluster = tuple(Member(name, f"127.0.0.1:{free_port()}") for name in names)
    servers = [
        await make(
            Settings(
                grpc_host=HOST,
                name=member.name,
                data_dir=str(tmp_path / member.name),
                client_address=f"127.0.0.1:{free_port()}",
                peer_address=member.peer_address,
                cluster=cluster,
            )
        )
        for member in cluster
    ]
    try:
        for server in servers:
            await server.start()
        for server in servers:
            await put(server.settings.client_address, server.settings.name.encode())
        await until(lambda: len({s.node.consensus_status.applied_index for s in servers}) <= 1, 5)
        assert len({s.node.state.digest() for s in servers}) == 1
        assert {s.node.state.revision for s in servers} == {4}
        members = servers[0].node.members()
        assert [m.peer.name for m in members] == list(names)
        assert [m.client_address for m in members] == [s.settings.client_address for s in servers]
        assert sum(m.leader for m in members) == 1
    finally:
        for server in servers:
            await server.stop()


async def ask_with_leader(address: str) -> int:
    """Requests the applied revision of a member that knows a leader. Raises AioRpcError."""
    async with grpc.aio.insecure_channel(address) as channel:
        call = channel.unary_unary(
            "/etcdserverpb.KV/Range",
            request_serializer=etcd_pb2.RangeRequest.SerializeToString,
            response_deserializer=etcd_pb2.RangeResponse.FromString,
        )
        request = etcd_pb2.RangeRequest(key=b"a", serializable=True)
        response = await call(request, timeout=20, metadata=(("hasleader", "true"),))
        return int(response.header.revision)


@pytest.mark.ci
async def test_a_node_that_starts_serves_when_it_knows_a_leader(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = tuple(Member(f"n{i}", f"127.0.0.1:{free_port()}") for i in range(3))
    every = [
        replace(
            config(tmp_path / member.name),
            name=member.name,
            peer_address=member.peer_address,
            cluster=cluster,
        )
        for member in cluster
    ]
    address = every[0].client_address
    monkeypatch.setattr(server_module, "ELECTIONS_AWAITED", 30)
    servers = [await make(settings) for settings in every]
    try:
        await servers[0].start()
        asked = asyncio.create_task(ask_with_leader(address))
        assert not (await asyncio.wait({asked}, timeout=0.3))[0]
        for server in servers[1:]:
            await server.start()
        assert await asked == 1
        # Without a majority, it also serves after a while.
        for server in servers:
            await server.stop()
        monkeypatch.setattr(server_module, "ELECTIONS_AWAITED", 0.5)
        servers = [await make(every[0])]
        await servers[0].start()
        with pytest.raises(grpc.aio.AioRpcError, match="no leader"):
            await ask_with_leader(address)
    finally:
        for server in servers:
            await server.stop()


@pytest.mark.ci
async def test_a_node_with_a_shortened_journal_serves_only_after_it_has_caught_up(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = tuple(Member(f"n{i}", f"127.0.0.1:{free_port()}") for i in range(3))
    every = [
        replace(
            config(tmp_path / m.name), name=m.name, peer_address=m.peer_address, cluster=cluster
        )
        for m in cluster
    ]
    servers = [await make(settings) for settings in every]
    try:
        for server in servers:
            await server.start()
        await put(every[0].client_address, b"/a")
        for server in servers:
            await server.stop()
        max((tmp_path / "n0").glob("journal-*")).unlink()
        monkeypatch.setattr(server_module, "ELECTIONS_AWAITED", 0.01)
        servers = [await make(settings) for settings in every]
        await servers[0].start()
        await idle(0.2)
        assert not servers[0]._serving and servers[0].node.trouble == "journal-lost"
        for server in servers[1:]:
            await server.start()
        await until(lambda: servers[0]._serving, 30)
        assert servers[0].node.state.get(b"/a") is not None
    finally:
        for server in servers:
            await server.stop()


async def test_a_node_that_must_stop_does_not_begin_to_serve(tmp_path: Path) -> None:
    other = Member("other", f"127.0.0.1:{free_port()}")
    settings = config(tmp_path)
    cluster = (Member(settings.name, settings.peer_address), other)
    server = await make(replace(settings, cluster=cluster))
    try:
        await server.start()
        server._engine._fail(FatalError("the members have two histories"))
        await server._opening
        assert not server._serving
    finally:
        await server.stop()


@pytest.mark.ci
async def test_a_node_runs_health_checks(tmp_path: Path) -> None:
    settings = replace(config(tmp_path), limits=Limits(check_interval_ms_min=100))
    server = await make(settings)
    await server.start()
    try:
        async with aio.connect(settings.client_address) as client:
            port = int(settings.client_address.rpartition(":")[2])
            checks = {
                "tcp": aio.TcpCheck(interval_s=0.1),
                "grpc": aio.GrpcCheck(interval_s=0.1, timeout_s=5),
            }
            async with (
                client.register("coordinator", "127.0.0.1", port, checks=checks),
                client.discover("coordinator", healthy=True) as view,
            ):
                (found,) = await view.wait_for(1, timeout_s=10)
                assert {name: c.status for name, c in found.checks.items()} == {
                    "tcp": "passing",
                    "grpc": "passing",
                }
    finally:
        await server.stop()


@pytest.mark.ci
async def test_a_node_answers_dns_if_configured(tmp_path: Path) -> None:
    settings = config(tmp_path).having(DnsSettings(dns_address=f"127.0.0.1:{free_port()}"))
    port = int(settings.of(DnsSettings).dns_address.rpartition(":")[2])
    asked = dns.message.make_query("pay.service.coordinator.", "A")
    server = await make(settings)
    await server.start()
    try:
        async with aio.connect(settings.client_address) as client:
            await client.put("/services/pay/instances/a", '{"address": "10.0.0.7", "port": 80}')
        # Acknowledged writes are applied here, and subscribers are informed in the same turn.
        async with asyncio.timeout(5):
            while not (answer := await dns.asyncquery.udp(asked, "127.0.0.1", 5, port)).answer:
                await idle(0.01)
        assert answer.answer[0].to_text() == "pay.service.coordinator. 0 IN A 10.0.0.7"
        assert (await dns.asyncquery.tcp(asked, "127.0.0.1", 5, port)).answer == answer.answer
    finally:
        await server.stop()
    with pytest.raises(ConnectionError):
        await dns.asyncquery.tcp(asked, "127.0.0.1", 5, port)


async def test_a_catalog_that_fails_stops_the_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(_: Catalog) -> None:
        raise ZeroDivisionError

    monkeypatch.setattr(Catalog, "run", fail)
    server = await make(
        config(tmp_path).having(DnsSettings(dns_address=f"127.0.0.1:{free_port()}"))
    )
    await server.start()
    async with asyncio.timeout(5):
        assert isinstance(await server.failed(), ZeroDivisionError)
    await server.stop()


@pytest.mark.parametrize("field", ["client_address", "peer_address", "dns_address"])
async def test_an_address_in_use_is_a_config_error(tmp_path: Path, field: str) -> None:
    settings = config(tmp_path).having(DnsSettings(dns_address=f"127.0.0.1:{free_port()}"))
    with socket.socket() as taken:
        port = int((vars(settings) | vars(settings.of(DnsSettings)))[field].rpartition(":")[2])
        taken.bind(("127.0.0.1", port))
        taken.listen()
        server = await make(settings)
        with pytest.raises(ConfigError, match=r"in use|can.t listen"):
            await server.start()
        await server.stop()


@pytest.mark.ci
@pytest.mark.parametrize(
    ("limits", "kind"),
    [
        (Limits(disk_free_bytes_min=1 << 62), "disk"),
        (Limits(state_size_bytes_max=20_000), "space-quota"),
    ],
)
async def test_above_the_quota_only_writes_that_free_space_are_accepted(
    tmp_path: Path, limits: Limits, kind: str
) -> None:
    settings = replace(config(tmp_path), limits=limits)
    server = await make(settings)
    await server.start()
    try:
        async with aio.connect(settings.client_address) as client:
            if kind == "space-quota":
                await client.put("/a", "x" * 20_000)
            with pytest.raises(LimitExceeded) as caught:
                await client.put("/b", "")
            assert caught.value.reason == "SPACE_QUOTA"
            with pytest.raises(LimitExceeded):
                async with client.session(ttl_s=5, metadata={"about": "x" * 100}):
                    pass
            status = await client.status(settings.client_address)
            assert [alarm.kind for alarm in status.alarms] == [kind]
            assert status.state_size_bytes_max == limits.state_size_bytes_max
            assert status.disk_free_bytes is not None and status.disk_free_bytes < 1 << 62
            deleted = await client.delete("/a")
            # Above its quota, the node also compacts by itself, possibly earlier.
            with contextlib.suppress(Compacted):
                await client.compact(deleted.revision)
            status = await client.status(settings.client_address)
            assert status.compacted_revision == deleted.revision
            if kind == "space-quota":
                await client.put("/b", "")
                assert not (await client.status(settings.client_address)).alarms
    finally:
        await server.stop()


@pytest.mark.ci
@pytest.mark.parametrize("leads", [True, False])
async def test_a_diverged_node_stops_and_the_others_continue(tmp_path: Path, leads: bool) -> None:
    ports = [(free_port(), free_port()) for _ in range(3)]
    cluster = tuple(
        Member(f"n{i}", f"127.0.0.1:{peer}") for i, (_, peer) in enumerate(ports, start=1)
    )
    servers = [
        await make(
            Settings(
                grpc_host=HOST,
                name=f"n{i}",
                data_dir=str(tmp_path / f"n{i}"),
                client_address=f"127.0.0.1:{client}",
                peer_address=f"127.0.0.1:{peer}",
                cluster=cluster,
                timing=Timing(digest_check_ms=100),
            )
        )
        for i, (client, peer) in enumerate(ports, start=1)
    ]
    for server in servers:
        await server.start()
    try:
        await put(servers[0].settings.client_address, b"/a")
        odd = next(s for s in servers if (s.node.consensus_status.role is Role.LEADER) == leads)
        odd.node.state.apply(bundle([Write(Put(b"/by nobody", b""))]))
        async with asyncio.timeout(20):
            failure = await odd.failed()
        assert "differs from that of a majority" in str(failure)
        await odd.stop()
        others = [server for server in servers if server is not odd]
        revisions = [await put(other.settings.client_address, b"/b") for other in others]
        assert revisions == [3, 4]
        await until(
            lambda: all(
                [(a.kind, a.member) for a in other.node.alarms()]
                == [(AlarmKind.DIVERGED, odd.node.member.id)]
                for other in others
            ),
            20,
        )
    finally:
        for server in servers:
            await server.stop()


HANGING = """
import asyncio, signal, sys
from coordinator.server import server
from coordinator.settings.core import Settings, Timing
from coordinator.node.member import MemberNode

async def never_ends(self):
    await asyncio.Event().wait()

MemberNode.stop = never_ends
server.STOP_EXCESS_S = 0.2
config = Settings(
    data_dir=sys.argv[1],
    client_address=sys.argv[2],
    peer_address=sys.argv[3],
    timing=Timing(drain_ms=200),
)
start = server.Server.start

async def start_and_stop(self):
    await start(self)
    signal.raise_signal(signal.SIGTERM)

server.Server.start = start_and_stop
asyncio.run(server.serve(config))
"""


@pytest.mark.ci
def test_a_node_that_does_not_stop_is_killed_and_prints_its_tasks(tmp_path: Path) -> None:
    addresses = [f"127.0.0.1:{free_port()}" for _ in range(2)]
    done = subprocess.run(
        [sys.executable, "-c", HANGING, str(tmp_path / "node"), *addresses],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.returncode == 1, done.stderr
    assert "did not stop in time" in done.stdout + done.stderr
    assert "most recent call first" in done.stderr
    assert "never_ends" in done.stderr


@pytest.mark.skipif(sys.platform != "linux", reason="other systems don't report the queue")
@pytest.mark.ci
async def test_the_load_includes_waiting_and_open_connections(tmp_path: Path) -> None:
    settings = replace(config(tmp_path), grpc_host="front")
    async with contextlib.AsyncExitStack() as stack:
        server = await make(settings)
        stack.push_async_callback(server.stop)
        await server.start()
        load = server.node.load
        assert (load.backlog(), load.connections()) == (0, 0)
        for _ in range(3):
            stack.enter_context(socket.create_connection(split_address(settings.client_address)))
        # The event loop does not run meanwhile.
        wait_until(lambda: load.backlog() == 3, 5)
        await until(lambda: (load.backlog(), load.connections()) == (0, 3))
