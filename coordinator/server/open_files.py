"""Raises this process's limit on open files, or else lowers the connection limits to fit it."""

import contextlib
import resource
from dataclasses import replace

import structlog

from coordinator.settings.core import Settings
from coordinator.settings.fields import Section, declared, is_served

RESERVED = 256
"""The number of file descriptors reserved for files, other members, listeners, and libraries."""
OPEN_MAX = 10_240
"""The limit to try if a higher limit is refused. macOS allows this many files, but starts a process with 256."""
CLIENT_PORT_SHARE = 0.4
"""The minimum share of the file descriptors that goes to `connections_max`, however many gateways are on."""
HTTP_KEPT = 1_000
"""If file descriptors are scarce, `http_connections_max` is lowered to this value before other limits are lowered."""

log = structlog.get_logger()


def fit_open_files(settings: Settings) -> Settings:
    """Raises the limit of open files to what the connection limits need; returns the settings to use.

    If the system allows fewer open files, the connection limits are reduced. Otherwise clients could use up all file
    descriptors. The node then can't write its journal, and uvloop may stop listening.

    `http_connections_max` is reduced first, down to `HTTP_KEPT`. If that is not enough, all limits are reduced in
    proportion, but `connections_max` keeps at least `CLIENT_PORT_SHARE` of the files.
    """
    configured = {
        name: count
        for section in settings.sections
        for name, count in _connection_limits(section).items()
    }
    needed = RESERVED + sum(configured.values())
    allowed = _raise_to(needed)
    if allowed >= needed:
        return settings
    free, wanted = allowed - min(RESERVED, allowed // 2), needed - RESERVED
    http = configured["http_connections_max"]
    configured["http_connections_max"] = max(http - (wanted - free), min(http, HTTP_KEPT))
    wanted = sum(configured.values())
    clients = configured.pop("connections_max")
    kept = max(1, min(clients, max(free * clients // wanted, int(free * CLIENT_PORT_SHARE))))
    share = (free - kept) / (wanted - clients)
    reduced = {name: max(1, int(share * count)) for name, count in configured.items()}
    reduced["connections_max"] = kept
    log.warning(
        "the system allows fewer open files than the connection limits need, so these are reduced; raise the hard "
        "limit (ulimit -Hn, LimitNOFILE=)",
        allowed=allowed,
        needed=needed,
        **reduced,
    )
    return settings.having(
        *(
            replace(section, **{name: reduced[name] for name in names})
            for section in settings.sections
            if (names := _connection_limits(section))
        )
    )


def _connection_limits(section: Section) -> dict[str, int]:
    """Returns the connection limits in a settings section, or none if its gateway listens on no address."""
    limits = (each.name for each in declared(type(section)) if each.descriptors)
    return {name: getattr(section, name) for name in limits} if is_served(section) else {}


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
