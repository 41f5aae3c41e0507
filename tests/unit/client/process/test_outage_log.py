"""The library logs each decision to stop using a node or an instance once, with its cause, and logs its end."""

import asyncio
import contextlib
import logging
import re
import sys
import threading
from dataclasses import replace

import httpx
import pytest

from coordinator_client import (
    Balancer,
    CoordinatorError,
    Ejection,
    InstanceState,
    aio,
    connect,
    http_transport,
)
from coordinator_client._process import handover, outage_log
from coordinator_client._services.grpc_channels.subchannels import (
    READY,
    TRANSIENT_FAILURE,
    SubchannelTable,
)
from coordinator_client._transport.failures import CANCELED
from tests.support.waiting import until, wait_until
from tests.unit.client.services.grpc_channels.echoes import View, instance
from tests.unit.client.stage import TTL_S, wait_renewed
from tests.unit.client.web import WebServer

LOGGER = "coordinator_client.failover"


@pytest.fixture
def lines(caplog):
    """Provides a function that returns the lines so far, with their levels and without their durations."""
    outage_log.writer.flush()
    caplog.clear()
    caplog.set_level(logging.INFO, LOGGER)

    def read():
        outage_log.writer.flush()
        own = [each for each in caplog.records if each.name == LOGGER]
        return [
            re.sub(r", as noticed after \S+ s$", "", f"{e.levelname} {e.getMessage()}") for e in own
        ]

    return read


async def get(client, stack):
    await client.get("/a")


async def put(client, stack):
    await client.put("/a")


async def keep_alive(client, stack):
    await stack.enter_async_context(client.session(ttl_s=TTL_S / 2))


async def view(client, stack):
    await stack.enter_async_context(client.discover("web"))


async def subscription(client, stack):
    found = await stack.enter_async_context(client.subscribe("news"))

    async def read():
        with contextlib.suppress(CoordinatorError):
            await found.next(0.01)

    return read


@pytest.mark.parametrize("use", [get, put, keep_alive, view, subscription])
async def test_a_lost_node_gets_one_line_and_its_successor_another(stage, lines, use):
    first, second, _ = stage.endpoints
    async with (
        aio.connect(stage.addresses, shuffle=False) as client,
        contextlib.AsyncExitStack() as stack,
    ):
        read = await use(client, stack)
        assert not lines()
        await stage.stop_front(first)
        while read and len(lines()) < 2:
            await read()
        if use in (get, put):
            await use(client, stack)
        await until(lambda: len(lines()) == 2, 10)
    assert re.fullmatch(rf"\w+ the client (has lost|leaves) the node {first}: \S.+", lines()[0])
    assert lines()[1:] == [f"INFO the client goes on with the node {second}"]


async def test_an_outage_of_all_nodes_is_not_repeated(stage, lines):
    async with aio.connect(stage.addresses, shuffle=False) as client:
        for endpoint in stage.endpoints:
            await stage.stop_front(endpoint)
        for _ in range(3):
            with pytest.raises(CoordinatorError):
                await client.get("/a", timeout_s=0.3)
        await stage.start_front(1)
        await client.get("/a", timeout_s=20)
    *lost, back = lines()
    assert [each.split(": ")[0] for each in lost] == [
        f"WARNING the client has lost the node {each}" for each in stage.endpoints
    ]
    assert back == f"INFO the node {stage.endpoints[1]} answers again"


async def test_ordinary_use_and_refusals_log_nothing(stage, client, lines):
    async with client.register("web", "127.0.0.1", 80), client.discover("web") as found:
        async with client.lock("a"):
            found.balancer().pick().done()
        with pytest.raises(CoordinatorError):
            await client.get("/a", revision=10**9)
    await client.close()
    assert not lines()


@pytest.mark.ci
def test_a_handler_that_blocks_holds_up_no_call_and_no_session(stage_thread, lines):
    go_on, handler = threading.Event(), logging.Handler()
    handler.emit = lambda record: go_on.wait(60)
    logging.getLogger(LOGGER).addHandler(handler)
    try:
        with (
            connect(stage_thread.addresses, shuffle=False) as client,
            client.session(ttl_s=TTL_S) as session,
        ):
            stage_thread.stop_front(0)
            wait_renewed(session)
            client.put("/a")
    finally:
        go_on.set()
        logging.getLogger(LOGGER).removeHandler(handler)
    assert len(lines()) == 2


@pytest.fixture
def all_threads_have_begun(monkeypatch):
    """Returns a function that tells whether each thread that the client has started since then has begun to run."""
    start, starting = handover._start_thread, set()

    def note(work):
        starting.add(mark := object())
        return start(lambda: (starting.remove(mark), work()))

    monkeypatch.setattr(handover, "_start_thread", note)
    return lambda: not starting


def test_lines_that_wait_for_a_handler_take_no_thread_each(lines, all_threads_have_begun):
    go_on, emitted, handler = threading.Event(), [], logging.Handler()
    handler.emit = lambda record: go_on.wait(60) and emitted.append(record.getMessage())
    texts, before = [str(number) for number in range(200)], set(sys._current_frames())
    logging.getLogger(LOGGER).addHandler(handler)
    try:
        for text in texts:
            outage_log.writer.add(logging.WARNING, text)
        wait_until(all_threads_have_begun)
        wait_until(lambda: len(set(sys._current_frames()) - before) <= 2)
        go_on.set()
        wait_until(lambda: emitted == texts)
        outage_log.writer.add(logging.WARNING, "later")
        wait_until(lambda: emitted[-1] == "later")
    finally:
        go_on.set()
        logging.getLogger(LOGGER).removeHandler(handler)


def test_a_handler_that_exits_strands_no_line(lines, all_threads_have_begun):
    emitted, handler = [], logging.Handler()
    handler.emit = lambda record: sys.exit(emitted.append(record))
    logging.getLogger(LOGGER).addHandler(handler)
    try:
        with handler.lock:
            for _ in range(200):
                outage_log.writer.add(logging.WARNING, "line")
            wait_until(all_threads_have_begun)
        wait_until(lambda: len(emitted) == 200)
    finally:
        logging.getLogger(LOGGER).removeHandler(handler)


@pytest.mark.parametrize("hindrance", ["lock", "factory"])
def test_the_state_of_logging_fails_no_call(front_only, stage_thread, hindrance):
    stage_thread.stop_front(0)
    with contextlib.ExitStack() as stack:
        stack.callback(outage_log.writer.flush)
        if hindrance == "lock":
            # `dictConfig` holds this lock while it creates handlers, and has emptied the cache of levels.
            logging.getLogger(LOGGER).setLevel(logging.NOTSET)
            stack.enter_context(logging._lock)
        else:
            factory = logging.getLogRecordFactory()
            stack.callback(logging.setLogRecordFactory, factory)
            logging.setLogRecordFactory(
                lambda name, *rest: 1 / 0 if name == LOGGER else factory(name, *rest)
            )
        with connect(stage_thread.addresses, shuffle=False) as client:
            assert client.get("/a") is None


async def test_a_stream_that_the_client_has_cancelled_is_no_loss(stage, lines):
    async with aio.connect(stage.endpoints) as client:
        # A pipeline gives each of its calls a copy of the failure.
        for cause in CANCELED, replace(CANCELED, message="in other words"):
            client._connection.leave(stage.endpoints[0], cause=cause)
    assert not lines()


def test_a_restart_is_no_warning_and_hides_no_loss(lines):
    outages = outage_log.NodeOutages(["a"])
    for now_s in range(0, 60, 20):
        outages.leave("a", now_s, "stopping", harmless=True)
        outages.leave("a", now_s + 5, "refused", harmless=False)
        outages.note_answer("a", now_s + 10)
    outages.leave("a", 1000, "stopping", harmless=True)
    assert not [each for each in lines() if each.startswith("WARNING")]
    for now_s in range(1001, 2000):
        outages.leave("a", now_s, "refused", harmless=False)
    assert lines()[-2:] == [
        "INFO the client leaves the node a: stopping",
        "WARNING the client has lost the node a: refused",
    ]


def test_an_instance_that_keeps_failing_is_logged_once(lines):
    now, only = [0.0], (instance("a", 1),)
    balancer = Balancer(lambda: only, clock=lambda: now[0])
    for now[0] in range(0, 3000, 10):
        with contextlib.suppress(OSError), balancer.pick():
            raise OSError("https://user:secret@host")
    balancer.pick().done()
    name = "the instance a of echo at 127.0.0.1:1"
    assert lines() == [
        f"WARNING {name} is ejected: 5 calls in a row failed, the last with OSError",
        f"INFO {name} works again",
    ]


def test_a_flapping_instance_is_logged_rarely_but_its_last_state_is(lines):
    now, only = [0.0], (instance("a", 1),)
    balancer = Balancer(lambda: only, ejection=Ejection(failures=1), clock=lambda: now[0])
    for now[0] in range(100):
        balancer.pick().done(False)
        balancer.pick().done()
    assert len(lines()) == 2 * outage_log.OUTAGES_MAX and "keeps happening" in lines()[-2]
    for now[0] in range(100, 1000):
        balancer.pick().done(False)
    assert len(lines()) == 2 * outage_log.OUTAGES_MAX + 1 and "is ejected" in lines()[-1]


def test_the_registry_can_end_an_outage_and_cause_a_fallback(lines):
    shown = View(instance("a", 1))
    balancer = Balancer(shown.instances, ejection=Ejection(failures=1))
    balancer.pick().done(False)
    spare = aio.Instance("echo", "b", "127.0.0.1", 2, state=InstanceState("critical", guarded=True))
    for each in (spare, spare, instance("b", 2)):
        shown.show(each)
        balancer.pick().done()
    assert lines()[1:] == [
        "WARNING calls to echo go to instances whose sessions have ended: no instance is healthy",
        "INFO the instance a of echo at 127.0.0.1:1 is no longer among the usable instances",
        "INFO calls to echo go to healthy instances again",
    ]


def test_http_names_the_cause(lines):
    server = WebServer("a")
    shown = View(server.instance())
    with httpx.Client(transport=http_transport(shown, retry_s=0)) as http:
        server.stop()
        with pytest.raises(httpx.ConnectError):
            http.get("http://echo/")
        server = WebServer("a", server.port)
        http.get("http://echo/")
    server.stop()
    assert re.match(
        "WARNING others are preferred to the instance a .*ConnectError.*refused", lines()[0]
    )
    assert len(lines()) == 2 and lines()[1].endswith("works again")


def test_grpc_logs_an_instance_once_although_its_connection_is_replaced(lines):
    table = SubchannelTable("echo")
    for version in "123":
        (subchannel,), _ = table.update([instance("a", 1, version=version)])
        table.note_state(subchannel, TRANSIENT_FAILURE)
    table.note_state(subchannel, READY)
    name = "the instance a of echo at 127.0.0.1:1"
    assert lines() == [
        f"WARNING {name} gets no calls: gRPC can't connect to 127.0.0.1:1",
        f"INFO {name} is connected again",
    ]


async def test_a_connection_that_a_stopping_node_closes_causes_no_advice(stage, lines):
    """A node that stops closes the connections whose handshakes are not complete."""
    async with await asyncio.start_server(lambda _, to: to.close(), "127.0.0.1") as stopping:
        address = f"127.0.0.1:{stopping.sockets[0].getsockname()[1]}"
        async with aio.connect([address, *stage.endpoints], shuffle=False) as client:
            await client.get("/a")
    assert lines()[0] == (
        f"WARNING the client has lost the node {address}: can't connect to {address}: "
        "it closed the connection at once, without a reason"
    )
