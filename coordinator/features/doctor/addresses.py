"""Finds out whether this node can connect to the addresses that members advertise to clients."""

import asyncio
from collections.abc import Mapping

from coordinator.naming import split_address
from coordinator_common.dialing import connect_async
from coordinator_common.names import NoAddress

CONNECT_S = 2.0
KEPT_S = 2.0
"""How long the result of a probe is cached, so that many requests don't cause many connections."""


class AddressProbes:
    """Opens a connection to each address, and closes it without sending anything."""

    def __init__(self) -> None:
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
        try:
            host, port = split_address(address)
            async with asyncio.timeout(CONNECT_S):
                (await connect_async(host, port, 2 * CONNECT_S)).close()
        except TimeoutError:
            return f"no connection within {CONNECT_S:g} s"
        except NoAddress:
            return f"there is no address for {host}"
        except OSError as error:
            return str(error.strerror)
        except ValueError as error:
            return str(error)
        return ""

    def stop(self) -> None:
        """Ends the probes in progress."""
        for probe in self._probes.values():
            probe.cancel()
