"""What happens to the library's gRPC channels on an ordinary day."""

import asyncio
from contextlib import AsyncExitStack
from random import Random

import grpc

from coordinator_client import aio
from tests.clients.xds import instance
from tests.cluster import callers
from tests.cluster.registrants import HOST, SETTLE_S
from tests.ordinary_day.day import Day
from tests.ordinary_day.events import event
from tests.support.ports import find_free_ports

SERVICE = "tariffs"


@event(SERVICE)
async def grpc_server_restarts_while_listed(day: Day, random: Random) -> None:
    """The only server of a service restarts, of which the registry hears nothing. Its first call succeeds."""
    client, (port,) = day.clients["bank"], find_free_ports(1)
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(client.register(SERVICE, HOST, port))
        view = await stack.enter_async_context(client.discover(SERVICE))
        server, _ = instance.serve("old", port)
        stack.callback(server.stop, 0)
        channel = await stack.enter_async_context(aio.grpc_channel(view))
        async with asyncio.timeout(SETTLE_S):
            await channel.channel_ready()
            await asyncio.to_thread(lambda: server.stop(0).wait())
            while (state := channel.get_state()) is not grpc.ChannelConnectivity.TRANSIENT_FAILURE:
                await channel.wait_for_state_change(state)
            await asyncio.sleep(random.uniform(3, 6))
            stack.callback(instance.serve("new", port)[0].stop, 0)
            if not all(each.refused for each in channel._table.subchannels):
                # This process stalled, so the refusal looked like a silent host, for which no call waits.
                await channel.channel_ready()
            answer = await callers.call(channel)
        day.judge.require(answer == "new", "a restarted gRPC server got no call", answer)
