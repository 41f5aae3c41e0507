"""Resolves the host names of service instances through the agent's recursors (upstream DNS servers)."""

import asyncio
import struct
from collections.abc import Sequence

from coordinator.gateways.dns.forwarding import Forwarder
from coordinator.gateways.dns.messages import code_of
from coordinator.gateways.dns.names import write_host
from coordinator.gateways.dns.queries import (
    AAAA,
    HEADER,
    IN,
    NOERROR,
    RD,
    TC,
    A,
    read_query,
    skip_name,
)

_QUESTION = struct.Struct(">HH")
_RECORD = struct.Struct(">HHIH")
_SIZES = {A: 4, AAAA: 16}


class Recursors:
    """Looks host names up. Concurrent queries share the lookup of a name, so a slow name leaves room for others."""

    def __init__(self, forwarder: Forwarder) -> None:
        self._ask = forwarder.ask
        self.running: dict[tuple[str, int], asyncio.Task[list[bytes]]] = {}

    async def find(self, hosts: Sequence[str]) -> list[bytes]:
        """Returns the IPv4 and IPv6 addresses of hosts."""
        found = await asyncio.gather(*(self._join(host, type) for host in hosts for type in _SIZES))
        return list(dict.fromkeys(packed for some in found for packed in some))

    def _join(self, host: str, type: int) -> asyncio.Future[list[bytes]]:
        if (key := (host, type)) not in self.running:
            self.running[key] = asyncio.create_task(self._find(host, type))
            self.running[key].add_done_callback(lambda _: self.running.pop(key))
        return asyncio.shield(self.running[key])

    async def _find(self, host: str, type: int) -> list[bytes]:
        packet = HEADER.pack(0, RD, 1, 0, 0, 0) + write_host(host) + _QUESTION.pack(type, IN)
        query = read_query(packet)
        answer = await self._ask(query, packet, stream=False)
        if answer is not None and HEADER.unpack_from(answer)[1] & TC:
            answer = await self._ask(query, packet, stream=True) or answer
        if answer is None or code_of(answer) != NOERROR:
            return []
        return addresses_in(answer, len(packet))


def addresses_in(answer: bytes, at: int) -> list[bytes]:
    """Returns the addresses in the DNS answer section at offset `at`. Parsing stops at a truncated record."""
    found = []
    try:
        for _ in range(HEADER.unpack_from(answer)[3]):
            at = skip_name(answer, at)
            type, _, _, size = _RECORD.unpack_from(answer, at)
            at += _RECORD.size + size
            if _SIZES.get(type) == size and at <= len(answer):
                found.append(answer[at - size : at])
    except IndexError, ValueError, struct.error:
        pass
    return found
