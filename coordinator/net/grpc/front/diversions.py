"""Delays new connections from certain hosts, so that their gRPC clients prefer another server.

See `rpc.DivertibleStream`.
"""

from collections.abc import Callable

GREETING_DELAY_S = 0.6
"""How long the server delays its greeting (the first HTTP/2 SETTINGS frame) to such a host.

While a server does not answer, gRPC clients try a further address every 0.25 s. With this delay, a client reaches a
third server even if the first two both delay it. Our client library waits at least 0.7 s for the greeting, so it can
still connect here.
"""
HOSTS_MAX = 10_000
"""The maximum number of diverted hosts. Beyond it, the host that was diverted longest ago is forgotten."""


class Diversions:
    """The hosts whose new HTTP/2 connections get the server's greeting only after a delay."""

    def __init__(self) -> None:
        self._hosts: dict[str, Callable[[], bool]] = {}

    def add(self, host: str, lasts: Callable[[], bool]) -> None:
        """Delays a host's new connections for as long as `lasts` returns True."""
        self._hosts.pop(host, None)
        self._hosts[host] = lasts
        if len(self._hosts) > HOSTS_MAX:
            del self._hosts[next(iter(self._hosts))]

    def delay_s(self, host: str) -> float:
        """Returns how long a new connection should wait."""
        if (lasts := self._hosts.get(host)) is not None and lasts():
            return GREETING_DELAY_S
        self._hosts.pop(host, None)
        return 0.0
