"""Streams the usable endpoints of services as Server-Sent Events. Each event has a complete list, not a change."""

from collections.abc import AsyncGenerator
from typing import Annotated

from aiohttp import web
from msgspec import Meta, Struct

from coordinator.catalog.encoding import check_prefix_field, check_service_field
from coordinator.catalog.instances import Instance
from coordinator.catalog.reading import last_lists
from coordinator.catalog.reading.endpoints import EndpointFollower, Signal, Wanted
from coordinator.gateways.rest.services import audience_of, ports_of
from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.catalog_reads import ServiceName, catch_up
from coordinator.http_framework.endpoints import Endpoint
from coordinator.http_framework.server_sent_events import (
    EVENT_STREAM,
    Progress,
    event,
    json_line,
    ping,
    progress,
    send_events,
)
from coordinator.plugins.interface import STALE

_EVENT = b'event: endpoints\ndata: {"service":"%b","revision":%d,%b"endpoints":[%b]}\n\n'


class Filter(Struct, kw_only=True):
    """Parameters that select the endpoints of a service."""

    tag: Annotated[str, Meta(description="Send only endpoints with this tag.")] = ""
    zone: Annotated[str, Meta(description="Send only endpoints in this zone.")] = ""
    proxies: (
        Annotated[
            bool,
            Meta(
                description="Whether to send the addresses of a service's proxies (such as load balancers), if it has "
                "any, instead of its instances. By default, the proxies are sent unless the request comes from a "
                "proxy's own IP address."
            ),
        ]
        | None
    ) = None
    progress: Progress = False


class ServiceQuery(Filter, kw_only=True):
    """Parameters for streaming the endpoints of one service."""

    service: ServiceName


class PrefixQuery(Filter, kw_only=True):
    """Parameters for streaming the endpoints of several services."""

    prefix: Annotated[
        str,
        Meta(
            description="Stream only the endpoints of services whose names begin with this prefix. By default, the "
            "stream covers all services."
        ),
    ] = ""


async def follow_service(call: HttpCall, query: ServiceQuery) -> web.StreamResponse:
    """Streams the endpoints of a service that should receive requests, as Server-Sent Events.

    An `endpoints` event is sent at once, and again after each change. It has `service`, `revision` and the whole list
    `endpoints`. An endpoint has `id`, `address`, `port`, `weight`, `zone`, `version`, `tags`, `metadata`, `ports`,
    `state` and `guarded`. A caller that reads slowly skips intermediate lists, and gets the newest. The node sends an
    event or a ping at least every 2 seconds.

    If the request has the header `X-Coordinator-Stale: cut-off`, a node that is cut off from the cluster sends the last
    endpoints that it knows, marked with `"stale": true`. It then ends the stream.
    """
    return await _follow(call, query, check_service_field(query.service), "")


async def follow_services(call: HttpCall, query: PrefixQuery) -> web.StreamResponse:
    """Streams endpoints as `/endpoints/{service}` does, but for all services whose names begin with a prefix.

    When a service disappears, an empty list is sent for it. The event `complete` is sent once the initial lists of all
    services have been sent. At that point, a client that has reconnected should forget each service for which it got no
    list: that service no longer exists.
    """
    return await _follow(call, query, "", check_prefix_field(query.prefix))


async def _follow(call: HttpCall, query: Filter, service: str, prefix: str) -> web.StreamResponse:
    wanted = Wanted(service, prefix, query.tag, query.zone, audience_of(call, query.proxies))
    stale = False
    if call.request.headers.get(STALE) == "cut-off":
        stale = await last_lists.catch_up(call.node, call.caller.catalog, call.deadline_s())
    else:
        await catch_up(call)
    with call.caller.catalog.follow(wanted, "http", call.peer) as follower:
        # End the stream as soon as this node is stale. The client can go on using its last list of endpoints while it
        # connects to another node.
        return await send_events(
            call, _events(call, query, follower, stale), for_state=not stale, stale_wait=lambda: 0.0
        )


async def _events(
    call: HttpCall, query: Filter, follower: EndpointFollower, stale: bool
) -> AsyncGenerator[bytes]:
    user = call.node.user
    while True:
        found = await follower.next(user)
        revision = call.caller.catalog.seen
        if found is Signal.HEARTBEAT:
            yield progress() if query.progress else ping()
        elif found is Signal.COMPLETE:
            yield event("complete", {"revision": revision} | ({"stale": True} if stale else {}))
        else:
            endpoints = await found.encoded(_encode, user, b",")
            mark = b'"stale":true,' if stale else b""
            yield _EVENT % (found.service.encode(), revision, mark, endpoints)
        if stale:
            await last_lists.end_if_sent(call.node, follower)


def _encode(found: Instance) -> bytes:
    return json_line(
        {
            "id": found.full_id,
            "address": found.address,
            "port": found.port,
            "weight": found.weight,
            "zone": found.zone or None,
            "version": found.version or None,
            "tags": found.tags,
            "metadata": dict(found.metadata),
            "ports": ports_of(found),
            "state": found.state.status,
            "guarded": found.state.guarded,
        }
    )


ENDPOINTS = (
    Endpoint("GET", "/endpoints", follow_services, media_types=(EVENT_STREAM,)),
    Endpoint("GET", "/endpoints/{service}", follow_service, media_types=(EVENT_STREAM,)),
)
