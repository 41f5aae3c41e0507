"""An agent uses the nodes of only one cluster, and keeps working after that cluster is restored from a backup."""

import contextlib

from aiohttp import web
from structlog.testing import capture_logs

from coordinator.agent.nodes import Nodes
from tests.support.ports import find_free_ports


@contextlib.asynccontextmanager
async def serving(ids):
    """Yields nodes that answer a write with their cluster id from `ids`. A node with the id 0 has no leader."""
    ports = find_free_ports(len(ids))

    async def answer(request):
        id = ids[ports.index(request.url.port)]
        if not id and request.method == "PUT":
            return web.Response(status=500, text="No cluster leader")
        return web.Response(text=str(id))

    runner = web.ServerRunner(web.Server(answer))
    await runner.setup()
    for port in ports:
        await web.TCPSite(runner, "127.0.0.1", port).start()
    nodes = Nodes([("127.0.0.1", port) for port in ports], None)
    try:
        await nodes.cluster.choose()
        yield nodes
    finally:
        await nodes.close()
        await runner.cleanup()


async def write(nodes):
    return int((await nodes.ask("PUT", "kv/a?", token="", repeatable=True)).body)


async def test_only_the_cluster_of_most_nodes_is_used_until_it_is_replaced():
    with capture_logs() as logs:
        async with serving(ids := [8, 7, 7]) as nodes:
            assert "different clusters" in logs[0]["event"]
            for state in ([8, 0, 7], [8, 7, 0], [8, 0, 7]):
                ids[:] = state
                assert await write(nodes) == 7
            ids[:] = 9, 9, 0
            assert await write(nodes) == 9
