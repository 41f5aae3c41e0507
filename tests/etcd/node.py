"""Runs one of our nodes on a thread of this process: it starts faster than a process, and checks passwords quickly."""

import asyncio
import threading
from collections.abc import Coroutine, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from coordinator.server.bootstrap import find_initial_cluster
from coordinator.server.server import Server
from coordinator.settings.core import Limits, Settings
from coordinator.state.model import VERSION
from tests.support.hosts import HOST
from tests.support.ports import find_free_ports

TIMEOUT_S = 60.0


@contextmanager
def node(folder: Path, **settings: Any) -> Iterator[str]:
    """Runs a node with its data in a folder. Yields its address once it serves."""
    client, peer = (f"127.0.0.1:{port}" for port in find_free_ports(2))
    config = Settings(
        data_dir=str(folder),
        client_address=client,
        peer_address=peer,
        limits=Limits(logins_per_s_max=1_000_000),
        grpc_host=HOST,
        **settings,
    )
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()

    def run[ResultT](coroutine: Coroutine[None, None, ResultT]) -> ResultT:
        return asyncio.run_coroutine_threadsafe(coroutine, loop).result(TIMEOUT_S)

    try:
        server = run(_start(config))
        try:
            yield client
        finally:
            run(server.stop())
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()


async def _start(config: Settings) -> Server:
    server = Server(config, await find_initial_cluster(config))
    await server.start()
    # Users can be added only when the state has reached this version.
    while server.node.state.version < VERSION:
        await asyncio.sleep(0.01)
    return server
