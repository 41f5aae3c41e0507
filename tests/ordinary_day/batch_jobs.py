"""Clients that need much CPU time, and so run in a process of their own until its input ends.

Usage: python -m tests.ordinary_day.batch_jobs FUNCTION ARGUMENT... Each line of output is "ok", or describes a failure.
"""

import asyncio
import logging
import random
import socket
import ssl
import sys
import threading
import time
from contextlib import AsyncExitStack, closing, suppress

import dns.message
import h2.connection

from coordinator_client import Tls, aio

JOBS, JOBS_EVERY_S = 250, 4
LOOKUPS_PER_S = 500
FLEET_TTL_S, FLEET_GRACE_S = 30, 3
"""The TTL outlasts the return of a whole fleet on a starved machine, so that only the grace is tried."""
NEIGHBOUR = "127.0.0.7"
SERVING = b"\0\0\0\0\2\x08\1"
ended = threading.Event()


def short_jobs(port: str, ca_file: str, cert_file: str, key_file: str) -> None:
    """Starts bursts of jobs, each of which connects, makes one gRPC call, and ends after two seconds."""
    context = ssl.create_default_context(cafile=ca_file)
    context.load_cert_chain(cert_file, key_file)
    context.set_alpn_protocols(["h2"])
    http2 = h2.connection.H2Connection()
    http2.initiate_connection()
    headers = {":method": "POST", ":scheme": "https", ":authority": "localhost"}
    headers |= {":path": "/grpc.health.v1.Health/Check", "content-type": "application/grpc"}
    http2.send_headers(1, [*headers.items(), ("te", "trailers")])
    http2.send_data(1, bytes(5), end_stream=True)
    call = http2.data_to_send()
    # The jobs share a processor. If it is starved, too many handshakes at once would all miss the node's deadline.
    handshakes = asyncio.Semaphore(12)

    async def job(number: int) -> None:
        await asyncio.sleep(number / JOBS)
        async with handshakes:
            reader, writer = await asyncio.open_connection(
                "127.0.0.1", port, ssl=context, server_hostname="localhost"
            )
        with closing(writer):
            writer.write(call)
            await reader.readuntil(SERVING)
            await asyncio.sleep(2)

    async def schedule() -> None:
        while not ended.is_set():
            burst = asyncio.sleep(JOBS_EVERY_S), *map(job, range(JOBS))
            errors = await asyncio.gather(*burst, return_exceptions=True)
            print(next((repr(each) for each in errors if each), "ok"), flush=True)

    asyncio.run(schedule())


def fleet(address: str, service: str, count: str, *files: str) -> None:
    """Keeps instances registered, each on a connection of its own."""
    logging.disable(logging.WARNING)  # Each program would report the loss of its node.
    starts = asyncio.Semaphore(12)

    async def program(port: int, registered: asyncio.Barrier, leave: asyncio.Event) -> None:
        async with AsyncExitStack() as stack:
            async with starts:
                client = aio.connect(address, tls=Tls(*files), timeout_s=60)
                await stack.enter_async_context(client)
                await stack.enter_async_context(
                    client.register(
                        service,
                        "127.0.0.1",
                        port,
                        ttl_s=FLEET_TTL_S,
                        disconnect_grace_s=FLEET_GRACE_S,
                    )
                )
            await registered.wait()
            await leave.wait()

    async def run() -> None:
        registered, leave = asyncio.Barrier(int(count) + 1), asyncio.Event()
        async with asyncio.TaskGroup() as programs:
            for number in range(int(count)):
                programs.create_task(program(number + 1, registered, leave))
            await registered.wait()
            print("ok", flush=True)
            await asyncio.to_thread(ended.wait)
            leave.set()

    asyncio.run(run())


def lookups(name: str, *ports: str) -> None:
    """Resolves a name at each node, again and again, from another address of the callers' network."""
    query = dns.message.make_query(name, "A", payload=1232).to_wire()
    with socket.socket(type=socket.SOCK_DGRAM) as link:
        link.bind((NEIGHBOUR, 0))
        link.settimeout(0.5)
        answers, due = 0, time.monotonic()
        while not ended.wait(due - time.monotonic()):
            due += random.expovariate(LOOKUPS_PER_S)
            for port in ports:
                link.sendto(query, ("127.0.0.1", int(port)))
            with suppress(TimeoutError):
                for _ in ports:
                    link.recv(2000)
                    answers += 1
                    if answers == 1:
                        print("ok", flush=True)


if __name__ == "__main__":
    threading.Thread(target=lambda: (sys.stdin.readline(), ended.set()), daemon=True).start()
    {"short_jobs": short_jobs, "fleet": fleet, "lookups": lookups}[sys.argv[1]](*sys.argv[2:])
