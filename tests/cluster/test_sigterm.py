"""Tests `drain_on_sigterm` in many kinds of programs. test_rolling_deployment.py tests what callers see."""

import contextlib
import itertools
import json
import os
import re
import signal
import subprocess
import sys
import textwrap
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from coordinator_client import connect, drain_on_sigterm, errors
from coordinator_client._services.instances import service_prefix
from tests.cluster.removals import ORDERLY, WAIT_S_MAX, removals
from tests.support.waiting import wait_until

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


STUBBORN = """
async def main():
    stopped = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopped.set())
    drain_on_sigterm(600)
    options = {"id": "i", "checks": {"own": aio.TtlCheck(60)}}
    async with aio.connect() as client, register(client, **options) as first:
        ready()
        while first.instance.state.status != "draining":
            await asyncio.sleep(0.01)
        await first.set_state("passing")
        await first.report("own")
        try:
            await client.set_instance_state(sys.argv[1], "i", "passing")
        except aio.RequestRefused:
            pass
        lost = first.session
        lost.declare_lost("a test says so")
        while first.session is lost or not first.registered:
            await asyncio.sleep(0.01)
        async with register(client, **options, tags=["new"]) as update, register(client):
            print("tried everything")
            while not stopped.is_set():
                await update.set_state("warning")
                await update.report("own")
            await update.set_state("passing")
            await update.report("own")
        await client.put(f"/services/{sys.argv[1]}/state/end", "{}")
        await client.delete(f"/services/{sys.argv[1]}/state/end")

asyncio.run(main())
"""


@pytest.mark.ci
@pytest.mark.parametrize("blocking", [True, False], ids=["blocking", "asyncio"])
def test_nothing_undoes_the_drain_and_no_call_fails(shared_cluster, blocking):
    source = STUBBORN
    if blocking:
        source = re.sub(r"async |await |asyncio\.run|aio\.(?=connect)", "", source).replace(
            "asyncio", "time"
        )
    with running(shared_cluster, source) as program:
        program.terminate()
        assert program.process.stdout.readline() == "tried everything\n", program.end()
        program.terminate()
        status, _, errors_text = program.end()
        assert status == 0, errors_text
        events = (event for batch in program.watch for event in batch.events)
        states = (
            json.loads(e.kv.value).get("state")
            for e in events
            if e.is_put and "/state/" in e.kv.name
        )
        first, *later = itertools.takewhile(bool, states)
        assert (first, set(later)) == ("passing", {"draining"})


@pytest.mark.ci
def test_a_program_that_outlives_its_drain_can_start_again(shared_cluster):
    source = """
        ready()
        for _ in range(2):
            stopped = []
            signal.signal(signal.SIGTERM, lambda *_: stopped.append(True))
            with connect() as client, register(client) as registration:
                drain_on_sigterm(0)
                before = registration.instance.state.status
                signal.raise_signal(signal.SIGTERM)
                while not stopped:
                    time.sleep(0.01)
                signal.signal(signal.SIGTERM, signal.SIG_DFL)
                registration.set_state("passing")
                print(before, registration.registered)
    """
    with running(shared_cluster, source) as program:
        assert program.end()[:2] == (0, "passing False\npassing False")


@pytest.mark.ci
def test_a_grpc_server_finishes_its_calls(shared_cluster):
    source = """
        import grpc

        async def main():
            async def slow(request, context):
                ready()
                await stopping.wait()
                return b"answered"

            aio.drain_on_sigterm(0)
            handler = grpc.method_handlers_generic_handler("S", {"M": grpc.unary_unary_rpc_method_handler(slow)})
            server, stopping = grpc.aio.server(handlers=[handler]), asyncio.Event()
            port = server.add_insecure_port("127.0.0.1:0")
            await server.start()
            async with grpc.aio.insecure_channel(f"127.0.0.1:{port}", [("grpc.enable_http_proxy", 0)]) as channel:
                call = channel.unary_unary("/S/M")(b"")
                try:
                    await server.wait_for_termination()
                finally:
                    stopping.set()
                    await server.stop(20)
                    print((await call).decode())

        asyncio.run(main())
    """
    with running(shared_cluster, source) as program:
        program.terminate()
        assert program.end()[:2] == (0, "answered")


@pytest.mark.ci
def test_it_warns_when_uvicorn_replaces_the_handler(shared_cluster):
    serve = 'uvicorn.run(lambda *_: None, host="127.0.0.1", port=0, lifespan="off", log_level="critical")'
    source = BLOCKING.format(0).replace("idle()", serve)
    with running(shared_cluster, source, first="import uvicorn") as program:
        assert (
            "(Server.handle_exit) has replaced drain_on_sigterm"
            in program.process.stderr.readline()
        )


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
