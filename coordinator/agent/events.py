"""Decides which of the cluster's user events (Consul's `event/fire`) are passed to the agent's watches."""

from collections.abc import Callable
from typing import Any

from coordinator.agent.registry import Registry
from coordinator.gateways.consul.events import selects

Listed = list[dict[str, Any]]
"""A reply to `event/list`."""


class Events:
    """Selects the events for this host.

    An event must have been fired after the agent started, and its filters must match the host at the time it arrives.
    """

    def __init__(
        self, host: str, registry: Callable[[], Registry], began: Callable[[], int]
    ) -> None:
        """`began` returns the cluster's revision at the agent's start, or 0 if that revision is unknown."""
        self._host = host
        self._registry = registry
        self._began = began
        self._last: dict[str, int] = {}
        """The revision of the last event that each watch has seen, by the watch's `name`.

        If a reload replaces a watch, the new watch continues after that revision. A restarted agent passes on only the
        events since its start, so it repeats none.
        """

    def of_watch(self, name: str) -> Callable[[Listed], Listed]:
        """Returns a filter for a watch. Given a reply to `event/list`, it returns the new events for this host."""
        seen: set[str] | None = None
        handled = self._last.get(name, 0)

        def new(listed: Listed) -> Listed:
            nonlocal seen
            last = max((event["LTime"] for event in listed), default=0)
            if seen is None:
                after = max(self._began() or last, handled)
                seen = {event["ID"] for event in listed if event["LTime"] <= after}
            # Recognize new events by id, because revisions can repeat after the cluster is recovered from a backup.
            found = [event for event in listed if event["ID"] not in seen and self._fits(event)]
            seen, self._last[name] = {event["ID"] for event in listed}, last
            return found

        return new

    def _fits(self, event: dict[str, Any]) -> bool:
        given = (each.definition for each in self._registry().services.values())
        filters = event["NodeFilter"], event["ServiceFilter"], event["TagFilter"]
        return selects(filters, self._host, ((each.name, each.tags) for each in given))
