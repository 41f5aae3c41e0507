"""Registers, renews, changes and cancels instances for Eureka's clients. A Eureka lease is the instance's session.

The functions take the caller's `UserNode`, which checks the caller's rights, and the name of the application in upper
case. They raise RequestError.
"""

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

import msgspec

from coordinator.access.user_node import UserNode
from coordinator.catalog.conventions import HTTPS, TAKEN_OUT_BY_EUREKA, weight_in, word_in
from coordinator.catalog.encoding import (
    definition_key,
    encode_state,
    field_errors,
    is_successor,
    state_key,
)
from coordinator.catalog.instances import (
    PASSING,
    Instance,
    InstanceState,
    parse_instance,
    parse_object,
    parse_state,
    portable_id,
    portable_service,
)
from coordinator.catalog.reading.past import presumed_run
from coordinator.catalog.writing import instance_sessions, registration, states, writes
from coordinator.catalog.writing.results import Results
from coordinator.errors import RequestError, Status
from coordinator.gateways.eureka.details import (
    DURATION_S,
    INTERFACE,
    VIRTUAL_ADDRESSES,
    Details,
    missing_for,
    own_details,
    permitted,
)
from coordinator.gateways.eureka.reports import Report
from coordinator.gateways.eureka.statuses import (
    DOWN,
    STARTING,
    UNKNOWN,
    UP,
    Standing,
    after_registration,
    standing_of,
)
from coordinator.node.interface import Node
from coordinator.state.commands import Put, Range, Selector, Txn
from coordinator.state.model import DECISIONS_VERSION
from coordinator_common.services import decisions, reregistration
from coordinator_common.services import service_rules as rules
from coordinator_common.services.check_definitions import InvalidCheck, parse_check

PROBE = "eureka"
"""The name of the health check that probes an instance's `healthCheckUrl`."""
PROBE_STATUS = "200-499"
"""The HTTP statuses that pass a probe.

They include 4xx, because a healthy instance may announce a `healthCheckUrl` that it doesn't serve.
"""

Checks = Mapping[str, Mapping[str, Any]]


class Probing(NamedTuple):
    """How the `healthCheckUrl` of an instance is probed."""

    interval_ms: int
    loopback: bool
    """Whether the URL may lead to a loopback address."""


class _Stored:
    """Reads and writes the two keys of an instance: its definition (the registered fields) and its state."""

    def __init__(self, app: str, id: str) -> None:
        self.app = app
        self.service, self.id = portable_service(app), portable_id(id)
        with field_errors():
            self.keys = definition_key(app, id), state_key(app, id)

    def instance(
        self, found: writes.Found, part: Callable[[bytes], bytes] = decisions.without_record
    ) -> Instance | None:
        """Parses the instance from the two keys in `found`, with the `part` of its state that the caller may change.

        The state ignores the results of health checks.
        """
        definition, state = found
        if definition is None:
            return None
        own = PASSING if state is None else parse_state(part(state.value))
        instance = parse_instance(self.service, self.id, definition, own)
        return instance if instance and instance.is_called(self.app, INTERFACE) else None

    def current(self, node: Node) -> Instance | None:
        """Returns the instance as this member knows it."""
        return self.instance(tuple(map(node.state.get, self.keys)))

    async def write(
        self, node: Node, puts_for: Callable[[writes.Found], tuple[Put, ...]], deadline: float
    ) -> None:
        """Calls `puts_for` with the instance's current keys, and atomically writes the puts that it returns.

        Puts that would change nothing are skipped.
        """

        def make(found: writes.Found) -> Txn:
            present = {
                (kv.key, decisions.without_record(kv.value), kv.session) for kv in found if kv
            }
            puts = tuple(p for p in puts_for(found) if (p.key, p.value, p.session) not in present)
            # Discard the last result of the health check if the instance has a new lease or a new address.
            defined = [put for put in puts if put.key == self.keys[0]]
            previous = (
                found[0]
                if found[0] and defined and found[0].session == defined[0].session
                else None
            )
            results = Results(node, defined[0], previous).operations if defined else ()
            return Txn(
                tuple(map(writes.as_found, self.keys, found, strict=True)),
                (*puts, *results),
                tuple(Range(Selector(key)) for key in self.keys),
            )

        write = writes.OptimisticWrite(self.keys, make, needed=False, exact=True)
        await writes.run_optimistic(node, write, None, deadline)

    def missing(self) -> RequestError:
        """Returns the error for an instance that does not exist, or has to register again."""
        return RequestError(Status.NOT_FOUND, "INSTANCE_NOT_FOUND", "no such instance")


async def register(
    node: UserNode, report: Report, probing: Probing | None, deadline: float
) -> None:
    """Registers an instance, or renews its lease and updates it."""
    stored = _Stored(report.app, report.id)
    checks = _checks(node, report.details, probing)
    # Check all permissions before a session is opened for the instance.
    for put in _puts(node, report, checks):
        node.require(put)
    for field in VIRTUAL_ADDRESSES:
        for address in report.details.texts.get(field, "").split(","):
            if (need := missing_for(node.rights, stored.service, address)) is not None:
                raise node.refusal(need)

    async def write(session: int) -> None:
        def puts_for(found: writes.Found) -> tuple[Put, ...]:
            shown = stored.instance(found)
            lost = found[0] is None or (shown is not None and shown.state.guarded)
            # By Eureka's rules, a registration is merged with an override, so it replaces what was kept beneath one.
            overridden = shown is not None and shown.state.note == TAKEN_OUT_BY_EUREKA
            part = decisions.without_record if overridden else decisions.own_value
            before = None if lost else stored.instance(found, part)
            merged = _merged(node, before, report)
            # While the lease lasts, a status override survives a restart of the program, but the state `draining` does
            # not. So if a restarted program replaces a draining instance, treat it as a new instance.
            draining = before and shown and standing_of(shown.state).drain is not None
            drained = found[0] if draining else None
            if drained and is_successor(drained.value, _puts(node, merged, checks)[0].value):
                before, merged = None, _merged(node, None, report)
            definition, state = _puts(node, merged, checks)
            value = state.value
            if lost and (last := _overridden(node, stored, definition.value, report)):
                value = reregistration.value_of(last)
            elif before is not None and found[1] and not overridden:
                unchanged = standing_of(before.state) == merged.standing
                own = decisions.own_value(found[1].value) if unchanged else value
                value = decisions.with_own(found[1].value, own)
            return Put(definition.key, definition.value, session), Put(state.key, value, session)

        await stored.write(node, puts_for, deadline)

    found, metadata = stored.current(node), instance_sessions.metadata_of(stored.service, stored.id)
    ttl_ms, known = _ttl_ms(node, report.details), found.session if found else 0
    with instance_sessions.unless_ended():
        async with instance_sessions.kept_alive(node, metadata, known, ttl_ms, deadline) as session:
            await write(session)
        return
    async with instance_sessions.kept_alive(node, metadata, 0, ttl_ms, deadline) as session:
        await write(session)


def _overridden(
    node: Node, stored: _Stored, definition: bytes, report: Report
) -> InstanceState | None:
    """Restores the status override of a program that registers again after its lease has ended.

    Returns the state to store, or None if there was no override or it no longer applies.
    """
    run = presumed_run(node, stored.keys, definition)
    if run is None or run.state is None or not (before := standing_of(run.state)).override:
        return None
    if report.standing.status == STARTING != before.status:
        return None  # The program has restarted.
    # `dirty_ms`, the client's timestamp of its last change, changes when the program restarts. But some clients also
    # change it whenever they register again, so a new value does not prove a restart.
    own = (parse_object(run.definition.kv.value) or {}).get("own")
    unchanged = isinstance(own, dict) and own.get("dirty_ms") == report.details.dirty_ms
    if (
        reregistration.state_kept(None, run, uncertain=not unchanged and before.override != DOWN)
        is None
    ):
        return None
    if isinstance(run.state, reregistration.Decided):
        own = after_registration(
            standing_of(run.state.own) if run.state.own else None, report.standing
        )
        return msgspec.structs.replace(run.state, own=own.state)
    after = after_registration(before, report.standing)
    return run.state if after == before else after.state


def _merged(node: Node, before: Instance | None, report: Report) -> Report:
    """Merges a registration with the existing instance, if any, and returns the registration to store."""
    if before is None:
        return report._replace(standing=after_registration(None, report.standing))
    standing, details = standing_of(before.state), own_details(before.whole)
    if details is not None:
        if report.dated and details.dirty_ms > report.details.dirty_ms:
            # The stored registration is newer than this delayed request, so keep the stored fields.
            details = permitted(node.state, before, details)
            return report._replace(
                standing=standing, metadata=dict(before.metadata), details=details
            )
        kept = msgspec.structs.replace(report.details, registered_ms=details.registered_ms)
        report = report._replace(details=kept)
    return report._replace(standing=after_registration(standing, report.standing))


def _ttl_ms(node: Node, details: Details) -> int:
    # A lease lasts for at least two renewal intervals. Some instances ask for a shorter lease. That works with a real
    # Eureka server only because it evicts expired instances late.
    ttl_ms = 1000 * max(details.duration_s or DURATION_S, 2 * details.renewal_s)
    return min(max(ttl_ms, node.limits.session_ttl_ms_min), node.limits.session_ttl_ms_max)


def _checks(node: Node, details: Details, probing: Probing | None) -> Checks:
    url = details.texts.get("healthCheckUrl") or details.texts.get("secureHealthCheckUrl")
    if probing is None or not url:
        return {}
    check = {
        "kind": "http",
        "url": url,
        "status": PROBE_STATUS,
        "interval_ms": max(probing.interval_ms, node.limits.check_interval_ms_min),
        "initial": "passing",
        "loopback": probing.loopback,
    }
    try:
        parse_check(check, details.ip_address, details.port[0], node.limits.check_interval_ms_min)
    except InvalidCheck:
        # Eureka accepts any text as the URL, so register the instance without a probe.
        return {}
    return {PROBE: check}


def _puts(node: Node, report: Report, checks: Checks) -> tuple[Put, Put]:
    details, state = report.details, report.standing.state
    (port, enabled), (secure_port, secure) = details.port, details.secure_port
    zone = report.metadata.get("zone") or details.data_center_metadata.get("availability-zone", "")
    addresses = filter(_is_address, (details.ip_address, details.host_name))
    instance = registration.Registration(
        service=report.app,
        id=report.id,
        address=next(addresses, details.ip_address),
        port=secure_port if secure and not enabled else port,
        ports={HTTPS: registration.Port(secure_port)} if secure and secure_port else {},
        metadata=report.metadata,
        weight=weight_in(report.metadata),
        zone=zone if rules.is_label(zone) else "",
        version=word_in(report.metadata, "version"),
        checks=checks,
        status=state.status,
        note=state.note,
        interface=INTERFACE,
        own=details,
    )
    return registration.puts(node, instance)


def _is_address(address: str) -> bool:
    return rules.address_fault(address) is None and rules.caller_fault(address) is None


async def renew(node: Node, app: str, id: str, dirty_ms: int, deadline: float) -> None:
    """Keeps a lease alive, without a write. `dirty_ms` is the `lastDirtyTimestamp` that the instance has sent."""
    stored = _Stored(app, id)
    if not await _renewed(node, stored, dirty_ms, deadline):
        # Catch up with the leader and retry: this member may not have applied yet what the instance wrote through
        # another member.
        await node.read(local=False, min_revision=0, deadline=deadline)
        if not await _renewed(node, stored, dirty_ms, deadline):
            raise stored.missing()


async def _renewed(node: Node, stored: _Stored, dirty_ms: int, deadline: float) -> bool:
    instance = stored.current(node)
    if instance is None or standing_of(instance.state).status == UNKNOWN:
        return False
    details, session = own_details(instance), node.state.session(instance.session)
    if details is None or session is None or dirty_ms > details.dirty_ms:
        return False
    metadata = instance_sessions.metadata_of(stored.service, stored.id)
    return bool(await instance_sessions.renew(node, metadata, session.id, session.ttl_ms, deadline))


async def cancel(node: Node, app: str, id: str, deadline: float) -> None:
    """Removes an instance, whichever API has registered it."""
    stored = _Stored(app, id)
    await node.read(local=False, min_revision=0, deadline=deadline)
    if stored.current(node) is None:
        raise stored.missing()
    names = stored.service, stored.id
    removed = await registration.deregister(node, *names, deadline)
    metadata = instance_sessions.metadata_of(*names)
    await instance_sessions.close_if_unused(node, metadata, removed.session, deadline)


async def override(node: Node, app: str, id: str, status: str, deadline: float) -> None:
    """Overrides the status of an instance, whichever API has registered it.

    As in Eureka, this does nothing if the instance already has that status.
    """

    def change(_: Instance, before: Standing) -> Standing:
        return before if before.status == status else Standing(status, status)

    await _change_standing(node, _Stored(app, id), change, deadline)


async def remove_override(node: Node, app: str, id: str, status: str, deadline: float) -> None:
    """Removes the status override of an instance, and sets its status to `status`.

    If `status` is empty, a Eureka client's instance becomes UNKNOWN until it reports its status again. An instance of
    another API gets its program's own state back in place of UP, if that was kept beneath a drain or an override.
    """

    def change(instance: Instance, before: Standing) -> Standing:
        # The status UNKNOWN makes a Eureka client register again with its real status. Clients of other APIs would not
        # do that, so their instances become UP.
        default = UP if own_details(instance) is None else UNKNOWN
        return Standing(status or default) if before.override else before

    await _change_standing(node, _Stored(app, id), change, deadline, resumes=True)


async def _change_standing(
    node: Node,
    stored: _Stored,
    change: Callable[[Instance, Standing], Standing],
    deadline: float,
    *,
    resumes: bool = False,
) -> None:
    def puts_for(found: writes.Found) -> tuple[Put, ...]:
        instance = stored.instance(found)
        if instance is None:
            raise stored.missing()
        before = standing_of(instance.state)
        if (after := change(instance, before)) == before:
            return ()
        if reregistration.is_final(instance.state):
            if after.state.status in rules.OPERATORS_STATUSES:
                return ()
            raise writes.instance_stopping()
        value = encode_state(after.state.status, after.state.note, guarded=instance.state.guarded)
        former = decisions.without_record(found[1].value) if found[1] else decisions.PASSING
        if resumes and after.status == UP and own_details(instance) is None:
            value = states.uncovered(former) if decisions.scope_of(former) else value
        elif after.state.note == TAKEN_OUT_BY_EUREKA and _keeps_own_state(node, instance, before):
            value = decisions.cover(former, "maintenance", after.state.note, decisions.PROCESS)
        return (Put(stored.keys[1], value, instance.session),)

    await stored.write(node, puts_for, deadline)


def _keeps_own_state(node: Node, instance: Instance, before: Standing) -> bool:
    """Returns whether a new override to OUT_OF_SERVICE must keep the program's state beneath it.

    A client of Eureka that is UP needs none, because resuming an instance without one makes it passing.
    """
    if node.state.version < DECISIONS_VERSION or before.override or instance.state.guarded:
        return False
    return before.status != UP or own_details(instance) is None


async def add_metadata(
    node: Node, app: str, id: str, pairs: Mapping[str, str], deadline: float
) -> None:
    """Adds or replaces pairs in the metadata of an instance."""
    stored = _Stored(app, id)

    def puts_for(found: writes.Found) -> tuple[Put, ...]:
        instance = stored.instance(found)
        if instance is None:
            raise stored.missing()
        if (details := own_details(instance.whole)) is None:
            message = (
                "the instance was registered through another interface; change its metadata there"
            )
            raise RequestError(Status.ABORTED, "OTHER_INTERFACE", message)
        # Virtual addresses are checked against the rights of the user who last wrote the instance, which will now be
        # the caller. Drop the addresses that the previous writer may not use, or the caller's rights could make them
        # valid.
        metadata, details = {**instance.metadata, **pairs}, permitted(node.state, instance, details)
        report = Report(app, instance.full_id, Standing(UP), metadata, details)
        definition, _ = _puts(node, report, instance.whole.check_definitions)
        return (Put(definition.key, definition.value, instance.session),)

    await stored.write(node, puts_for, deadline)
