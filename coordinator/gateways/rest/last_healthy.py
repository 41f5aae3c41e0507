"""Finds out whether taking instances out of service would leave their services without a healthy one."""

from __future__ import annotations

import random
from collections.abc import Awaitable, Callable, Container, Sequence
from typing import NamedTuple, TypeVar

from coordinator.catalog.encoding import check_service_field, definition_key, state_key
from coordinator.catalog.instances import Instance, portable_id
from coordinator.catalog.writing.writes import ATTEMPTS_MAX, changed_meanwhile
from coordinator.errors import RequestError, outdated
from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.catalog_reads import catch_up
from coordinator.http_framework.conditions import Conditions, etag_of
from coordinator.http_framework.many_keys import nothing_new
from coordinator.state.commands import Compare, Selector, unchanged
from coordinator.work.steps import TimeSlicer

T = TypeVar("T")


async def _other_healthy(
    call: HttpCall, service: str, ids: Container[str], slicer: TimeSlicer
) -> Instance | None:
    """Returns a healthy instance of a service that has none of these ids, if there is one.

    The search begins at a random place, so that repeated attempts do not all depend on the same busy instance.
    """
    instances = list(call.caller.catalog.service(service))
    start = random.randint(0, len(instances))
    for each in instances[start:] + instances[:start]:
        await slicer.step()
        if each.healthy and each.id not in ids:
            return each
    return None


class Impact(NamedTuple):
    """What it would mean to drain or remove some instances."""

    stranded: list[str]
    """The services that would lose their last healthy instance."""
    remaining: list[Instance]
    """One instance that stays healthy, for each other service that would lose a healthy one."""
    etag: str
    """It changes with the instances' registrations and own states, and with `stranded`."""


async def impact_of(call: HttpCall, instances: Sequence[Instance]) -> Impact:
    """Returns what it would mean to drain or remove these instances."""
    stranded, remaining, slicer = [], [], TimeSlicer(call.node.user)
    healthy, facts = dict[str, set[str]](), []
    for each in instances:
        await slicer.step()
        facts.append((each.service, each.id, each.mod_revision, each.own_state.status))
        if each.healthy:
            healthy.setdefault(each.service, set()).add(each.id)
    for service, ids in healthy.items():
        if (other := await _other_healthy(call, service, ids, slicer)) is None:
            stranded.append(service)
        else:
            remaining.append(other)
    return Impact(stranded, remaining, etag_of(facts, stranded))


async def _conditions_for(call: HttpCall, service: str, id: str) -> tuple[Compare, ...]:
    """Checks `If-Match` for an instance, and returns the comparisons for its transaction. Raises RequestError.

    They include an instance that stays healthy, so that of two operators who drain the last two, one gets a warning.
    """
    conditions, catalog = Conditions.of(call.request), call.caller.catalog
    if conditions.match is None:
        return ()
    await catch_up(call)
    seen, found = catalog.seen, catalog.instance(check_service_field(service), portable_id(id))
    if found is None:
        raise outdated()
    impact = await impact_of(call, [found])
    conditions.require(impact.etag)
    compares = []
    for each in (found, *impact.remaining):
        compares.append(unchanged(definition_key(each.service, each.id), each.mod_revision))
        compares.append(nothing_new(Selector(state_key(each.service, each.id)), seen))
    return tuple(compares)


async def write_if_match(
    call: HttpCall, service: str, id: str, write: Callable[[tuple[Compare, ...]], Awaitable[T]]
) -> T:
    """Calls `write` with the comparisons that enforce `If-Match` for an instance. Raises RequestError.

    The comparisons can fail although the client's condition still holds, so that is checked again after a race.
    """
    for _ in range(ATTEMPTS_MAX):
        conditions = await _conditions_for(call, service, id)
        try:
            return await write(conditions)
        except RequestError as error:
            if error.reason != "OUTDATED":
                raise
    raise changed_meanwhile()
