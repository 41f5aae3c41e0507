"""Tests that neither gRPC's back-off nor an ejection keeps calls from a server that works, in both clients."""

import asyncio
from contextlib import AsyncExitStack
from dataclasses import replace

import grpc
import pytest

from coordinator_client import InstanceState, aio, grpc_channel
from coordinator_client._services.grpc_channels import subchannels
from coordinator_client._services.grpc_channels.subchannels import (
    BACK_OFF_S,
    RETRY_S,
    SubchannelTable,
)
from tests.support.certificates import Authority
from tests.support.ports import find_free_ports
from tests.support.waiting import until
from tests.unit.client.services.grpc_channels.echoes import (
    SAY,
    WAIT_S,
    AioView,
    Echo,
    First,
    View,
    instance,
)

State = grpc.ChannelConnectivity
PATIENT = [(f"grpc.{each}_reconnect_backoff_ms", 600_000) for each in ("initial", "max")]
"""With these options, gRPC itself makes no second attempt to connect."""
NEWS = [
    {"session": 7},
    {"create_revision": 7},
    {"version": "2"},
    {"state": InstanceState("warning")},
]
A = instance("a", 1)


class Service(AsyncExitStack):
    """Two listed instances with TLS, and a channel that prefers the first."""

    def __init__(self, blocking: bool, authority: Authority) -> None:
        super().__init__()
        self.blocking = blocking
        self.listed = {
            n: instance(n, port) for n, port in zip("ab", find_free_ports(2), strict=True)
        }
        self.view = (View if blocking else AioView)(*self.listed.values())
        certificate, key = (each.read_bytes() for each in authority.issue("echo", "127.0.0.1"))
        self._own = grpc.ssl_server_credentials([(key, certificate)])
        self._trust = grpc.ssl_channel_credentials(authority.file.read_bytes())

    def start(self, name: str) -> Echo:
        server = Echo(name, self.listed[name].port, self._own)
        self.push_async_callback(asyncio.to_thread, server.stop)
        return server

    def open(self, options=PATIENT) -> None:
        make = grpc_channel if self.blocking else aio.grpc_channel
        self.channel = make(self.view, First(), credentials=self._trust, options=options)
        (self.callback if self.blocking else self.push_async_callback)(self.channel.close)

    async def connected(self, names: str) -> None:
        """Waits until these instances are connected, and connecting to the others has failed."""
        wanted = [State.READY if each in names else State.TRANSIENT_FAILURE for each in self.listed]
        await until(lambda: [s.state for s in self.channel._table.subchannels] == wanted, WAIT_S)

    async def say(self, request: bytes = b"") -> bytes | grpc.StatusCode:
        say = self.channel.unary_unary(SAY)
        try:
            if self.blocking:
                return await asyncio.to_thread(say, request, timeout=WAIT_S)
            return await say(request, timeout=WAIT_S)
        except grpc.RpcError as error:
            return error.code()


@pytest.fixture(params=[pytest.param(n, marks=pytest.mark.ci) for n in ("blocking", "asyncio")])
async def service(request, tmp_path):
    async with Service(request.param == "blocking", Authority(tmp_path)) as made:
        yield made


async def test_a_server_that_registers_again_is_connected_at_once(service):
    service.start("b")
    service.open()
    await service.connected("b")
    service.start("a")
    service.view.show(replace(service.listed["a"], session=7), service.listed["b"])
    await service.connected("ab")
    assert await service.say() == b"a"


async def test_the_first_call_reaches_a_server_that_returns_without_news(service, monkeypatch):
    monkeypatch.setattr(subchannels, "BACK_OFF_S", WAIT_S)
    monkeypatch.setattr(subchannels, "RETRY_S", 0)
    service.open()
    assert await service.say() is grpc.StatusCode.UNAVAILABLE
    service.start("b")
    assert await service.say() == b"b"


@pytest.mark.full
async def test_grpc_pauses_briefly_however_often_it_has_failed(service):
    """Without a bound, these attempts would take more than a minute."""
    attempts = []
    async with await asyncio.start_server(
        lambda _, writer: attempts.append(writer.close()), "127.0.0.1", service.listed["a"].port
    ):
        service.open(options=())
        await until(lambda: len(attempts) >= 9, 3 * WAIT_S)
    service.start("a")
    await service.connected("a")


async def test_an_ejected_server_gets_the_calls_when_the_other_stops(service):
    _, other = service.start("a"), service.start("b")
    service.open()
    await service.connected("ab")
    for _ in range(5):
        assert await service.say(b"fail INTERNAL") is grpc.StatusCode.INTERNAL
    assert await service.say() == b"b"
    await asyncio.to_thread(other.stop)
    await service.connected("a")
    assert await service.say() == b"a"


async def test_a_server_whose_own_backend_is_down_gets_a_call_once(service):
    servers = service.start("a"), service.start("b")
    service.open()
    assert await service.say(b"refused") is grpc.StatusCode.UNAVAILABLE
    assert sum(each.calls for each in servers) == 1


@pytest.mark.parametrize("change", [*NEWS, {"metadata": {"load": "3"}, "mod_revision": 7}])
@pytest.mark.parametrize("state", [State.READY, State.CONNECTING, State.TRANSIENT_FAILURE])
@pytest.mark.parametrize("busy", [False, True])
def test_news_replaces_only_a_sub_channel_without_connection_and_calls(change, state, busy):
    table = SubchannelTable("echo")
    (old,), _ = table.update((A,))
    table.note_state(old, State.READY)
    if busy:
        table.pick()
    table.note_state(old, state)
    table.update((replace(A, **change),))
    assert old.retired == (change in NEWS and state is not State.READY and not busy)


@pytest.mark.parametrize("count", [1, 50])
def test_calls_in_an_outage_open_few_connections(count):
    now, opened = 0.0, 0
    table = SubchannelTable("echo", clock=lambda: now)
    listed = tuple(instance(str(n), n + 1) for n in range(count))
    while (now := now + RETRY_S / 8) < 200 * RETRY_S:
        table.retry()
        for each in table.update(listed)[0]:
            table.note_state(each, State.TRANSIENT_FAILURE)
            opened += 1
    assert opened == count + 200


def test_calls_do_not_wait_again_for_a_silent_host():
    now = 0.0
    table = SubchannelTable("echo", clock=lambda: now)
    (silent,), _ = table.update((A,))
    now += BACK_OFF_S
    table.note_state(silent, State.TRANSIENT_FAILURE)
    assert not table.retry() and not table.pending
