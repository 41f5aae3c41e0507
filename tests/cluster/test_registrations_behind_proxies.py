"""With the proxy configurations of deploy/ and the manual's settings, a failing proxy or node removes no instance."""

import asyncio
import re
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from threading import Event

import grpc
import httpx
import pytest

from coordinator_client import connect
from coordinator_client.pb import registry_pb2, registry_pb2_grpc
from tests.cluster.proxies import DEPLOY, proxy
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(300)]

MANUAL = (DEPLOY.parent / "docs/operate/networks.md").read_text()
TTL_S, GRACE_S = map(int, re.search(r"ttl_s=(\d+), disconnect_grace_s=(\d+)", MANUAL).groups())
DOWN_S = int(re.search(r"down for up to (\d+) s", MANUAL)[1])
SILENCE_S, PAUSE_S = 5, 0.1
STATES = ("passing", "maintenance", "draining") * 2
"""Each interface registers one instance per entry, which is enough for every node to get some instances."""
INSTANCE = {"address": "127.0.0.1", "port": 80, "state": "starting"}


async def hold_http(address: str, id: str) -> None:
    url = f"http://{address}/api/v1/services/web/{id}/hold"
    body = INSTANCE | {"run": id, "ttl_s": TTL_S, "disconnect_grace_s": GRACE_S}
    async with httpx.AsyncClient(timeout=SILENCE_S) as http:
        while True:
            with suppress(httpx.TransportError):
                assert not (await http.post(url, json=body)).is_client_error
            await asyncio.sleep(PAUSE_S)


async def hold_grpc(address: str, id: str) -> None:
    request = registry_pb2.HoldRequest(
        instance=INSTANCE | {"service": "web", "id": id, "state": "STATE_STARTING"},
        run=id,
        ttl_ms=1000 * TTL_S,
        disconnect_grace_ms=1000 * GRACE_S,
    )
    own_connection = [("grpc.use_local_subchannel_pool", 1)]
    async with grpc.aio.insecure_channel(address, own_connection) as channel:
        while True:
            call = registry_pb2_grpc.RegistryStub(channel).Hold(request)
            with suppress(grpc.RpcError, TimeoutError):
                while await asyncio.wait_for(call.read(), SILENCE_S):
                    pass
            call.cancel()
            await asyncio.sleep(PAUSE_S)


@contextmanager
def held(grpc_address: str, http_address: str) -> Iterator[None]:
    """Runs the manual's loop for the instances of both interfaces."""

    async def run() -> None:
        async with asyncio.TaskGroup() as group:
            calls = [hold_grpc(grpc_address, f"grpc{n}") for n in range(len(STATES))]
            calls += [hold_http(http_address, f"http{n}") for n in range(len(STATES))]
            tasks = [group.create_task(each) for each in calls]
            await asyncio.to_thread(done.wait)
            for task in tasks:
                task.cancel()

    done = Event()
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(asyncio.run, run())
        try:
            yield
        finally:
            done.set()
            running.result()


@pytest.mark.parametrize("trouble", ["restart", "frozen-leader", "frozen-follower"])
@pytest.mark.parametrize("kind", ["haproxy-shipped", "nginx-shipped"])
def test_instances_stay_as_they_are(cluster, tmp_path, kind, trouble):
    leader, ports = cluster.leader(), find_free_ports(2)
    direct = cluster.endpoints[(leader + 1) % 3]
    url = f"http://{direct}/api/v1/services/web"

    def instances() -> dict[str, dict]:
        found = httpx.get(url, timeout=30).json()
        assert not found["removed"]
        return {each["id"]: each for each in found["instances"]}

    with ExitStack() as proxies, ExitStack() as programs, connect(direct) as operator:
        address = proxies.enter_context(proxy(kind, cluster, tmp_path, ports))
        own = {}
        for id in (f"python{n}" for n in range(len(STATES))):
            client = programs.enter_context(connect(address, timeout_s=30))
            registration = client.register(
                "web",
                "127.0.0.1",
                80,
                id=id,
                status="starting",
                ttl_s=TTL_S,
                disconnect_grace_s=GRACE_S,
            )
            own[id] = programs.enter_context(registration)
        programs.enter_context(held(address, f"127.0.0.1:{ports[kind == 'nginx-shipped']}"))
        wait_until(lambda: len(instances()) == 3 * len(STATES), 30)
        for id, instance in instances().items():
            if (state := STATES[int(id[-1])]) == "maintenance":
                operator.set_instance_state("web", id, state)
            elif id in own:
                own[id].set_state(state)
            else:
                path = f"{url}/{id}/state?session={instance['session']}"
                httpx.post(path, json={"state": state}).raise_for_status()
        before = instances()
        assert all(each["state"] == STATES[int(id[-1])] for id, each in before.items())

        if trouble == "restart":
            proxies.close()
            time.sleep(DOWN_S)
            proxies.enter_context(proxy(kind, cluster, tmp_path, ports))
            time.sleep(GRACE_S)
        else:
            frozen = leader if trouble == "frozen-leader" else leader % 3 + 1
            cluster.pause(frozen)
            time.sleep(TTL_S + SILENCE_S)
            # The resumed node now notices that its programs have closed their connections.
            cluster.resume(frozen)
            time.sleep(GRACE_S + 2)
        # Unchanged sessions prove that no instance was removed in between.
        assert instances() == before


@pytest.mark.parametrize("kind", ["haproxy-shipped", "nginx-shipped"])
def test_a_caller_starts_without_a_majority(cluster, tmp_path, kind, capfd):
    log = []

    def checks_have_failed() -> bool:
        log.append(capfd.readouterr().err)
        down = ("nodes/n1", "nodes/n2", "nodes/n3", "living/n2", "living/n3")
        return all(f"{server} is DOWN" in "".join(log) for server in down)

    with connect(cluster.endpoints[0]) as client:
        client.put("/services/web/instances/a", '{"address": "127.0.0.1", "port": 80}')
    with proxy(kind, cluster, tmp_path) as address:
        cluster.kill(2)
        cluster.kill(3)
        wait_until(lambda: httpx.get(f"http://{cluster.nodes[0].http}/readyz").is_error)
        if kind == "haproxy-shipped":
            wait_until(checks_have_failed)
        with (
            connect(address, timeout_s=30) as client,
            client.discover("web", allow_stale=True) as view,
        ):
            assert [each.id for each in view.instances()] == ["a"] and view.stale
