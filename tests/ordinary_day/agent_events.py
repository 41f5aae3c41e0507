"""Programs share the agent of their host."""

import asyncio
from random import Random

import aiohttp
import dns.asyncquery
import dns.message

from tests.cluster.registrants import HOST, SETTLE_S
from tests.ordinary_day.day import Day
from tests.ordinary_day.events import event
from tests.ordinary_day.judge import RESTART, STARVATION
from tests.ordinary_day.production import NAME


@event("archive")
async def slow_host_name(day: Day, random: Random) -> None:
    """A service's address resolves slowly, while another program waits in a blocking query."""
    agent, server = day.production.agent, day.production.name_server
    # With a new tag, the name is not in the agent's cache.
    tag, asked = f"t{random.randrange(10**9)}", server.asked
    service = {"Name": "archive", "Address": NAME, "Port": 5432, "Tags": [tag]}
    query = dns.message.make_query(f"{tag}.archive.service.consul", "A")

    async def resolves() -> bool:
        reply = await dns.asyncquery.udp(query, HOST, SETTLE_S, agent.ports["dns"])
        return bool(reply.answer) and server.asked > asked

    async def wait_for_a_change() -> None:
        url = f"http://{agent.gateways['consul']}/v1/catalog/service/mail?index={2**60}&wait=2s"
        with day.judge.call("a blocking query beside a slow name", RESTART, STARVATION):
            async with aiohttp.request("GET", url, raise_for_status=True):
                pass

    await day.ask("shop", "PUT", "/v1/agent/service/register", service)
    lookup = day.judge.expect("a slow name resolves", resolves, 2, RESTART, STARVATION)
    await asyncio.gather(lookup, wait_for_a_change())
