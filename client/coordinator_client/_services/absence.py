"""Says why a service has no instance to call. Only what the client already knows is used, so this costs no request."""

import shlex
from collections import Counter
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from coordinator_client._services.instances import Instance
from coordinator_common.validation import shown

LISTED_MAX = 8
"""The largest number of tags or zones in a message."""

Filter = tuple[str | None, str | None]
"""The tag and the zone that instances must have. None matches any."""


class Traits(NamedTuple):
    """The facts about an instance that decide whether it gets calls."""

    tags: Sequence[str]
    zone: str | None
    status: str
    usable: bool
    """Whether the instance is healthy or spare."""
    port: int


def traits_of(instance: Instance) -> Traits:
    """Returns the traits of an instance."""
    usable = instance.healthy or instance.spare
    return Traits(instance.tags, instance.zone, instance.state.status, usable, instance.port)


def explain(service: str, known: Sequence[Traits], *filters: Filter) -> str:
    """Returns why none of the `known` instances can be called, and what to do. Returns "" if one can be called."""
    if not known:
        return (
            "none is registered; start one, or compare the name with those in `coordctl services`"
        )
    command = f"`coordctl services {shlex.quote(service)}`"
    which = "none"
    for tag, zone in filters:
        if tag is not None:
            tags = [name for each in known for name in each.tags]
            if not (known := [each for each in known if tag in each.tags]):
                return f"{which} has the tag {shown(tag)}; {_choices('tag', tags)}"
            which += f" with the tag {shown(tag)}"
        if zone is not None:
            zones = [each.zone for each in known if each.zone]
            if not (known := [each for each in known if zone == each.zone]):
                return f"{which} is in the zone {shown(zone)}; {_choices('zone', zones)}"
            which += f" in the zone {shown(zone)}"
    if not any(each.usable for each in known):
        counts = sorted(Counter(each.status for each in known).items())
        states = ", ".join(f"{status}: {count}" for status, count in counts)
        return f"{which} is healthy ({states}); {command} shows why"
    if not any(each.usable and each.port for each in known):
        return f"{which} is healthy and has a port; see {command}"
    return ""


def hint(view: object, tag: str | None = None, zone: str | None = None) -> str:
    """Returns the end of a message about a view that has no instance to call, with this tag and in this zone.

    The result begins with a colon. It is empty if no cause is known, as for a program's own class of views.
    """
    ask = getattr(type(view), "_explain_absence", None)
    cause = "" if ask is None else ask(view, tag, zone)
    return cause and f": {cause}"


def _choices(kind: str, names: Iterable[str]) -> str:
    found = sorted(set(names))
    if not found:
        return f"register them with a {kind}, or leave out `{kind}`"
    more = ", …" if len(found) > LISTED_MAX else ""
    return f"their {kind}s are {', '.join(map(shown, found[:LISTED_MAX]))}{more}"
