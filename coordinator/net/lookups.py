"""Finds out whether this machine's resolver is slow or fails, for `coordctl doctor`."""

import asyncio
import contextlib
from collections.abc import Callable, Iterable

from coordinator.naming import split_address
from coordinator_common.names import NAMES, Outcome, all_recent

PROBE_S, POLL_S = 1.0, 0.01
SLOW_S = 0.9
"""A lookup that takes this long is slow. It is less than `PROBE_S`, so that one probe can tell."""
RECENT_S = 30.0
"""How long a lookup counts after its end."""


class Lookups:
    """Judges the resolver by recent lookups. `peers` returns the addresses of the other members."""

    def __init__(self, peers: Callable[[], Iterable[str]]) -> None:
        self._peers = peers

    def _hosts(self) -> set[str]:
        return {split_address(each)[0] for each in self._peers()}

    async def probe(self, timeout_s: float) -> None:
        """Looks up the members' names, which a connected member has no other reason to do."""
        hosts = self._hosts()
        for host in hosts:
            NAMES.prefetch(host)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(min(timeout_s, PROBE_S)):
                while any(map(NAMES.is_pending, hosts)):
                    await asyncio.sleep(POLL_S)

    def fault(self) -> str:
        """Describes a recent lookup that failed or was slow; returns an empty string if there is none."""
        hosts = self._hosts()
        for each in sorted(NAMES.recent()):
            recent = each.age_s < RECENT_S or NAMES.is_pending(each.host)
            if each.host in hosts and recent and (fault := _fault(each)):
                return f"the lookup of {each.host} {fault}"
        # Users choose the names of checks and webhooks, and not everybody may see those. One such name, or names that
        # don't exist, say nothing about the resolver.
        troubled = {
            each.host: each.took_s >= SLOW_S or (bool(each.failure) and not each.absent)
            for each in all_recent()
            if each.age_s < RECENT_S
        }
        if (count := sum(troubled.values())) > max(1, len(troubled) / 2):
            return f"the lookups of {count:,} of {len(troubled):,} names failed, or took {SLOW_S} s or more"
        return ""


def _fault(lookup: Outcome) -> str:
    if lookup.failure:
        return f"failed ({lookup.failure})"
    return f"took {lookup.took_s:.1f} s or more" if lookup.took_s >= SLOW_S else ""
