"""If a connection attempt is cancelled, its socket is closed, no matter when the connection is established."""

import asyncio
import socket
import threading
from types import SimpleNamespace

import pytest

from coordinator_client._transport.http2_async import _connect_aside


@pytest.mark.parametrize("turns", [None, 0, 1])
def test_the_socket_of_a_cancelled_attempt_is_closed(turns):
    """`turns` is the number of event loop iterations between connecting and cancelling.

    If it is None, the connection is established after the loop has ended.
    """
    allowed, threads = threading.Event(), []

    def connect():
        allowed.wait()
        return connected

    def finish():
        allowed.set()
        threads[0].join()

    async def cancel():
        before = set(threading.enumerate())
        task = asyncio.create_task(_connect_aside(SimpleNamespace(connect=connect)))
        await asyncio.sleep(0)
        threads.extend(set(threading.enumerate()) - before)
        if turns is not None:
            finish()
            for _ in range(turns):
                await asyncio.sleep(0)
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task

    with socket.socket() as connected:
        asyncio.run(cancel())
        finish()
        assert connected.fileno() == -1
