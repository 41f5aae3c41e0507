"""The HTTP endpoints for one machine: they list its instances, and drain them."""

from functools import cache
from typing import Annotated

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType

from coordinator.access.user_catalog import keys_of
from coordinator.access.user_node import UserNode
from coordinator.catalog.encoding import state_key
from coordinator.catalog.reading import listing
from coordinator.catalog.reading.subscriptions import EVERY
from coordinator.catalog.writing import machines
from coordinator.gateways.rest.decision_previews import Lasts, lasts
from coordinator.gateways.rest.instance_details import interface_of
from coordinator.gateways.rest.last_healthy import impact_of
from coordinator.gateways.rest.overview import Partial
from coordinator.gateways.rest.services import AttentionFirst, Instance, describe
from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.catalog_reads import (
    DisplayNames,
    InstanceId,
    ServiceName,
    catch_up,
    display_names,
)
from coordinator.http_framework.conditions import IF_MATCH, Conditions, ETag
from coordinator.http_framework.endpoints import Endpoint, Reply
from coordinator.http_framework.paging import HasNext, Limit, Next, number_of
from coordinator.node.interface import Node
from coordinator.state.commands import Put
from coordinator.state.model import Access
from coordinator.work.steps import TimeSlicer
from coordinator_common.services.service_rules import OPERATORS_STATUSES


class WhichMachine(Struct, kw_only=True):
    """The path parameter that names a machine."""

    machine: Annotated[str, Meta(description="The machine's address, or one of its names.")]


class MachineQuery(WhichMachine, kw_only=True):
    """Parameters for reading a machine."""

    attention_first: AttentionFirst = False
    limit: Limit = 500
    next: Next | None = None


class MachineInstance(Instance, kw_only=True):
    """An instance on a machine."""

    service: ServiceName
    interface: Annotated[
        str, Meta(description="The API through which the instance was registered.")
    ]


class Machine(Struct, kw_only=True):
    """A machine with its instances, which are ordered by service by default."""

    address: Annotated[str, Meta(description="The address of the machine.")]
    names: Annotated[
        list[str], Meta(description="Its names in Consul's and Eureka's registrations.")
    ]
    count: Annotated[
        int, Meta(description="The number of the machine's instances on all pages together.")
    ]
    in_service: Annotated[
        int,
        Meta(
            description="The number of the machine's instances that are neither draining nor in maintenance."
        ),
    ]
    drained: Annotated[
        int,
        Meta(
            description="The number of instances that are draining because the whole machine was drained."
        ),
    ]
    stays_drained: Annotated[
        bool, Meta(description="Whether instances that start on the machine are drained, too.")
    ]
    drain_lasts: Lasts
    may_drain: Annotated[
        bool,
        Meta(
            description="Whether the caller has permission to change the state (for example to `draining`) of at "
            "least one of the machine's instances."
        ),
    ]
    may_drain_all: Annotated[
        bool,
        Meta(
            description="Whether the caller may drain all of the machine's instances. Instances that are already "
            "draining or in maintenance are not considered."
        ),
    ]
    last_healthy_of: Annotated[
        list[str],
        Meta(description="The services whose only healthy instances run on this machine."),
    ]
    etag: ETag
    partial: Partial
    instances: Annotated[list[MachineInstance], Meta(description="The instances of this page.")]
    display_names: DisplayNames | UnsetType = UNSET
    next: HasNext | UnsetType = UNSET


class Undrain(Struct, kw_only=True, forbid_unknown_fields=True):
    """The options for ending the drain of a machine."""

    visible_only: Annotated[
        bool,
        Meta(
            description="Report success once all instances that the caller may see have been changed. Without this "
            "option, a caller who may not see all services gets status 409, because the machine may have other "
            "instances that remain unchanged."
        ),
    ] = False


class Drain(Undrain, kw_only=True):
    """The options for draining a machine."""

    reason: Annotated[
        str,
        Meta(
            max_length=machines.REASON_LENGTH_MAX,
            description="The text to add to each instance's `note`.",
        ),
    ] = ""


class DrainedInstance(Struct, kw_only=True):
    """The result of a drain or an undrain for one instance."""

    service: ServiceName
    id: InstanceId
    outcome: Annotated[machines.Outcome, Meta(description="What happened to the instance.")]
    state: Annotated[
        str,
        Meta(description="The instance's own state after the request, ignoring its health checks."),
    ]
    error: (
        Annotated[str, Meta(description="Why the instance's state could not be changed.")]
        | UnsetType
    ) = UNSET


class Drained(Struct, kw_only=True):
    """The result of draining or undraining a machine."""

    address: Annotated[str, Meta(description="The address of the machine.")]
    instances: Annotated[list[DrainedInstance], Meta(description="The result for each instance.")]
    lasting: Annotated[
        bool,
        Meta(
            description="Whether the drain also covers instances that start on the machine later. That needs format 6, "
            "and the right to read all services and to write below `/services/_machines/`."
        ),
    ]
    display_names: DisplayNames | UnsetType = UNSET
    error: (
        Annotated[
            str,
            Meta(
                description="Says why the drain or undrain is incomplete. Only a reply with status 409 has this "
                "field."
            ),
        ]
        | UnsetType
    ) = UNSET


class MachineApi:
    """The endpoints that show, drain and undrain a machine."""

    def __init__(self, system: Node) -> None:
        """`system` must have the right to see the session of every instance."""
        self._system = system
        self.endpoints = (
            Endpoint("GET", "/machines/{machine}", self.read_machine),
            *(
                Endpoint(
                    "POST",
                    path,
                    handler,
                    authorise=_may_change,
                    headers=IF_MATCH,
                    statuses=(200, 409),
                )
                for path, handler in (
                    ("/machines/{machine}/drain", drain_machine),
                    ("/machines/{machine}/undrain", undrain_machine),
                )
            ),
        )

    async def read_machine(self, call: HttpCall, query: MachineQuery) -> Machine:
        """Returns the instances that run on a machine, regardless of the API through which they were registered."""
        start, node = number_of(query.next), call.node
        found = await _find(call, query)
        impact = await impact_of(call, found.instances)
        recorded = machines.would_last(node, call.caller.catalog, found.address)
        machine = Machine(
            address=found.address,
            names=list(found.all_names),
            count=len(found.instances),
            in_service=0,
            drained=0,
            stays_drained=found.drained,
            drain_lasts=lasts(node, recorded=recorded),
            may_drain=found.drained and recorded,
            may_drain_all=True,
            last_healthy_of=impact.stranded,
            etag=impact.etag,
            partial=not call.caller.catalog.shows(EVERY),
            instances=[],
        )
        may_use, room = cache(node.may_use_session), node.limits.range_reply_size_bytes_max
        slicer = TimeSlicer(node.user)
        ordered = (
            await listing.by_attention(found.instances, slicer)
            if query.attention_first
            else found.instances
        )
        for position, instance in enumerate(ordered):
            await slicer.step()
            put = Put(state_key(instance.service, instance.id), b"")
            writable = node.rights.missing(put) is None
            machine.may_drain |= writable
            if instance.state.status not in OPERATORS_STATUSES:
                machine.in_service += 1
                machine.may_drain_all &= writable and may_use(instance.session)
            machine.drained += machines.is_drained(instance.state)
            if position < start or machine.next:
                continue
            described = MachineInstance(
                **msgspec.structs.asdict(describe(call, instance, may_use)),
                service=instance.service,
                interface=interface_of(self._system, instance) or "native",
            )
            room -= len(msgspec.json.encode(described))
            if len(machine.instances) == query.limit or (machine.instances and room < 0):
                machine.next = str(position)
            else:
                machine.instances.append(described)
        machine.display_names = await display_names(call, (i.service for i in machine.instances))
        return machine


def _may_change(node: UserNode, query: WhichMachine) -> None:
    node.require_some(Access.WRITE, keys_of(EVERY))


async def _find(call: HttpCall, query: WhichMachine) -> machines.Machine:
    await catch_up(call)
    return await machines.find_machine(call.caller.catalog, call.node, query.machine)


async def drain_machine(call: HttpCall, query: WhichMachine, body: Drain) -> Reply[Drained]:
    """Sets all instances on a machine to `draining`, and those that start there later.

    Instances that are already draining or in maintenance are left unchanged. The request is safe to repeat.
    """
    return await _drain(call, query, body, off=False, reason=body.reason)


async def undrain_machine(call: HttpCall, query: WhichMachine, body: Undrain) -> Reply[Drained]:
    """Ends the drain of a machine, and restores the former states of the instances that the drain changed.

    The request is safe to repeat.
    """
    return await _drain(call, query, body, off=True, reason="")


async def _drain(
    call: HttpCall, query: WhichMachine, body: Undrain, *, off: bool, reason: str
) -> Reply[Drained]:
    machine = await _find(call, query)
    if (conditions := Conditions.of(call.request)).match is not None:
        conditions.require((await impact_of(call, machine.instances)).etag)
    results, error, lasting = await machines.drain(
        call.node,
        call.caller.catalog,
        machine,
        call.deadline_s(),
        off=off,
        reason=reason,
        visible_only=body.visible_only,
    )
    instances = [
        DrainedInstance(
            service=each.instance.service,
            id=each.instance.full_id,
            outcome=each.outcome,
            state=each.status,
            error=each.error or UNSET,
        )
        for each in results
    ]
    drained = Drained(
        address=machine.address, instances=instances, lasting=lasting, error=error or UNSET
    )
    drained.display_names = await display_names(call, (each.service for each in instances))
    return Reply(drained, 409 if error else 200)
