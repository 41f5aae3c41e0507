"""Finds out whether this node can connect to the addresses that members advertise to clients."""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Mapping

from coordinator.net.naming import split_address
from coordinator.net.outbound.resolver import AllowedNetworks, Resolver, Unreachable

CONNECT_S = 2.0
KEPT_S = 2.0
"""How long the result of a probe is cached, so that many requests don't cause many connections."""


class AddressProbes:
    """Opens a connection to each address, and closes it without sending anything."""

    def __init__(self) -> None:
        self._resolver = Resolver(AllowedNetworks(()))
        self._loop = asyncio.get_running_loop()
        self._probes: dict[str, asyncio.Task[str]] = {}

    async def failures(self, addresses: Mapping[str, str]) -> dict[str, str]:
        """Tries to connect to each member, and returns an error message for each unreachable member.

        Both `addresses` and the result are keyed by member name.
        """
        probes = {name: self._probe(address) for name, address in addresses.items()}
        return {name: why for name, probe in probes.items() if (why := await asyncio.shield(probe))}

    def _probe(self, address: str) -> asyncio.Task[str]:
        if address not in self._probes:
            self._probes[address] = probe = self._loop.create_task(self._failure(address))
            probe.add_done_callback(
                lambda _: self._loop.call_later(KEPT_S, self._probes.pop, address)
            )
        return self._probes[address]

    async def _failure(self, address: str) -> str:
        """Returns why an address can't be reached, or an empty string if it can be reached."""
        why = ""
        try:
            async with asyncio.timeout(CONNECT_S):
                for each in await self._resolver.resolve(*split_address(address)):
                    try:
                        with socket.socket(each.family) as connection:
                            connection.setblocking(False)
                            await self._loop.sock_connect(connection, each.sockaddr)
                        return ""
                    except OSError as error:
                        why = os.strerror(error.errno) if error.errno else str(error)
        except TimeoutError:
            return f"no connection within {CONNECT_S:g} s"
        except (Unreachable, ValueError) as error:
            return str(error)
        return why

    def stop(self) -> None:
        """Ends the probes in progress."""
        for probe in self._probes.values():
            probe.cancel()
        self._resolver.close()
