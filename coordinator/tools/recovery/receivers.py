"""Names the programs that a restored cluster will call."""

from collections.abc import Iterator
from contextlib import suppress

import msgspec

from coordinator.state.commands import UNREADABLE, Range
from coordinator.state.machine import StateMachine
from coordinator.state.model import KeyValue
from coordinator.state.results import RangeResult
from coordinator.state.view import with_prefix
from coordinator_common.printing import spell_key
from coordinator_common.validation import json_object
from coordinator_common.webhook_keys import DEFINITIONS, Definition, parse_url

SERVICES_MAX = 20
"""How many services are named in one line."""


def receivers(machine: StateMachine) -> Iterator[str]:
    """Yields a line for each active webhook, and lines with the services that ask for refreshes or have checks."""
    for kv in _below(machine, DEFINITIONS):
        with suppress(*UNREADABLE):
            definition = msgspec.json.decode(kv.value, type=Definition)
            if not definition.paused:
                # The path and query of a URL are left out, because they often contain a secret.
                host = parse_url(definition.url).authority
                yield f"webhook {spell_key(kv.key.removeprefix(DEFINITIONS))} at {host}"
    refreshed, checked = set(), set()
    for kv in _below(machine, b"/services/"):
        service, _, rest = kv.key.removeprefix(b"/services/").partition(b"/")
        if rest.startswith(b"instances/") and (fields := json_object(kv.value)):
            if isinstance(metadata := fields.get("metadata"), dict) and "refresh" in metadata:
                refreshed.add(service)
            if fields.get("checks"):
                checked.add(service)
    for what, services in (("Spring refreshes", refreshed), ("health checks", checked)):
        if names := ", ".join(map(spell_key, sorted(services)[:SERVICES_MAX])):
            more = len(services) - SERVICES_MAX
            yield f"{what} of {names}" + (f" and {more} more" if more > 0 else "")


def _below(machine: StateMachine, prefix: bytes) -> Iterator[KeyValue]:
    found = machine.range(Range(with_prefix(prefix)))
    assert isinstance(found, RangeResult)
    yield from found.kvs
