"""If all instances of a service vanish at once, the guard keeps and marks them until they register again."""

import asyncio
import ctypes
import http.client
import json
import signal
import socket
import struct
import subprocess
import sys
import time
from collections.abc import Iterable
from contextlib import ExitStack

import httpx
import pytest

from coordinator_client import aio
from coordinator_client._model.values import Cause
from tests.cluster.harness import Cluster
from tests.support.waiting import wait_until

FLEET = """
import sys, time
from contextlib import ExitStack
import coordinator_client as coordinator
with coordinator.connect(sys.argv[1]) as client, ExitStack() as stack:
    for id in sys.argv[2:]:
        stack.enter_context(client.register("fleet", "127.0.0.1", 8080, id=id, ttl_s=3))
    print("registered", flush=True)
    time.sleep(60)
"""
IDS = [f"i-{n}" for n in range(6)]
WINDOW_S = 6
SO_ATTACH_FILTER = 26


async def start(cluster: Cluster, ids: Iterable[str]) -> subprocess.Popen[bytes]:
    """Starts a program that registers instances."""
    command = [sys.executable, "-c", FLEET, ",".join(cluster.endpoints), *ids]
    program = subprocess.Popen(command, stdout=subprocess.PIPE)
    assert program.stdout is not None
    assert await asyncio.to_thread(program.stdout.readline) == b"registered\n"
    program.stdout.close()
    return program


def kill(program: subprocess.Popen[bytes]) -> None:
    program.send_signal(signal.SIGKILL)
    program.wait()


async def until(changes: aio.Changes, view: aio.ServiceView, wanted: dict[str, str]) -> None:
    """Waits until the view contains exactly these instances with these states."""
    while {i.id: i.state.status for i in view.instances()} != wanted:
        await changes.next(WINDOW_S + 10)


@pytest.mark.full
async def test_a_service_that_vanishes_at_once_is_kept_for_a_while(cluster: Cluster) -> None:
    client = aio.connect(cluster.endpoints)
    programs = []
    try:
        await client.put(
            "/services/fleet/settings", f'{{"guard":{{"window_ms":{WINDOW_S * 1000}}}}}'
        )
        programs.append(await start(cluster, IDS))
        async with client.discover("fleet") as view:
            changes = view.changes()
            await until(changes, view, dict.fromkeys(IDS, "passing"))
            kill(programs[0])
            await until(changes, view, dict.fromkeys(IDS, "critical"))
            for instance in view.instances():
                assert instance.state.guarded and "the guard keeps it" in instance.state.note
                session = await client.get_session(instance.session)
                assert session.metadata == {"coordinator.guard": "fleet"}
                assert session.ttl_s == WINDOW_S
            programs.append(await start(cluster, IDS[:2]))
            wanted = dict.fromkeys(IDS[:2], "passing") | dict.fromkeys(IDS[2:], "critical")
            await until(changes, view, wanted)
            # The next leader gives the kept instances their full time again before it removes them.
            await asyncio.to_thread(cluster.kill, await asyncio.to_thread(cluster.leader))
            causes: dict[str, Cause] = {}
            while len(causes) < len(IDS) - 2:
                change = await changes.next(2 * WINDOW_S + 10)
                if change.type is aio.ChangeType.REMOVED:
                    causes[change.instance.id] = change.cause
            assert causes == dict.fromkeys(IDS[2:], Cause.SESSION_EXPIRED)
            assert {i.id: i.state.status for i in view.instances()} == (
                dict.fromkeys(IDS[:2], "passing")
            )
    finally:
        for program in programs:
            kill(program)
        await client.close()


def cut_off(connection: socket.socket) -> None:
    """Makes the kernel drop all packets that arrive for a socket, without acknowledging them."""
    accept_nothing = ctypes.create_string_buffer(struct.pack("HBBI", 6, 0, 0, 0))
    program = struct.pack("HP", 1, ctypes.addressof(accept_nothing))
    connection.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, program)


@pytest.mark.ci
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells of unacknowledged pings")
@pytest.mark.usefixtures("front_only")
def test_held_calls_that_are_cut_off_silently_are_all_kept(cluster: Cluster) -> None:
    """The calls' connections break one after another, and each grace period ends before the next begins."""
    address, path = cluster.endpoints[0], "/api/v1/services/fleet"
    body = json.dumps({"address": "10.0.0.1", "port": 80, "ttl_s": 7, "disconnect_grace_s": 0})

    def listed() -> list[bool]:
        found = httpx.get(f"http://{address}{path}", timeout=10).json()
        return [instance["guarded"] for instance in found["instances"]]

    with ExitStack() as stack:
        connections = []
        for id in IDS:
            call = http.client.HTTPConnection(address, timeout=20)
            stack.callback(call.close)
            call.request("POST", f"{path}/{id}/hold", body)
            connections.append(stack.enter_context(call.sock.dup()))
            reply = stack.enter_context(call.getresponse())
            next(line for line in reply if line.startswith(b"data:"))
            time.sleep(0.15)  # Spreads the pings.
        for connection in connections:
            cut_off(connection)
        wait_until(lambda: all(listed()))
        assert len(listed()) == len(IDS)
