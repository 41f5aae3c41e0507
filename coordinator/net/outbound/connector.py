"""Lets aiohttp look up host names as all other connections do. aiohttp races the addresses itself."""

import socket
from collections import Counter
from collections.abc import Iterable
from typing import Any

import aiohttp
from aiohttp.abc import AbstractResolver, ResolveResult
from yarl import URL

from coordinator_common.names import NAMES


def connector(urls: Iterable[str] = (), **options: Any) -> aiohttp.TCPConnector:
    """Returns a connector for hosts from this process's configuration, and begins to look up those of `urls`."""
    for url in urls:
        NAMES.prefetch(URL(url).raw_host or "")
    return aiohttp.TCPConnector(resolver=_Resolver(), use_dns_cache=False, **options)


class _Resolver(AbstractResolver):
    def __init__(self) -> None:
        self._uses: Counter[str] = Counter()

    async def resolve(self, host: str, port: int = 0, family: int = 0) -> list[ResolveResult]:
        found = await NAMES.resolve_async(host, port)
        # The addresses take turns, so that a retry gets past a server that accepts connections and then fails.
        first = self._uses[host] % len(found)
        self._uses[host] += 1
        return [
            ResolveResult(
                hostname=host,
                host=f"{each.host}%{each.scope}" if each.scope else each.host,
                port=port,
                family=each.family,
                proto=0,
                flags=socket.AI_NUMERICHOST,
            )
            for each in found[first:] + found[:first]
        ]

    async def close(self) -> None:
        """Leaves the lookups running, because other connections share them."""
