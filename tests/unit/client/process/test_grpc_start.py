import os
import subprocess
import sys

import pytest

from coordinator_client._transport.choice import GRPCIO, HTTP2, VARIABLE
from tests.unit.client.stage import StageThread

pytestmark = pytest.mark.ci

FORKS = """
import os, sys
import coordinator_client

client = coordinator_client.connect(sys.argv[1])
cache = client.cache("/c/").open()
session = client.session(5).open()
session.put("/c/0")
crashed = 0
for number in range(12):
    child = os.fork()
    if child == 0:
        try:
            cache.wait_for_revision(client.put(f"/c/{number}").revision, 10)
        except coordinator_client.NotUsableHere as error:
            print(error)
        os._exit(0)
    crashed += os.waitpid(child, 0)[1] != 0
print(crashed, len(client.range("/c/", prefix=True).kvs), os.environ.get("GRPC_EXPERIMENTS"))
os._exit(0)
"""


def run(program: str, transport: str, *arguments: str, **environment: str) -> str:
    command = [sys.executable, "-u", "-c", program, *arguments]
    environment = {**os.environ, VARIABLE: transport, **environment}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.parametrize(("transport", "crashes_max"), [(HTTP2, 0), (GRPCIO, 1)])
def test_children_of_an_idle_client_work(
    stage_thread: StageThread, transport: str, crashes_max: int
) -> None:
    # With grpcio's default, about a third of the children crash; with our setting, fewer than one in a hundred
    # (`_process/grpc_start.py`).
    crashed, written, setting = run(FORKS, transport, stage_thread.addresses).split()
    assert int(crashed) <= crashes_max
    assert int(written) >= 12 - int(crashed)
    assert setting == "None"


def test_a_child_warns_that_the_fork_support_of_grpc_is_off(stage_thread: StageThread) -> None:
    settings = {"GRPC_ENABLE_FORK_SUPPORT": "false", "GRPC_EXPERIMENTS": "-pollset_alternative"}
    printed = run(FORKS, GRPCIO, stage_thread.addresses, **settings)
    assert printed.count("GRPC_ENABLE_FORK_SUPPORT=false keeps gRPC from working") == 12
    assert printed.endswith("\n0 1 -pollset_alternative\n")


GREENLETS = """
import os, sys
if sys.argv[2] == "late":
    import coordinator_client
    client = coordinator_client.connect(sys.argv[1])
from gevent import monkey
monkey.patch_all()
import gevent
import coordinator_client
if sys.argv[2] == "late":
    try:
        client.get("/a")
    except coordinator_client.NotUsableHere as error:
        print(error)
    os._exit(0)

client = coordinator_client.connect(sys.argv[1])
watch = client.watch("/g").open()
seen = gevent.spawn(watch.next)
gevent.sleep(0)
client.put("/g", "seen")
print(seen.get(timeout=10).events[0].kv.text)
try:
    watch.next(0.1)
except coordinator_client.DeadlineExceeded:
    print("in time")
child = os.fork()
if child == 0:
    client.put("/g", "child")
    os._exit(0)
print(os.waitpid(child, 0)[1], watch.next(10).events[0].kv.text)
os._exit(0)
"""


@pytest.mark.parametrize("transport", [HTTP2, pytest.param(GRPCIO, marks=pytest.mark.full)])
def test_a_waiting_greenlet_does_not_block_others(
    stage_thread: StageThread, transport: str
) -> None:
    assert run(GREENLETS, transport, stage_thread.addresses, "early") == "seen\nin time\n0 child\n"


@pytest.mark.parametrize("transport", [HTTP2, pytest.param(GRPCIO, marks=pytest.mark.full)])
def test_a_client_from_before_monkey_patching_raises_a_clear_error(
    stage_thread: StageThread, transport: str
) -> None:
    assert "call gevent.monkey.patch_all() first" in run(
        GREENLETS, transport, stage_thread.addresses, "late"
    )


def test_the_stack_size_of_the_program_is_kept() -> None:
    program = (
        "import threading; from coordinator_client._process import grpc_start\n"
        "threading.stack_size(1 << 24); grpc_start.prepare(); print(threading.stack_size())"
    )
    assert int(run(program, GRPCIO)) == 1 << 24
