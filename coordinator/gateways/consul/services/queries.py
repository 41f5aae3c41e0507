"""Helpers for the endpoints that list nodes, services and checks: request filters, and encoding of JSON lists."""

from collections.abc import Callable, Iterable, Mapping
from contextlib import AbstractContextManager, nullcontext, suppress
from itertools import chain

import msgspec
from aiohttp import hdrs, web

from coordinator.catalog.instances import node_name, portable_service
from coordinator.catalog.interface import PARTIAL_VIEW
from coordinator.catalog.reading.audience import CALLERS, Audience
from coordinator.catalog.reading.subscriptions import EVERY
from coordinator.gateways.consul.blocking import Answer, Pieces
from coordinator.gateways.consul.calls import Call, marked
from coordinator.gateways.consul.errors import ConsulError
from coordinator.gateways.consul.services.coordinates import COORDINATES, Coordinates
from coordinator.gateways.consul.services.directory import Directory, Listing
from coordinator.gateways.consul.services.filters import Filter
from coordinator.plugins.interface import User
from coordinator.state.view import with_prefix


def named(call: Call, what: str) -> str:
    """Returns the part of the path that matches the route's `*`. Raises ConsulError if it is empty."""
    if not call.name:
        raise ConsulError(400, f"Missing {what}")
    return call.name


def filter_of(call: Call, kind: type) -> Filter:
    """Compiles the request's parameter `filter` for items of the class `kind`. Raises RequestError."""
    if call.text("filter"):
        call.node.require_user()
    return Filter(call.text("filter"), kind)


def node_meta_of(call: Call) -> Callable[[Mapping[str, str]], bool]:
    """Returns a function that tests whether the metadata of a node has all pairs in the parameter `node-meta`."""
    pairs = [text.partition(":") for text in call.texts("node-meta")]
    return lambda meta: all(meta.get(name) == value for name, _, value in pairs)


def array[ItemT](items: Iterable[ItemT | None], matches: Callable[[ItemT], bool]) -> Pieces:
    """Returns a JSON array of the items that match. An item that is None only gives the encoder a chance to pause."""
    encoded = (msgspec.json.encode(i) if i is not None and matches(i) else b"" for i in items)
    return Pieces(encoded)


def mapping(
    pairs: Iterable[tuple[str, object] | None], around: tuple[bytes, bytes] = (b"{", b"}")
) -> Pieces:
    """Returns a JSON object. If several pairs have the same name, the first pair wins.

    A pair that is None only gives the encoder a chance to pause.
    """
    names: set[str] = set()

    def encode(pair: tuple[str, object] | None) -> bytes:
        if pair is None or pair[0] in names:
            return b""
        names.add(pair[0])
        return msgspec.json.encode(dict([pair]))[1:-1]

    return Pieces(map(encode, pairs), around)


def using(call: Call, service: str) -> AbstractContextManager[None]:
    """Returns a context manager that records the caller as a subscriber of a service."""
    address = call.caller.peer
    if hdrs.X_FORWARDED_FOR in call.request.headers:
        with suppress(ConsulError):
            address = call.address
    return call.catalog.using(portable_service(service), address, "consul")


def near_of(call: Call, default: str = "") -> str:
    """Returns the Consul node (the machine) that `?near` names, or an empty string if no sorting is requested.

    The reply's items are sorted by their distance from that node.
    """
    near = call.text("near") or default
    return (call.text("host") or node_name(call.address)) if near in ("_agent", "_ip") else near


def caller_at(call: Call) -> str:
    """Returns the caller's address if the URL names the caller's own host, and otherwise an empty string."""
    with suppress(ConsulError):
        if call.caller.known and call.name and call.name.lower() == node_name(call.address):
            return call.address
    return ""


async def query(
    call: Call,
    system: User,
    find: Callable[[Directory], Listing],
    render: Callable[[Listing], object],
    uses: str | None = None,
    audience: Audience = CALLERS,
) -> web.Response:
    """Answers a query that may block. The encoded reply is cached until the query's result changes.

    If `uses` is a service name, or EVERY for all services, the caller is recorded as a subscriber of that service.
    `audience` becomes part of the cache key, so it must be the same audience for which `find` selects instances.
    """
    call.node.require_user()
    near = near_of(call)

    def look() -> Answer:
        listing = find(Directory(call.catalog, system)).shown_to(call.node)
        if near and (listing.instances or listing.names):
            coordinates, keys = Coordinates(system), with_prefix(COORDINATES)
            # The keys can be ahead of the catalog. The index must not include a change that the list doesn't show yet.
            moved = min(coordinates.changed_at(keys), system.catalog.seen)
            listing = listing.ordered(coordinates.distances(near))._replace(
                revision=max(listing.revision, moved), keys=(*listing.keys, keys)
            )
        items, document = len(listing.instances) + len(listing.names), render(listing)
        if listing.steps:
            assert isinstance(document, Pieces), "anything else has read the listing already"
            steps = (b"" for _ in listing.steps)
            document = document._replace(members=chain(steps, document.members))
        view = listing.view()
        return Answer(document, index=listing.revision, keys=listing.keys, items=items, view=view)

    variant = near, caller_at(call), audience
    partial = not call.catalog.shows(EVERY)
    with nullcontext() if uses is None else using(call, uses):
        response = await call.query(look, catalog=True, cached=True, variant=variant)
    if partial or not call.catalog.shows(EVERY):
        response.headers[PARTIAL_VIEW] = "true"
    return marked_for(call, response, uses or EVERY)


def marked_for(call: Call, response: web.Response, service: str = EVERY) -> web.Response:
    """Returns the response, marked as filtered unless the caller may discover the service that it is about."""
    return marked(response, filtered=not call.catalog.shows(portable_service(service)))
