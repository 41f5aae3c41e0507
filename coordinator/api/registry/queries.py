"""The methods List, Watch and Follow of `coordinator.v1.Registry`, answered from the catalog."""

from collections.abc import Iterable, Iterator
from contextlib import nullcontext
from itertools import chain, islice

from coordinator.api import render
from coordinator.api.encoded_keys import EncodedKeyCache
from coordinator.api.registry.messages import (
    audience_of,
    change_message,
    filter_of,
    instance_message,
)
from coordinator.catalog.encoding import check_prefix_field, check_service_field
from coordinator.catalog.instances import Instance
from coordinator.catalog.interface import Services
from coordinator.catalog.reading import last_lists, listing
from coordinator.catalog.reading.endpoints import EndpointList, Signal, Wanted
from coordinator.catalog.reading.listing import InstanceFilter
from coordinator.catalog.reading.subscriptions import EVERY, Step, Subscription
from coordinator.errors import invalid
from coordinator.net.protobuf import PartlyEncoded, field
from coordinator.net.rpc import CLIENT, Call, Message, Stream, deadline_of
from coordinator.node.interface import Node
from coordinator.work.scheduler import Kind, current_scheduler
from coordinator.work.steps import TimeSlicer
from coordinator_client.pb import registry_pb2

ListRequest = registry_pb2.RegistryListRequest
ListResponse = registry_pb2.RegistryListResponse
WatchStream = Stream[registry_pb2.RegistryWatchRequest, Message]

SHARED_CHANGES_MAX = 256
"""The maximum number of changes in one revision whose encoding is cached and shared by all clients."""

_CHANGES = registry_pb2.RegistryWatchResponse.DESCRIPTOR.fields_by_name["changes"].number
_ENDPOINTS = registry_pb2.FollowResponse.DESCRIPTOR.fields_by_name["endpoints"].number


class RegistryQueries:
    """Answers queries from the catalog. The answers are linearizable unless the request is `local`."""

    def __init__(self, node: Node, catalog: Services, encodings: EncodedKeyCache) -> None:
        self._encodings = encodings
        self._node = node
        self._catalog = catalog

    async def _catch_up(self, call: Call, *, local: bool, min_revision: int) -> None:
        if min_revision < 0:
            raise invalid("min_revision", "is negative")
        current_scheduler().admit(self._node.user, reads=True)
        deadline = deadline_of(call, self._node.timing)
        await listing.catch_up(
            self._node, self._catalog, deadline, local=local, min_revision=min_revision
        )

    # --- List ---------------------------------------------------------------------------------------

    async def list(self, call: Call, request: ListRequest) -> ListResponse:
        """Lists all services, or the instances of one service, a page at a time."""
        request.service = check_service_field(request.service)
        if request.limit < 0:
            raise invalid("limit", "is negative")
        response = await (self._instances if request.service else self._services)(call, request)
        response.header.CopyFrom(render.header(self._node, local=request.local))
        return response

    async def _services(self, call: Call, request: ListRequest) -> ListResponse:
        for name in ("healthy", "tag", "zone", "proxies"):
            if getattr(request, name):
                raise invalid(name, "needs a service")
        await self._catch_up(call, local=request.local, min_revision=request.min_revision)
        if not self._node.user:
            self._catalog.require(EVERY)
        page = await listing.list_services(
            self._catalog, self._node, request.page_token, request.limit
        )
        response = ListResponse(revision=page.revision, next_page_token=page.next)
        response.partial = not self._catalog.shows(EVERY)
        for name, instances, healthy, *_ in page.items:
            response.services.add(name=name, instances=instances, healthy=healthy)
        names = [each.name for each in page.items]
        names += [] if request.page_token else self._catalog.gone()
        response.display_names.update(
            await listing.display_names(self._catalog, self._node.user, names)
        )
        return response

    async def _instances(self, call: Call, request: ListRequest) -> ListResponse:
        after = listing.place_of(request.page_token)
        await self._catch_up(call, local=request.local, min_revision=request.min_revision)
        self._catalog.require(request.service)
        page = await listing.list_instances(
            self._catalog,
            self._node,
            request.service,
            filter_of(request),
            after,
            request.limit,
            convert=lambda instance: instance_message(instance.shown_to(self._node)),
            size_of=lambda message: message.ByteSize(),
        )
        return ListResponse(revision=page.revision, instances=page.items, next_page_token=page.next)

    # --- Follow -------------------------------------------------------------------------------------

    async def follow(self, stream: Stream[registry_pb2.FollowRequest, Message]) -> None:
        """Sends the endpoints that the client should call, and resends them after each change until the call ends."""
        request = await stream.receive()
        if request is None:
            return
        if request.service and request.prefix:
            raise invalid("prefix", "service and prefix exclude each other")
        service, prefix = check_service_field(request.service), check_prefix_field(request.prefix)
        audience = audience_of(request)
        wanted, node = Wanted(service, prefix, request.tag, request.zone, audience), self._node
        stale = False
        if request.allow_stale:
            current_scheduler().admit(node.user, reads=True)
            stale = await last_lists.catch_up(node, self._catalog, deadline_of(stream, node.timing))
        else:
            await self._catch_up(stream, local=False, min_revision=0)
        with (
            self._catalog.follow(wanted, "grpc", CLIENT.get()) as follower,
            nullcontext() if stale else node.freshness.required(),
        ):
            while True:
                found = await follower.next(node.user)
                revision, parts = self._catalog.seen, []
                head = registry_pb2.FollowResponse(
                    header=render.header(node, revision, local=stale),
                    revision=revision,
                    complete=found is Signal.COMPLETE,
                    stale=stale,
                )
                if isinstance(found, EndpointList):
                    head.service = found.service
                    parts = [await found.encoded(_encoded_endpoint, node.user)]
                await stream.send(PartlyEncoded(head, parts))
                if stale:
                    await last_lists.end_if_sent(node, follower)

    # --- Watch --------------------------------------------------------------------------------------

    async def watch(self, stream: WatchStream) -> None:
        """Sends the present instances and then every change, until the client ends the call."""
        request = await stream.receive()
        if request is None:
            return
        request.service = check_service_field(request.service)
        await self._catch_up(stream, local=request.local, min_revision=request.min_revision)
        subscription = self._catalog.subscribe(request.service)
        try:
            with nullcontext() if request.local else self._node.freshness.required():
                await self._follow(stream, subscription, filter_of(request), request.local)
        finally:
            self._catalog.unsubscribe(subscription)

    async def _follow(
        self,
        stream: WatchStream,
        subscription: Subscription,
        matches: InstanceFilter,
        local: bool,
    ) -> None:
        begun, scheduler = False, current_scheduler()
        while True:
            await subscription.wait()
            await scheduler.turn(self._node.user, Kind.EVENTS if begun else Kind.LONG)
            step = subscription.take()
            if step is None:
                sender = _ChangeSender(self._node, stream, self._catalog.seen, local)
                sender.snapshot, sender.reset = True, begun
                names = [subscription.service] if subscription.service else self._catalog.services()
                services = [matches.source(self._catalog, name) for name in names]
                await sender.send(_added(self._node, services, matches, self._encodings))
                begun = True
            else:
                sender = _ChangeSender(self._node, stream, step.revision, local)
                await sender.send(_changes(self._node, step, matches.widened(step)))


class _ChangeSender:
    """Sends the initial list of instances (the snapshot), or one revision's changes, in size-limited messages."""

    def __init__(self, node: Node, stream: WatchStream, revision: int, local: bool) -> None:
        self._node = node
        self._stream = stream
        self._revision = revision
        self._local = local
        self.snapshot = False
        self.reset = False

    async def send(self, changes: Iterable[bytes]) -> None:
        """Sends encoded changes, and skips empty ones. A snapshot is sent even if it is empty."""
        size, size_max = 0, self._node.limits.watch_message_size_bytes_max
        part, slicer = list[bytes](), TimeSlicer(self._node.user)
        for count, change in enumerate(changes):
            if count and slicer.due:
                await slicer.pause()
            if change:
                if part and size + len(change) > size_max:
                    await self._send_part(part, partial=True)
                    part, size = [], 0
                part.append(change)
                size += len(change)
        if part or self.snapshot:
            await self._send_part(part, partial=False)

    async def _send_part(self, part: list[bytes], *, partial: bool) -> None:
        message = registry_pb2.RegistryWatchResponse(
            header=render.header(self._node, self._revision, local=self._local),
            snapshot=self.snapshot,
            reset=self.reset,
            revision=self._revision,
            partial=partial,
        )
        self.reset = False
        await self._stream.send(PartlyEncoded(message, part))


def _encoded(change: registry_pb2.Change | None) -> bytes:
    return b"" if change is None else field(_CHANGES, change.SerializeToString())


def _encoded_instance(instance: Instance) -> bytes:
    return _encoded(registry_pb2.Change(instance=instance_message(instance)))


def _encoded_endpoint(instance: Instance) -> bytes:
    return field(_ENDPOINTS, instance_message(instance).SerializeToString())


def _added(
    node: Node,
    services: Iterable[tuple[Instance, ...]],
    matches: InstanceFilter,
    encodings: EncodedKeyCache,
) -> Iterator[bytes]:
    """Yields each matching instance as an encoded ADDED change.

    For every other instance it yields empty bytes, so that the sender can let other tasks run while many instances are
    skipped.
    """
    for instances in services:
        listed = matches.among(instances)
        for instance in instances:
            shown = instance.shown_to(node)
            yield encodings.encode_other(shown, _encoded_instance) if listed(instance) else b""


def _changes(node: Node, step: Step, matches: InstanceFilter) -> Iterable[bytes]:
    """Returns the encoded changes of one revision.

    Unless there are many changes, the encoding is cached for all clients with the same filter. Changes with secrets
    are cached for each user.
    """
    known = step.rendered.get(matches, step.rendered.get((matches, node.user)))
    if known is None:
        seen = listing.seen_changes(step, matches)
        first = tuple(islice(seen, SHARED_CHANGES_MAX + 1))
        made = (_encoded(change_message(node, *each)) for each in chain(first, seen))
        if len(first) > SHARED_CHANGES_MAX:
            return made
        secret = any(
            each and each.with_secrets for c, _, _ in first for each in (c.before, c.after)
        )
        known = step.rendered[(matches, node.user) if secret else matches] = tuple(made)
    return known  # type: ignore[return-value]  # only this function writes this entry
