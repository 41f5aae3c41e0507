"""With TLS and authentication, an agent's blocking queries leave a node that hangs or is killed."""

import asyncio
import json
import os
import signal
import time

import aiohttp
import pytest

from tests.ordinary_day.production import Production
from tests.support.waiting import until

pytestmark = [pytest.mark.full, pytest.mark.timeout(300)]


async def test_blocking_queries_outlast_nodes_that_hang_or_die(tmp_path, monkeypatch):
    """Prints how long each failover takes, which may include an election."""
    monkeypatch.setenv("GRPC_DNS_RESOLVER", "native")
    async with Production(tmp_path) as production, aiohttp.ClientSession() as http:
        await production.start()
        agent, admin = production.agent, production.clients["root"]
        await admin.grant_role("shop", "root")
        url = f"http://{agent.gateways['consul']}/v1/"

        async def get(path):
            async with http.get(url + path, raise_for_status=True) as reply:
                return await reply.json()

        async def put(node):
            address = f"https://{node.gateways['consul']}/v1/kv/a"
            async with production.http["root"].put(address, data=str(time.time())) as reply:
                return reply.ok

        def left():
            return [json.loads(line).get("failed") for line in agent.log.read_text().splitlines()]

        async def fail(node, how, asks_dns):
            other = next(each for each in production.nodes if each is not node)
            await until(lambda: put(other), 60)
            index, before = (await get("kv/a"))[0]["ModifyIndex"], len(left())
            waiting = asyncio.gather(*(get(f"kv/a?index={index}{s}") for s in ("", "&stale")))
            await get("kv/a")
            os.kill(node.pid, how)
            began = time.monotonic()
            lookup = asyncio.gather(
                *[agent.resolve("cart") for _ in range(asks_dns)], return_exceptions=True
            )
            await until(lambda: put(other), 60)
            written_s = time.monotonic() - began
            assert all(
                each[0]["ModifyIndex"] > index for each in await asyncio.wait_for(waiting, 60)
            )
            if was_used := f"https://{node.gateways['consul']}" in left()[before:]:
                print(
                    f"{how.name}, {asks_dns=}: written {written_s:.1f} s, seen {time.monotonic() - began:.1f} s"
                )
            await lookup
            if how == signal.SIGSTOP:
                os.kill(node.pid, signal.SIGCONT)
            else:
                await node.start()
            await until(lambda: put(node), 60)
            return was_used

        for fault in (signal.SIGSTOP, True), (signal.SIGSTOP, False), (signal.SIGKILL, False):
            for node in production.nodes * 2:
                if await fail(node, *fault):
                    break
            else:
                pytest.fail("the agent never left a node")
