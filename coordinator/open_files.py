"""Raises the limit of open files of this process, or lowers the connection limits to fit it."""

from __future__ import annotations

import contextlib
import resource
from collections.abc import Sequence
from dataclasses import replace

import structlog

from coordinator.config import Limits

RESERVED = 256
"""File descriptors for files, other members, listeners, and libraries."""
OPEN_MAX = 10_240
"""What macOS allows even if it refuses more; a process starts there with 256."""
CONNECTIONS = (
    "connections_max",
    "http_connections_max",
    "dns_tcp_connections_max",
    "dns_forwards_max",
    "checks_concurrent_max",
)
"""The limits of connections, each of which takes a file descriptor."""

log = structlog.get_logger()


def fit_open_files(limits: Limits, further: Sequence[str] = ()) -> Limits:
    """Raises the limit of open files to what the connection limits need; returns the limits to use.

    If the system allows fewer open files, the connection limits are reduced in proportion: a node without a free file
    descriptor can't write its journal, and uvloop may stop listening. `further`:
    connection limits of what only some nodes serve.
    """
    configured = {name: int(getattr(limits, name)) for name in (*CONNECTIONS, *further)}
    needed = RESERVED + sum(configured.values())
    allowed = _raise_to(needed)
    if allowed >= needed:
        return limits
    share = (allowed - min(RESERVED, allowed // 2)) / (needed - RESERVED)
    reduced = {name: max(1, int(share * count)) for name, count in configured.items()}
    log.warning(
        "the system allows fewer open files than the connection limits need, so these are reduced; raise the hard "
        "limit (ulimit -Hn, LimitNOFILE=)",
        allowed=allowed,
        needed=needed,
        **reduced,
    )
    return replace(limits, **reduced)


def _raise_to(needed: int) -> int:
    """Raises the soft limit of open files if necessary and possible; returns the new limit."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY or soft >= needed:
        return needed
    raised = needed if hard == resource.RLIM_INFINITY else min(needed, hard)
    # Some systems have a further limit, which can't be queried.
    for wanted in (raised, min(raised, OPEN_MAX)):
        with contextlib.suppress(OSError, ValueError):
            if wanted > soft:
                resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
                return wanted
    return soft
