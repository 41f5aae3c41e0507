"""Redis clients of a whole node that requires certificates."""

import asyncio
import ssl
from dataclasses import replace
from pathlib import Path

from coordinator.gateways.redis.settings import RedisSettings
from coordinator.server.bootstrap import find_initial_cluster
from coordinator.server.server import Server
from coordinator.settings.core import Settings
from tests.support.certificates import Authority, needs_openssl
from tests.support.ports import find_free_ports
from tests.support.waiting import idle

WAIT_S = 20


@needs_openssl
async def test_clients_need_a_certificate(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    certificate, key = authority.issue("node", "127.0.0.1")
    client, peer, redis = find_free_ports(3)
    config = Settings(
        data_dir=str(tmp_path / "data"),
        client_address=f"127.0.0.1:{client}",
        peer_address=f"127.0.0.1:{peer}",
    ).having(RedisSettings(redis_address=f"127.0.0.1:{redis}"))
    config = replace(
        config,
        tls_cert_file=str(certificate),
        tls_key_file=str(key),
        tls_client_ca_file=str(authority.file),
    )
    server = Server(config, await find_initial_cluster(config))
    await server.start()

    async def ping(context: ssl.SSLContext | None) -> bytes:
        """Returns the reply, or empty bytes if the connection is refused."""
        try:
            async with asyncio.timeout(WAIT_S):
                reader, writer = await asyncio.open_connection("127.0.0.1", redis, ssl=context)
                writer.write(b"PING\r\n")
                reply = await reader.readline()
                writer.transport.abort()
                return reply
        except OSError:
            return b""

    known, unknown = (authority.client_context() for _ in range(2))
    known.load_cert_chain(*authority.issue("ann"))
    try:
        async with asyncio.timeout(WAIT_S):
            while await ping(known) != b"+PONG\r\n":
                await idle(0.05)
        assert not await ping(unknown) and not await ping(None)
    finally:
        await server.stop()
