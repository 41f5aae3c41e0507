"""The secure mode of the benchmarks measures what it claims, on real clusters."""

import asyncio
import contextlib
import shutil
import sys
import time

import grpc
import pytest

from benchmarks.comparison.etcd_client import EtcdClient
from benchmarks.comparison.programs import EtcdProgram, Fleet
from benchmarks.comparison.security import PLAIN, Credentials, Login, enable_users
from benchmarks.comparison.systems import ETCD_VARIABLE, secure_systems
from benchmarks.fleet import Process
from coordinator_client import Tls, aio
from tests.cluster.harness import Cluster
from tests.etcd.peers import DEBIAN
from tests.support.waiting import until

pytestmark = [
    pytest.mark.full,
    pytest.mark.skipif(sys.platform != "linux", reason="the benchmarks need Linux"),
]
TIMEOUT_S = 30


@pytest.mark.parametrize("login", [Login.CERTIFICATE, Login.TOKEN])
@pytest.mark.parametrize("name", secure_systems())
async def test_clients_need_tls_and_a_login_and_are_not_root(name, login, tmp_path, monkeypatch):
    if name == "etcd" and not shutil.which(DEBIAN):
        pytest.skip("etcd is not installed")
    monkeypatch.setenv(ETCD_VARIABLE, DEBIAN)
    system = await asyncio.to_thread(secure_systems(login)[name], tmp_path / name)

    async def put(user: Credentials, key: str) -> None:
        client = EtcdClient(system.etcd_endpoints[0], user)
        try:
            await client.put(key, b"")
        finally:
            await client.close()

    try:
        await (await system.connect()).close()
        await put(system.user, "/allowed")
        nameless = "user name is empty" if login is Login.TOKEN else "UNAVAILABLE"
        for user, key, reason in (
            (system.user, "outside", "permission denied"),
            (Credentials(Tls(system.user.tls.ca_file)), "/allowed", nameless),
            (PLAIN, "/allowed", "UNAVAILABLE"),
        ):
            with pytest.raises(grpc.RpcError, match=reason):
                await put(user, key)
    finally:
        system.stop()


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    """A cluster of one node, and the TLS settings of its user."""
    with contextlib.closing(Cluster(tmp_path_factory.mktemp("secure") / "cluster")) as cluster:
        cluster.start(1, tls=True)
        yield cluster, enable_users(cluster.path, cluster.endpoints[0], Login.CERTIFICATE)[1].tls


async def test_the_requests_of_every_flood_are_served(secure):
    from benchmarks import overload  # only on Linux

    cluster, tls = secure
    async with aio.connect(cluster.endpoints, tls=tls) as client:
        await overload.fill(client, overload.floods.LARGE, 2)
        for load, (port, flood, _) in overload.LOADS.items():
            outcomes = asyncio.Queue[bool]()
            address = cluster.nodes[0].addresses[overload.port_of(load, secure=True)]
            await flood.open(address, outcomes.put_nowait, None if port == "dns" else tls)
            with contextlib.closing(flood):
                for count in (1, 2):  # The second request may reuse the connection.
                    await overload.fill(client, overload.floods.CHANGING, count)
                    flood.begin()
                    assert await asyncio.wait_for(outcomes.get(), TIMEOUT_S), load


@pytest.mark.parametrize("minimal", [False, True])
async def test_the_programs_of_a_fleet_see_a_change(secure, minimal):
    cluster, tls = secure
    number = int(minimal)
    process = Process(Fleet(minimal, cluster.endpoints, 2, 1.0, tls))
    writer = EtcdProgram(cluster.endpoints, tls)

    async def keep_alive_is_traced() -> bool:
        return "sends a keep-alive" in str(await process.call("trace", number, time.monotonic()))

    try:
        await process.call("start", range(number, number + 1))
        began = time.monotonic()
        await writer.create(f"/services/shared/instances/c{number}")
        seen, _ = await process.call("last_to_see", TIMEOUT_S)
        assert began < seen < time.monotonic()
        if not minimal:
            await until(keep_alive_is_traced, TIMEOUT_S)
    finally:
        process.kill()
        await writer.close()
