"""Bytes that flow are progress, but bytes that only a kernel takes are not."""

import asyncio
import contextlib
import select
import socket
import sys

import pytest

from coordinator.net.progress import Outflow, inflow_of, stall_timeout


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux is asked about its buffers")
def test_only_output_that_had_to_wait_counts() -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname(), timeout=30) as client,
        listener.accept()[0] as server,
    ):
        outflow = Outflow({"socket": server}.get)
        for _ in range(5):
            server.send(b"an event that the client never reads")
            select.select([client], [], [], 30)
            assert not outflow.moved()
        server.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            while True:
                server.send(bytes(65536))
        assert not outflow.moved() and outflow.waits
        while not outflow.moved():
            client.recv(4096)
    assert not outflow.moved()


@pytest.mark.virtual_clock
@pytest.mark.parametrize(("flows_s", "expires_s"), [(0, 10), (0.5, 10), (55.5, 65)])
async def test_a_wait_expires_no_later_than_its_timeout_after_the_last_byte(flows_s, expires_s):
    loop = asyncio.get_running_loop()
    began = loop.time()
    moved = inflow_of(lambda: round(1000 * min(loop.time() - began, flows_s)))
    with pytest.raises(TimeoutError):
        async with stall_timeout(10, moved):
            await asyncio.Event().wait()
    assert loop.time() - began == pytest.approx(expires_s, abs=0.1)
