"""Serves one client's stream of the Aggregated Discovery Service, in xDS's "state of the world" variant.

Each request names all resources of one type that the client wants. A response with listeners or clusters must contain
all requested resources, because the client treats a missing resource as deleted. A response with assignments (lists of
endpoints) contains only the assignments that are new to the client. DESIGN.md explains what happens on a stale member,
whose data may be outdated.
"""

import asyncio
from collections import deque
from contextlib import suppress
from typing import NoReturn

from coordinator.catalog.instances import portable_service
from coordinator.catalog.reading import last_lists
from coordinator.catalog.reading.audience import Audience, split_tag
from coordinator.catalog.reading.endpoints import EndpointList, Wanted
from coordinator.errors import RequestError, Status, too_large
from coordinator.gateways.xds import resources
from coordinator.gateways.xds.assignments import Assignment, assignment_of
from coordinator.gateways.xds.clients import C_CORE, JAVA, JS, Client
from coordinator.gateways.xds.pb.discovery_pb2 import DiscoveryRequest
from coordinator.gateways.xds.reports import Reports
from coordinator.gateways.xds.resources import ASSIGNMENT, CLUSTER, LISTENER
from coordinator.gateways.xds.settings import XdsSettings
from coordinator.net.rpc import DivertibleStream, Message, deadline_of
from coordinator.node.health.freshness import NotCurrent
from coordinator.plugins.interface import User
from coordinator.work.steps import TimeSlicer
from coordinator_common.services.service_rules import service_fault

NAME_SIZE_BYTES_MAX = 512
"""The maximum size of a target's name. It keeps a response with all listeners below the clients' 4 MiB limit."""
NOWHERE = "/no instance that this caller may use"
"""A target that never has an endpoint, as it names no service.

grpc-java shows this name in its errors. grpc-js is never sent this target's assignment, so that client's calls to the
target wait instead of failing.
"""
RIGHTS_CHECK_S = 1.0
"""How often the user's rights are checked again for a target that was refused for lack of permission."""
CONNECT_S = 20.0
"""How long a client may take to connect to a new locality, which it may treat as failed until then."""
OPENING_S = 0.25
"""How long a stale member waits before its first response, so that the client can first say what it already has."""
SETTLING_S = 1.0
"""How long a stale member keeps a stream open after the client has changed its subscriptions.

A client needs this time to ask in turn for the listener, the cluster and the assignment of a new target.
"""
_NO_STATE = Assignment(resources.refusal("the xDS server is not current"))


class _Diverted(Exception):
    """Raised to end a stream with the status OK, so that the client reconnects to another member."""


def unserved(what: str) -> RequestError:
    """Returns the error for a part of xDS that this gateway lacks."""
    return RequestError(
        Status.UNIMPLEMENTED,
        "UNIMPLEMENTED",
        f"Coordinator does not serve {what}: its xDS is for gRPC clients with targets like xds:///payments",
    )


class DiscoveryStream:
    """Serves one stream. For each target, such as `xds:///payments`, a task sends the changes of its endpoints."""

    def __init__(
        self,
        stream: DivertibleStream[DiscoveryRequest, Message],
        user: User,
        settings: XdsSettings,
        reports: Reports,
        refused: deque[str],
    ) -> None:
        """`refused` lists the node's recently refused streams; see `Client.should_fall_back`."""
        self._stream = stream
        self._node, self._catalog = user.node, user.catalog
        self._settings = settings
        self._reports = reports
        self._refused = refused
        self._client = Client()
        self._loop = asyncio.get_running_loop()
        self._began_at = self._asked_at = self._loop.time()
        self._guard: asyncio.Task[None] | None = None
        self._was_current = False
        """Whether a linearizable read has succeeded during this stream.

        After such a read, this member's data is at least as new as anything that the client got from other members.
        """
        self._gives_last_state = False
        self._wanted: dict[str, frozenset[str]] = dict.fromkeys(
            (LISTENER, CLUSTER, ASSIGNMENT), frozenset()
        )
        self._owed: set[str] = set()
        """The resource types, LISTENER or CLUSTER, for which a response is scheduled."""
        self._group = asyncio.TaskGroup()
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._assignments: dict[str, Assignment] = {}
        """The current assignment of each target. A new target is missing until its task has made an assignment."""
        self._sending = asyncio.Lock()
        self._unanswered = 0
        """The number of responses that the client has not acknowledged yet."""

    async def run(self) -> None:
        """Serves the stream until the client ends it. Raises RequestError."""
        self._node.require_user()
        self._reports.streams += 1
        try:
            async with self._group:
                while (request := await self._stream.receive()) is not None:
                    if not self._acknowledges(request):
                        await TimeSlicer(self._node.user).step()
                        await self._take(request)
                for task in self._tasks.values():
                    task.cancel()
                if self._guard is not None:
                    self._guard.cancel()
        except ExceptionGroup as errors:
            if not isinstance(errors.exceptions[0], _Diverted):
                raise errors.exceptions[0] from None
        finally:
            self._reports.streams -= 1
            self._reports.count_targets(self._node.user, -len(self._tasks))

    # --- a stale member -----------------------------------------------------------------------------

    async def _catch_up(self) -> None:
        """Catches up with the leader, but gives up if this member is or becomes stale. Raises RequestError."""
        deadline = deadline_of(self._stream, self._node.timing)
        # Ignore staleness here, because `_guard_freshness` decides how the stream ends.
        with suppress(NotCurrent):
            if not await last_lists.catch_up(self._node, self._catalog, deadline):
                async with self._sending:
                    if not self._was_current:
                        self._was_current = True
                        # Restart the tasks, because they may still have endpoints from before the read.
                        self._start_over()

    def _start_over(self) -> None:
        """Restarts all targets' tasks, which resend their resources.

        Don't call this while a response is being built.
        """
        for name, task in self._tasks.items():
            task.cancel()
            self._tasks[name] = self._group.create_task(self._follow(name))
        self._assignments.clear()

    async def _guard_freshness(self) -> NoReturn:
        freshness = self._node.freshness
        while True:
            if freshness.is_stale():
                await self._serve_while_stale()
            elif self._was_current:
                await freshness.stale.wait()
            else:
                await self._catch_up()

    async def _serve_while_stale(self) -> None:
        """Serves the last known state for a limited time, and returns if this member recovers meanwhile.

        Otherwise, ends the stream so that the client looks for another member.
        """
        client, freshness = self._client, self._node.freshness
        if not (self._was_current or self._gives_last_state):
            if await self._recovers_by(self._loop.time() + OPENING_S):
                return
            if client.should_fall_back(self._stream.peer, self._refused):
                raise freshness.error()
            self._gives_last_state = True
            self._asked_at = self._loop.time()
            self._start_over()
        stay_s = client.stay_s(was_current=self._was_current)
        if not (
            await self._recovers_by(self._began_at + stay_s)
            or await self._recovers_by(self._asked_at + SETTLING_S)
        ):
            self._divert()
        if client.is_a(JS):
            async with self._sending:
                self._start_over()

    async def _recovers_by(self, deadline: float) -> bool:
        """Returns whether this member stops being stale before the deadline.

        Ends the stream if the member may not serve its last known state. A stream of grpc-js stays open, because that
        client treats a resource as missing if a request for it gets no answer (see DESIGN.md).
        """
        freshness = self._node.freshness
        with suppress(TimeoutError):
            async with asyncio.timeout_at(deadline):
                while freshness.is_stale():
                    if not (freshness.offers_last_state() or self._client.is_a(JS)):
                        self._divert()
                    await freshness.changed()
                return True
        return False

    def _divert(self) -> NoReturn:
        self._stream.divert(self._node.freshness.is_stale)
        # End a stream of grpc-js without an error. After an error, that client fails the calls that wait for a new
        # target.
        raise _Diverted if self._client.is_a(JS) else self._node.freshness.error()

    def _withholds(self, name: str) -> bool:
        """Returns whether the client gets a placeholder instead of a target's assignment.

        A stale member is not always allowed to serve its last known state. But grpc-js treats a resource as missing if
        it gets no answer. So such a member sends grpc-js a placeholder for each assignment that it lacks.
        """
        client, freshness = self._client, self._node.freshness
        unfit = freshness.is_stale() and not freshness.offers_last_state()
        return unfit and client.is_a(JS) and client.lacks(name)

    def _may_send(self, type_url: str, name: str = "") -> bool:
        """Returns whether a resource may be sent. For an assignment, `name` is its target.

        The client's resources may be newer than a stale member's data, so a stale member must not replace them.
        """
        if name == NOWHERE and self._client.is_a(JS):
            return False
        if self._was_current or not self._gives_last_state:
            return self._was_current
        if type_url == LISTENER and self._client.is_a(JAVA):
            # A Java client's listeners also say whether a target has endpoints (see `_routed`), so they must not be
            # replaced by older listeners.
            return self._client.listener_revision <= self._catalog.seen
        return type_url != ASSIGNMENT or name not in self._client.lists

    # --- requests -----------------------------------------------------------------------------------

    def _acknowledges(self, request: DiscoveryRequest) -> bool:
        """Returns whether a request only acknowledges a response, as most do.

        Acknowledgements don't wait for their turn in the scheduler. To keep a client from abusing this, only one
        request counts as an acknowledgement for each response that was sent.
        """
        names, wanted = request.resource_names, self._wanted.get(request.type_url)
        if not (self._unanswered and wanted and len(names) == len(wanted)):
            return False
        self._unanswered -= 1
        return wanted == frozenset(names) and not request.HasField("error_detail")

    async def _take(self, request: DiscoveryRequest) -> None:
        type_url = request.type_url
        if type_url not in self._wanted:
            raise unserved(f"resources of the type {type_url[:200]!r}")
        self._client.note(request)
        if request.HasField("error_detail"):
            why = request.error_detail.message
            self._reports.rejected(self._stream.peer, self._node.user, type_url, why)
        names, before = self._names(request), self._wanted[type_url]
        if names == before:
            return
        if not names <= self._tasks.keys():
            await self._catch_up()
        self._guard = self._guard or self._group.create_task(self._guard_freshness())
        self._asked_at = self._loop.time()
        self._wanted[type_url] = names
        self._follow_wanted()
        if type_url != ASSIGNMENT:
            self._owe(type_url)
            return
        self._client.lists &= names
        for name in (names - before) & self._assignments.keys():
            await self._send_assignment(name)
            await TimeSlicer(self._node.user).step()

    def _names(self, request: DiscoveryRequest) -> frozenset[str]:
        count, count_max = len(request.resource_names), self._settings.xds_targets_per_stream_max
        if count > count_max:
            raise too_large("the number of xDS targets of one client", count, count_max)
        names = frozenset(request.resource_names)
        # gRPC's clients always name their targets. Other clients request all resources with `*`, or with a first
        # request that has no names.
        everything = "*" in names or not (names or request.response_nonce)
        if everything and not self._client.agent.startswith("gRPC"):
            raise unserved("requests for all resources of a type, as Envoy sends them")
        served = frozenset(name for name in names if len(name.encode()) <= NAME_SIZE_BYTES_MAX)
        # Ignore names that are too long. Reporting them would mean ending the stream, which also carries the client's
        # other targets. So raise an error only if all names are too long.
        if names and not served:
            size = max(len(name.encode()) for name in names)
            raise too_large("the size of an xDS target in bytes", size, NAME_SIZE_BYTES_MAX)
        return served

    def _follow_wanted(self) -> None:
        """Starts and ends tasks, so that there is one for each target that the client is subscribed to."""
        node, reports, count_max = self._node, self._reports, self._settings.xds_targets_max
        names = frozenset[str]().union(*self._wanted.values())
        if len(names) > (own_max := self._settings.xds_targets_per_stream_max):
            raise too_large("the number of xDS targets of one client", len(names), own_max)
        if (more := len(names) - len(self._tasks)) > 0:
            if (total := reports.target_count) + more > count_max:
                raise too_large("the number of xDS targets of this node", total + more, count_max)
            node.require_share(
                "xDS targets", count_max, total, lambda: reports.targets[node.user], more
            )
        for name in self._tasks.keys() - names:
            self._tasks.pop(name).cancel()
            self._assignments.pop(name, None)
        for name in names - self._tasks.keys():
            self._tasks[name] = self._group.create_task(self._follow(name))
        reports.count_targets(node.user, more)

    # --- targets ------------------------------------------------------------------------------------

    async def _follow(self, name: str) -> None:
        """Sends the changes of one target.

        A refused target gets an assignment that drops all calls. The stream stays open, because the program's other
        targets use it too.
        """
        await TimeSlicer(self._node.user).step()
        service, _, tag = name.partition("/")
        if (fault := service_fault(service)) is not None:
            await self._update(name, Assignment(resources.refusal(f"the service {fault}")))
            return
        tag, proxies = split_tag(tag)
        audience = Audience.of(self._stream.peer, proxies)
        wanted = Wanted(portable_service(service), tag=tag, audience=audience)
        while True:
            try:
                await self._follow_endpoints(name, wanted)
            except RequestError as error:
                if error.status is not Status.PERMISSION_DENIED:
                    raise
                await self._update(name, Assignment(resources.refusal(error.message)))
            await asyncio.sleep(RIGHTS_CHECK_S)
            while not self._catalog.shows(wanted.service):
                await asyncio.sleep(RIGHTS_CHECK_S)

    async def _follow_endpoints(self, name: str, wanted: Wanted) -> NoReturn:
        user, renamed = self._node.user, False
        # Maps each locality of the first priority to the time until which the client may still be connecting to it.
        # If only such localities remain, renaming them makes grpcio's calls wait instead of fail (DESIGN.md).
        doubts: dict[tuple[str, str], float] = {}
        with self._catalog.follow(wanted, "xds", self._stream.peer) as follower:
            while True:
                found = await follower.next(user, heartbeats=False)
                assert isinstance(found, EndpointList)
                new = await assignment_of(found, self._client.zone, renamed, user, self._reports)
                now = asyncio.get_running_loop().time()
                kept = [until for key, until in doubts.items() if key in new.priorities]
                if 0 < len(kept) < len(doubts) and min(kept) > now and self._client.is_a(C_CORE):
                    renamed, kept, zone = not renamed, [], self._client.zone
                    new = await assignment_of(found, zone, renamed, user, self._reports)
                until = now + CONNECT_S if kept else 0.0
                doubts = {k: doubts.get(k, until) for k, n in new.priorities.items() if n == 0}
                await self._update(name, new)

    async def _update(self, name: str, new: Assignment) -> None:
        old = self._assignments.get(name)
        if old and self._client.is_a(C_CORE):
            # If the update removes localities (groups of endpoints), first send them without their former endpoints.
            # Otherwise, gRPC's C core keeps the connections of a removed locality, and retries them ever more slowly.
            await self._replace(name, await new.vacating(old, TimeSlicer(self._node.user)))
        await self._replace(name, new)

    async def _replace(self, name: str, new: Assignment) -> None:
        old = self._assignments.get(name)
        # Store the new assignment even if it is equal, so that the old object can be freed.
        self._assignments[name] = new
        if old and (old.content, old.ejects) == (new.content, new.ejects):
            return
        if name in self._wanted[LISTENER] and (not old or self._routed(old) != self._routed(new)):
            self._owe(LISTENER)
        if name in self._wanted[CLUSTER] and (not old or old.ejects != new.ejects):
            self._owe(CLUSTER)
        await self._send_assignment(name)

    def _routed(self, assignment: Assignment) -> bool:
        """Returns whether a target's listener routes to the target's own cluster, instead of NOWHERE.

        grpc-java ignores an empty assignment and keeps calling the last endpoints, so it is routed to NOWHERE instead.
        """
        return assignment.reachable or not self._client.is_a(JAVA)

    # --- responses ----------------------------------------------------------------------------------

    async def _send_assignment(self, name: str) -> None:
        """Sends an assignment in its own response, because several large ones could exceed the client's size limit."""
        async with self._sending:
            found = self._assignments.get(name)
            if found and name in self._wanted[ASSIGNMENT] and self._may_send(ASSIGNMENT, name):
                if self._withholds(name):
                    found = _NO_STATE
                else:
                    self._client.lists.add(name)
                self._unanswered += 1
                await self._stream.send(found.response(name, self._catalog.seen))

    def _owe(self, type_url: str) -> None:
        """Schedules a response with all listeners or all clusters. Targets that change together share that response."""
        if type_url not in self._owed and self._may_send(type_url):
            self._owed.add(type_url)
            self._group.create_task(self._send_all(type_url))

    async def _send_all(self, type_url: str) -> None:
        parts, slicer = list[bytes](), TimeSlicer(self._node.user)
        await slicer.pause()
        async with self._sending:
            self._owed.remove(type_url)
            if not self._wanted[type_url] <= self._assignments.keys():
                # Some targets have no assignment yet. A response without them would delete resources that the client
                # may have from an earlier stream. The tasks of these targets will schedule the response again.
                return
            for name in sorted(self._wanted[type_url]):
                if name in self._assignments:
                    parts.append(self._resource(type_url, name))
                await slicer.step()
            self._unanswered += 1
            version = self._client.version(self._catalog.seen)
            await self._stream.send(resources.response(type_url, version, parts))

    def _resource(self, type_url: str, name: str) -> bytes:
        assignment = self._assignments[name]
        if type_url == LISTENER:
            content = resources.listener(name, name if self._routed(assignment) else NOWHERE)
        else:
            waits = self._withholds(name) and name not in self._wanted[ASSIGNMENT]
            content = resources.cluster(NOWHERE if waits else "", ejects=assignment.ejects)
        return resources.resource(type_url, name, content)
