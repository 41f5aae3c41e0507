"""What `drain_on_sigterm` does in programs of every shape. test_rolling_deployment.py has the callers' side."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import sys
import textwrap
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from coordinator_client import connect, drain_on_sigterm, errors
from coordinator_client._services.instances import service_prefix
from tests.support.waiting import wait_until

WAIT_S_MAX = 30
ORDERLY = ("draining", "session-closed")
START = """
import asyncio, os, signal, sys, threading, time
from coordinator_client import aio, connect, drain_on_sigterm
from coordinator_client._process import sigterm

usual_timeout_s, sigterm.ANSWER_TIMEOUT_S = sigterm.ANSWER_TIMEOUT_S, 20  # for a busy machine

def register(client, **options):
    return client.register(sys.argv[1], "127.0.0.1", 8080, **options)

def idle():
    # Python runs the handler of a signal that arrives just before a sleep only when that sleep is over.
    for _ in range(1200):
        time.sleep(0.5)

def ready():
    print(os.readlink("/proc/self") if os.getpid() == 1 else os.getpid())
"""
BLOCKING = """
drain_on_sigterm({})
try:
    with connect() as client, register(client):
        ready()
        idle()
finally:
    print("cleaned up")
"""
ASYNCIO = """
async def main():
    aio.drain_on_sigterm({})
    call = asyncio.create_task(asyncio.sleep(600))
    try:
        async with aio.connect() as client, register(client):
            ready()
            await asyncio.sleep(600)
    finally:
        await asyncio.sleep(0.01)
        print("a call was cancelled" if call.done() else "cleaned up")

asyncio.run(main())
"""
BOTH = pytest.mark.parametrize("source", [BLOCKING, ASYNCIO], ids=["blocking", "asyncio"])


class Program:
    def __init__(self, process, view, watch):
        self.process, self.view, self.watch = process, view, watch
        line = process.stdout.readline()
        assert line, process.stderr.read()
        self.id = int(line)

    def terminate(self):
        os.kill(self.id, signal.SIGTERM)

    def wait_for(self, *states):
        wait_until(
            lambda: tuple(each.state.status for each in self.view.instances()) == states, WAIT_S_MAX
        )

    def end(self):
        """Returns the exit status, the rest of the output, and the errors."""
        status = self.process.wait(WAIT_S_MAX)
        return status, self.process.stdout.read().strip(), self.process.stderr.read()


def removals(watch, count):
    """Returns the last state and the cause of the next removals that a watch of a service's keys reports."""
    states, found = {}, []
    while len(found) < count:
        for event in watch.next(timeout_s=WAIT_S_MAX).events:
            kind, id = event.kv.name.split("/")[-2:]
            if kind == "state" and event.is_put:
                states[id] = json.loads(event.kv.value)["state"]
            elif kind == "instances" and not event.is_put:
                found.append((states.get(id), event.cause.value))
    return found


@contextlib.contextmanager
def running(cluster, source, *, first="", under=()):
    name = f"pay-{uuid.uuid4().hex}"
    with (
        connect(cluster.endpoints) as client,
        client.discover(name) as view,
        client.watch(service_prefix(name), prefix=True) as watch,
        subprocess.Popen(
            [*under, sys.executable, "-uc", first + START + textwrap.dedent(source), name],
            env=os.environ | {"COORDINATOR_ENDPOINTS": ",".join(cluster.endpoints)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,
        ) as process,
    ):
        try:
            yield Program(process, view, watch)
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


SHAPES = {
    "blocking": (BLOCKING, ""),
    "asyncio": (ASYNCIO, ""),
    "uvloop": (ASYNCIO.replace("asyncio.run", "uvloop.run"), "import uvloop"),
    "gevent": (BLOCKING, "import gevent.monkey; gevent.monkey.patch_all()"),
    "called twice": ("drain_on_sigterm(600)" + BLOCKING, ""),
    "outside the loop": (
        "drain_on_sigterm({})" + ASYNCIO.replace("aio.drain_on_sigterm({})", "").replace("call.done()", "0"),
        "",
    ),
}  # fmt: skip


@pytest.mark.ci
@pytest.mark.parametrize("shape", SHAPES)
def test_it_drains_deregisters_cleans_up_and_ends(shared_cluster, shape):
    source, first = SHAPES[shape]
    with running(shared_cluster, source.format(0.1), first=first) as program:
        program.terminate()
        assert program.end() == (0, "cleaned up", "")
        assert removals(program.watch, 1) == [ORDERLY]


@pytest.mark.ci
def test_it_ends_the_first_process_of_a_container(shared_cluster):
    unshare = ("unshare", "--user", "--map-root-user", "--pid", "--fork")
    if subprocess.run(" ".join([*unshare, "true"]), shell=True, capture_output=True).returncode:
        pytest.skip("this machine can't make a namespace for processes")
    source = BLOCKING.format(0.1) + "    idle()"
    with running(shared_cluster, source, under=unshare) as program:
        program.terminate()
        assert program.process.stdout.readline() == "cleaned up\n"
        program.terminate()
        assert program.end() == (143, "", "")


@pytest.mark.ci
def test_all_registrations_drain_together_until_a_second_signal(shared_cluster):
    source = """
        async def serve():
            async with aio.connect() as client, register(client):
                opened.set()
                await asyncio.sleep(600)

        drain_on_sigterm(0)
        opened = threading.Event()
        threading.Thread(target=asyncio.run, args=[serve()], daemon=True).start()
        with connect() as client, register(client, drain_s=600), register(client):
            register(client).open().close()
            opened.wait()
            ready()
            sys.stdin.readline()
            late = register(client).open()
            print("one more")
            idle()
    """
    with running(shared_cluster, source) as program:
        program.terminate()
        program.wait_for(*["draining"] * 3)
        print(file=program.process.stdin, flush=True)
        assert program.process.stdout.readline() == "one more\n"
        program.terminate()
        assert program.end() == (0, "", "")
        assert {cause for _, cause in removals(program.watch, 5)} == {"session-closed"}


EARLIER = {
    "signal": "signal.signal(signal.SIGTERM, lambda *_: loop.call_soon_threadsafe(stop.set))",
    "loop": "loop.add_signal_handler(signal.SIGTERM, stop.set)",
}


@pytest.mark.ci
@pytest.mark.parametrize("kind", EARLIER)
def test_an_earlier_handler_is_called_after_the_deregistration(shared_cluster, kind):
    source = f"""
        async def main():
            loop, stop = asyncio.get_running_loop(), asyncio.Event()
            {EARLIER[kind]}
            aio.drain_on_sigterm(0.1)
            async with aio.connect() as client, register(client) as registration:
                ready()
                await stop.wait()
                print(registration.registered)
            return 7

        sys.exit(asyncio.run(main()))
    """
    with running(shared_cluster, source) as program:
        program.terminate()
        assert program.end() == (7, "False", "")


@pytest.mark.ci
def test_children_and_programs_that_did_not_ask_die_of_the_signal(shared_cluster):
    source = """
        with connect() as client, register(client) as registration:
            assert signal.getsignal(signal.SIGTERM) is signal.SIG_DFL
            drain_on_sigterm()
            ready()
            for _ in range(10):
                if not (child := os.fork()):
                    idle()
                os.kill(child, signal.SIGTERM)
                assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == -signal.SIGTERM
            print(registration.instance.state.status, signal.pthread_sigmask(signal.SIG_BLOCK, []))
    """
    with running(shared_cluster, source) as program:
        assert program.end()[:2] == (0, "passing set()")


@pytest.mark.ci
def test_a_program_that_does_not_end_is_ended(shared_cluster):
    source = "threading.Thread(target=time.sleep, args=[600]).start()" + BLOCKING
    with running(shared_cluster, source.format("0, exit_timeout_s=0.5")) as program:
        program.terminate()
        status, _, errors_text = program.end()
        assert status == 1 and "ended by force" in errors_text


@pytest.mark.full
@BOTH
@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_it_ends_although_no_node_answers(cluster, source, fault):
    source = "sigterm.ANSWER_TIMEOUT_S = usual_timeout_s" + source.format(0.1)
    source = source.replace("connect()", "connect(timeout_s=600)")
    with running(cluster, source) as program:
        for number in (1, 2, 3):
            getattr(cluster, fault)(number)
        program.terminate()
        status, output, errors_text = program.end()
        assert (status, output) == (0, "cleaned up") and "Traceback" not in errors_text


def test_a_call_that_can_not_work_is_refused():
    before = signal.getsignal(signal.SIGTERM)
    with ThreadPoolExecutor(1) as pool, pytest.raises(errors.NotUsableHere, match="main thread"):
        pool.submit(drain_on_sigterm).result()
    for wrong in ({"drain_s": -1}, {"drain_s": "5"}, {"exit_timeout_s": None}):
        with pytest.raises(errors.InvalidArgument):
            drain_on_sigterm(**wrong)
    assert signal.getsignal(signal.SIGTERM) is before
