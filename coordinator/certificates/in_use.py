"""Notes which certificates clients use, so that their expiry can be announced. This costs nothing per call."""

import ssl
import time
from collections import OrderedDict
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from coordinator.certificates.names import user_in
from coordinator.certificates.validity import DAY_S, warning_time_s
from coordinator_common.diagnosis.client_certificates import IDLE_S_MAX
from coordinator_common.diagnosis.facts import ClientCertificate

IDLE_MAX = 10_000
"""The maximum number of certificates without a connection that are remembered. Connections have their own limit."""
SHORT_LIVED_S = 10 * DAY_S
"""Certificates with a shorter validity are usually renewed by a program, while old connections stay open.

So such a certificate is due only if it opens a connection in the last `SHORT_LIVED_SHARE` of its validity, and only
until it expires.
"""
SHORT_LIVED_SHARE = 0.1

_Key = tuple[str, float, float]
"""A certificate's user, and the beginning and the end of its validity."""


@dataclass(slots=True)
class _Use:
    first_s: float
    connected_s: float
    used_s: float
    pause_s: float = 0.0
    connections: int = 0


class CertificatesInUse:
    """The certificates that have a connection to this node, or had one in the last `IDLE_S_MAX`."""

    def __init__(self, now_s: Callable[[], float] = time.time) -> None:
        self._now_s = now_s
        self._open: dict[_Key, _Use] = {}
        self._idle: OrderedDict[_Key, _Use] = OrderedDict()
        """The least recently used comes first."""

    def connected(self, certificate: Mapping[str, Any] | None) -> Callable[[], None] | None:
        """Like `opened`, for a result of `SSLSocket.getpeercert`. Returns None if that names no user."""
        if not (certificate and (user := user_in(certificate))):
            return None
        try:
            times = [ssl.cert_time_to_seconds(certificate[at]) for at in ("notBefore", "notAfter")]
        except KeyError, ValueError:
            return None
        return self.opened(user, *times)

    def opened(self, user: str, begins_s: float, expires_s: float) -> Callable[[], None]:
        """Notes a new connection, and returns the function to call once when it has ended."""
        key, now_s = (user[:256], begins_s, expires_s), self._now_s()
        use = self._open.get(key) or self._idle.pop(key, None) or _Use(now_s, now_s, now_s)
        if not use.connections:
            use.pause_s = max(use.pause_s, now_s - use.used_s)
        use.connections += 1
        use.connected_s = now_s
        self._open[key] = use

        def closed() -> None:
            use.connections -= 1
            use.used_s = self._now_s()
            if not use.connections:
                self._idle[key] = self._open.pop(key)
                if len(self._idle) > IDLE_MAX:
                    self._idle.popitem(last=False)

        return closed

    def all(self) -> list[ClientCertificate]:
        """Describes the certificates."""
        now_s = self._now_s()
        while self._idle and next(iter(self._idle.values())).used_s < now_s - IDLE_S_MAX:
            self._idle.popitem(last=False)
        return [
            ClientCertificate(
                user=user,
                expires_s=expires_s,
                due=_is_due(begins_s, expires_s, use.connected_s, now_s),
                first_s=use.first_s,
                connected_s=use.connected_s,
                idle_s=None if use.connections else now_s - use.used_s,
                pause_s=use.pause_s,
            )
            for uses in (self._open, self._idle)
            for (user, begins_s, expires_s), use in uses.items()
        ]


def _is_due(begins_s: float, expires_s: float, connected_s: float, now_s: float) -> bool:
    if (validity_s := expires_s - begins_s) < SHORT_LIVED_S:
        return now_s < expires_s <= connected_s + SHORT_LIVED_SHARE * validity_s
    return now_s >= warning_time_s(begins_s, expires_s)
