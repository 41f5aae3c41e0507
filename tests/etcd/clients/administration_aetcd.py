"""An administrator with the library aetcd. Run as `python administration_aetcd.py HOST:PORT`; prints the results."""

import asyncio
import hashlib
import io
import json
import sys
from collections.abc import Awaitable
from typing import Any

import aetcd

USERS = (("root", "p"), ("ann", "a"), (None, None))
host, _, port = sys.argv[1].rpartition(":")


async def report(name: str, call: Awaitable[Any]) -> None:
    try:
        result = await call
    except Exception as error:
        result = [type(error).__name__, str(error)]
    print(json.dumps({name: result}), flush=True)


async def put(client: Any) -> bool:
    return (await client.put(b"/a/1", b"x")).header.revision > 0


async def raise_alarm(client: Any) -> Any:
    return [(alarm.alarm_type, alarm.member_id) for alarm in await client.create_alarm(7)]


async def list_alarms(client: Any) -> Any:
    return [(alarm.alarm_type, alarm.member_id) async for alarm in client.list_alarms()]


async def disarm(client: Any) -> Any:
    return [(alarm.alarm_type, alarm.member_id) for alarm in await client.disarm_alarm(7)]


async def hash(client: Any) -> bool:
    return await client.hash() > 0


async def snapshot(client: Any) -> bool:
    file = io.BytesIO()
    await client.snapshot(file)
    saved = file.getvalue()
    return hashlib.sha256(saved[:-32]).digest() == saved[-32:]


async def status(client: Any) -> bool:
    found = await client.status()
    return found.leader is not None and found.db_size > 0


async def log_in(user: str, password: str) -> None:
    async with aetcd.Client(host=host, port=int(port), username=user, password=password):
        pass


async def main() -> None:
    for user, password in USERS:
        async with aetcd.Client(
            host=host, port=int(port), username=user, password=password
        ) as client:
            for call in (put, hash, snapshot):
                await report(f"{user} {call.__name__}", call(client))
            await report(f"{user} defragment", client.defragment())
            if user == "root":
                # Only root makes these calls, because the rights of other users to make them depend on the version of
                # etcd.
                for call in (status, raise_alarm, list_alarms, put, disarm, disarm, put):
                    await report(call.__name__, call(client))
    for user, password in (("ann", "b"), ("nobody", "a"), ("", "")):
        await report(f"log in as {user!r}", log_in(user, password))


asyncio.run(asyncio.wait_for(main(), 60))
