"""The library's spans, as OpenTelemetry's real SDK exports them."""

import contextlib

import httpx
import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.semconv.attributes import (
    error_attributes,
    http_attributes,
    server_attributes,
    url_attributes,
)
from opentelemetry.trace import SpanKind, StatusCode, get_current_span

from coordinator_client import Balancer, LockTaken, aio, connect, http_transport, tracing
from coordinator_client._transport import io_async
from tests.unit.client.services.grpc_channels.echoes import AioView, View, instance
from tests.unit.client.web import WebServer

SECRET = "hunter2"


class First:
    """Makes the order of attempts predictable."""

    def choose(self, among, load, key):
        return among[0]


@pytest.fixture
def provider():
    provider = TracerProvider()
    tracing.instrument(provider)
    yield provider
    tracing.uninstrument()


@pytest.fixture
def spans(provider):
    """Provides a function that returns the ended spans, of which none may contain the secret."""
    exporter = InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    yield exporter.get_finished_spans
    assert not [each for each in exporter.get_finished_spans() if SECRET in each.to_json()]


@pytest.mark.parametrize("blocking", [True, False])
async def test_a_request_that_fails_over_is_one_trace(spans, blocking):
    servers = [WebServer(name) for name in "abc"]
    servers[0].stop()
    servers[1].unwilling = {"Retry-After": "1"}
    instances = [each.instance() for each in servers]
    url = f"http://ann:{SECRET}@echo/orders?token={SECRET}"
    if blocking:
        with httpx.Client(transport=http_transport(View(*instances), First())) as http:
            response = http.put(url, content=SECRET)
    else:
        async with httpx.AsyncClient(
            transport=aio.http_transport(AioView(*instances), First())
        ) as http:
            response = await http.put(url, content=SECRET)
    for each in servers[1:]:
        each.stop()

    *attempts, whole = spans()
    assert (whole.name, whole.parent, whole.status.is_ok) == ("balance echo", None, True)
    assert {(each.name, each.kind, each.parent.span_id) for each in attempts} == {
        ("PUT", SpanKind.CLIENT, whole.context.span_id)
    }

    assert len({each.context.trace_id for each in spans()}) == 1

    def column(name):
        return [each.attributes.get(name) for each in attempts]

    assert column("coordinator.instance.id") == ["a", "b", "c"]
    assert column(server_attributes.SERVER_PORT) == [each.port for each in servers]
    assert column(http_attributes.HTTP_REQUEST_RESEND_COUNT) == [None, 1, 2]
    assert column(http_attributes.HTTP_RESPONSE_STATUS_CODE) == [None, 503, 200]
    assert column(error_attributes.ERROR_TYPE) == ["httpx.ConnectError", "503", None]
    assert column(url_attributes.URL_FULL) == ["http://echo/orders"] * 3
    assert f"{attempts[-1].context.span_id:016x}" in response.request.headers["traceparent"]


def test_a_call_that_moves_to_another_node_is_one_span(stage_thread, provider, spans):
    with connect(stage_thread.addresses, shuffle=False) as client:
        stage_thread.stop_front(0)
        with provider.get_tracer("program").start_as_current_span("work") as work:
            client.get(f"/{SECRET}")
            client.put(f"/{SECRET}", SECRET)
        got, opened, put, _ = spans()
    assert [each.name for each in (got, opened, put)] == [
        f"coordinator.v1.{each}" for each in ("KV/Range", "Session/Open", "KV/Put")
    ]
    assert got.parent == put.parent == work.get_span_context() and opened.parent == put.context
    ports = [int(each.rpartition(":")[2]) for each in stage_thread.endpoints]
    assert dict(got.attributes) == {
        "rpc.system.name": "grpc",
        "rpc.method": "coordinator.v1.KV/Range",
        "rpc.status_code": "OK",
        "server.address": "127.0.0.1",
        "server.port": ports[1],
    }
    (failed,) = (each.attributes for each in got.events)
    assert (failed["server.port"], failed["rpc.status_code"]) == (ports[0], "UNAVAILABLE")


async def test_the_wait_for_a_lock_contains_its_calls(client, spans):
    async with client.lock("a", owner=SECRET):
        with pytest.raises(LockTaken):
            await client.lock("a").acquire(0)
        assert not await client.lock("a").try_acquire()
    held, refused, tried = waits = [each for each in spans() if each.name == "acquire Lock"]
    assert [each.attributes["coordinator.lock.acquired"] for each in waits] == [True, False, False]
    assert tried.status.is_ok
    assert held.attributes["coordinator.lock.name"] == "/locks/a" and held.status.is_ok
    assert refused.attributes["error.type"] == "coordinator_client.errors.LockTaken"
    assert "coordinator.v1.KV/Txn" in {each.name for each in spans() if each.parent == held.context}


async def test_a_call_to_one_node_is_traced(client, spans):
    await client.status(client.endpoints[1])
    assert [each.name for each in spans()] == ["coordinator.v1.Cluster/Status"]


def test_each_call_of_a_balancer_names_its_instance(spans):
    only = (instance("a", 1),)
    with contextlib.suppress(OSError), Balancer(lambda: only).pick():
        raise OSError(SECRET)
    (span,) = spans()
    assert (span.name, span.status.status_code) == ("call echo", StatusCode.ERROR)
    assert (span.attributes["coordinator.instance.id"], span.attributes["error.type"]) == (
        "a",
        "OSError",
    )


async def test_background_work_belongs_to_no_request(provider):
    found = []

    async def work():
        found.append(get_current_span().get_span_context().is_valid)

    with provider.get_tracer("program").start_as_current_span("request"):
        await io_async.LastingWorker(work, "test").join(5)
    assert found == [False]


async def test_tracing_is_switched_on_once_and_off_again(client, provider, spans):
    tracing.instrument(provider)
    await client.get("/a")
    tracing.uninstrument()
    await client.get("/a")
    assert len(spans()) == 1
