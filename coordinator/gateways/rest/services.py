"""Services and their instances, as everybody finds them."""

from __future__ import annotations

from functools import partial
from typing import Annotated

import msgspec
from aiohttp import web
from msgspec import UNSET, Meta, Struct, UnsetType

from coordinator.access.user_catalog import keys_of
from coordinator.catalog import instances, listing
from coordinator.catalog.encoding import (
    check_service_field,
    definition_key,
    definitions_prefix,
    state_key,
)
from coordinator.gateways.kit.long_polls import wait_for_change
from coordinator.gateways.rest.calls import HttpCall
from coordinator.gateways.rest.conditions import Conditions
from coordinator.gateways.rest.endpoints import Endpoint, Reply
from coordinator.gateways.rest.ranges import HasNext, Limit, Next, position_of, token_of
from coordinator.gateways.rest.selection import Local, Wait
from coordinator.gateways.rest.values import Id, signature
from coordinator.state.model import KeyValue, signed_id
from coordinator.state.view import with_prefix

REMOVALS_SHOWN = 10


class ServicesQuery(Struct, kw_only=True):
    """Parameters for listing services."""

    limit: Limit = 500
    next: Next | None = None
    local: Local = False


class Summary(Struct, kw_only=True):
    """A service."""

    name: str
    instances: int
    healthy: Annotated[
        int, Meta(description="The number of instances that are passing or warning.")
    ]


class Services(Struct, kw_only=True):
    """Services in ascending order of name."""

    revision: int
    services: list[Summary]
    next: HasNext | UnsetType = UNSET


async def list_services(call: HttpCall, query: ServicesQuery) -> Services:
    """Returns all services, a page at a time."""
    catalog, token = call.caller.catalog, _page_token(query.next)
    await listing.catch_up(call.node, catalog, call.deadline_s(), local=query.local)
    page = await listing.list_services(catalog, call.node.limits, token, query.limit)
    return Services(
        revision=page.revision,
        services=[
            Summary(name=each.name, instances=each.instances, healthy=each.healthy)
            for each in page.items
        ],
        next=_next(page.next),
    )


def _page_token(next: str | None) -> str:
    return position_of(next).decode(errors="replace")


def _next(page_token: str) -> str | UnsetType:
    return token_of(page_token.encode()) if page_token else UNSET


# --- one service ------------------------------------------------------------------------------------


class Port(Struct, kw_only=True):
    """A further port of an instance."""

    port: int
    protocol: str = "tcp"


class CheckResult(Struct, kw_only=True):
    """The result of a health check."""

    state: str
    note: str


class Instance(Struct, kw_only=True):
    """An instance of a service. docs/reference/keys.md explains its fields."""

    id: str
    address: str
    port: int
    state: Annotated[
        str, Meta(description="Such as `passing`; the worst of its health checks counts.")
    ]
    note: str
    healthy: Annotated[bool, Meta(description="Whether it should get work.")]
    guarded: Annotated[
        bool, Meta(description="Its session has ended, and the cluster keeps it for a while.")
    ]
    zone: str | None
    weight: int | None
    version: str | None
    tags: list[str]
    metadata: dict[str, str]
    ports: dict[str, Port]
    checks: dict[str, CheckResult]
    session: Annotated[Id | None, Meta(description="The session that owns it.")]
    revision: Annotated[int, Meta(description="Of its last registration.")]
    registered: Annotated[str | None, Meta(description="When it registered last.")]
    state_set: Annotated[str | None, Meta(description="When its state was set last.")]
    state_author: Annotated[str | None, Meta(description="By which user.")]


class Removal(Struct, kw_only=True):
    """An instance that is gone."""

    id: str
    time: str | None
    cause: Annotated[str, Meta(description="Such as `session_expired` or `deregistered`.")]
    author: Annotated[str | None, Meta(description="The user who removed it.")]


class ServiceQuery(Struct, kw_only=True):
    """Parameters for reading a service."""

    service: str
    healthy: Annotated[bool, Meta(description="Only healthy instances.")] = False
    tag: Annotated[str, Meta(description="Only instances with this tag.")] = ""
    zone: Annotated[str, Meta(description="Only instances in this zone.")] = ""
    limit: Limit = 500
    next: Next | None = None
    wait: Wait = 0
    local: Local = False


class Service(Struct, kw_only=True):
    """The instances of a service, in order of registration."""

    revision: int
    instances: list[Instance]
    removed: Annotated[list[Removal], Meta(description="The last ones, the newest first.")]
    next: HasNext | UnsetType = UNSET


async def read_service(call: HttpCall, query: ServiceQuery) -> Reply[Service] | web.Response:
    """Returns the instances of a service.

    The ETag changes with each change of the service. With `wait` and the last ETag in If-None-Match, the reply comes
    when there is a change.
    """
    query.service = check_service_field(query.service)
    conditions = Conditions.of(call.request)
    catalog, after = call.caller.catalog, listing.place_of(_page_token(query.next))
    await listing.catch_up(call.node, catalog, call.deadline_s(), local=query.local)
    if query.wait and conditions.known(catalog.revision_of(query.service)):
        await _wait(call, query, conditions)
        await listing.catch_up(call.node, catalog, call.deadline_s(), local=True)
    revision = catalog.revision_of(query.service)
    headers = {"ETag": f'"{revision}"'}
    if conditions.known(revision):
        return web.Response(status=304, headers=headers)
    page = await listing.list_instances(
        catalog,
        call.node.limits,
        query.service,
        listing.InstanceFilter(query.healthy, query.tag, query.zone),
        after,
        query.limit,
        convert=partial(_instance, call),
        size_of=lambda instance: len(msgspec.json.encode(instance)),
    )
    service = Service(
        revision=page.revision,
        instances=page.items,
        removed=_removals(call, query.service),
        next=_next(page.next),
    )
    return Reply(service, headers=headers)


async def _wait(call: HttpCall, query: ServiceQuery, conditions: Conditions) -> None:
    """Returns when the service has changed, or after the time that the client allows."""
    catalog = call.caller.catalog

    async def is_news(revision: int) -> bool:
        await catalog.reach(revision, call.deadline_s())
        return not conditions.known(catalog.revision_of(query.service))

    keys, start, waiting = keys_of(query.service), catalog.seen + 1, call.waiting()
    await wait_for_change(call.node, keys, start, query.wait, waiting=waiting, is_news=is_news)


def _instance(call: HttpCall, found: instances.Instance) -> Instance:
    state = call.node.state
    definition = state.get(definition_key(found.service, found.id))
    author, time = _signature(state.get(state_key(found.service, found.id)))
    return Instance(
        id=found.full_id,
        address=found.address,
        port=found.port,
        state=found.state.status,
        note=found.state.note,
        healthy=found.healthy,
        guarded=found.state.guarded,
        zone=found.zone or None,
        weight=found.weight,
        version=found.version or None,
        tags=list(found.tags),
        metadata=dict(found.metadata),
        ports={
            name: Port(port=port, protocol=found.protocols.get(name, instances.PROTOCOL))
            for name, port in found.ports.items()
        },
        checks={
            name: CheckResult(state=result.status, note=result.note)
            for name, result in found.checks.items()
        },
        session=str(signed_id(found.session)) if found.session else None,
        revision=found.mod_revision,
        registered=_signature(definition)[1],
        state_set=time,
        state_author=author,
    )


def _signature(kv: KeyValue | None) -> tuple[str | None, str | None]:
    """Returns who wrote a key and when, as far as it is known."""
    author, time = signature(None if kv is None else kv.stamp)
    return author or None, time or None


def _removals(call: HttpCall, service: str) -> list[Removal]:
    prefix = definitions_prefix(service)
    found = []
    for kv, cause in call.node.state.deletions(with_prefix(prefix), REMOVALS_SHOWN):
        author, time = _signature(kv)
        id = kv.key[len(prefix) :].decode(errors="replace")
        found.append(Removal(id=id, time=time, cause=cause.name.lower(), author=author))
    return found


ENDPOINTS = (
    Endpoint("GET", "/services", list_services),
    Endpoint(
        "GET",
        "/services/{service}",
        read_service,
        headers=("If-None-Match",),
        statuses=(200, 304),
    ),
)
