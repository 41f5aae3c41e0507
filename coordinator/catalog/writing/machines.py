"""Lists the instances on each machine, and drains all instances of a machine (docs/reference/services.md).

A machine is identified by its address, and this module stores no data about machines. Each instance's own registration
says where the instance runs, so no user can move another user's instances to a different machine. A *drain* sets the
status of instances to `draining`, so that clients stop using them. It writes nothing but their states, and does so with
the rights of its caller.
"""

import asyncio
import ipaddress
import re
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import batched
from typing import Literal, NamedTuple

import msgspec

from coordinator.catalog.encoding import definition_key, state_key
from coordinator.catalog.instances import (
    NODES,
    PASSING,
    Instance,
    InstanceState,
    node_name,
    pack_address,
    parse_instance,
    parse_state,
)
from coordinator.catalog.interface import Services
from coordinator.catalog.reading.subscriptions import EVERY
from coordinator.catalog.writing import writes
from coordinator.errors import OutcomeUnknown, RequestError, Status, invalid, too_large
from coordinator.node.interface import Node
from coordinator.state.commands import Txn
from coordinator.work.steps import TimeSlicer
from coordinator_common.services import service_rules as rules
from coordinator_common.services.reregistration import is_final

INSTANCES_MAX = 10_000
"""The largest number of instances on one machine. A request to show or drain a machine with more is refused."""
NAMES_MAX = 8
"""The largest number of names that a reply lists for one machine."""
REASON_LENGTH_MAX = 1_000
TOGETHER = 64
"""How many writes a drain proposes at a time."""

_DRAINED = re.compile(r"machine drained(?: \(was (starting|warning|critical|unknown)\))?(?::|$)")
"""Matches the note that the drain of a machine puts into the states of its instances.

When the drain is ended, the note shows which instances were drained with the machine, and which status each of them
must get back.
"""


# --- what runs where --------------------------------------------------------------------------------


class _ReportedMachine(msgspec.Struct, gc=False):
    """The fields of `Instance.own` in which the clients of Consul and Eureka describe their machine."""

    node_address: str = ""
    host_name: str = ""


_decode_host = msgspec.json.Decoder(_ReportedMachine).decode


def _normal(address: str) -> str:
    """Returns the canonical spelling of an IP address or a host name."""
    packed = pack_address(address) if ":" in address else b""
    return str(ipaddress.IPv6Address(packed)) if packed else address.lower()


def place_of(instance: Instance) -> tuple[str, str]:
    """Returns the address and the name of an instance's machine. The name is empty if the machine has none."""
    address, name = instance.address, instance.node
    try:
        host = _decode_host(instance.own) if instance.own else _ReportedMachine()
    except msgspec.DecodeError, ValueError, RecursionError:
        host = _ReportedMachine()
    if name == node_name(host.node_address or address):
        # `instance.node` is only a default name that was derived from an address, so it is not used. For a Consul
        # instance without an agent, that address is merely where the registration came from, and does not identify the
        # machine.
        name = "" if rules.address_fault(host.host_name) else _normal(host.host_name)
    elif host.node_address and not rules.address_fault(host.node_address):
        address = host.node_address
    address = _normal(address)
    return address, "" if name == address else name


@dataclass(slots=True)
class Machine:
    """A machine and the instances on it that the user may see, sorted by service and then by registration."""

    address: str
    names: list[str] = field(default_factory=list)
    instances: list[Instance] = field(default_factory=list)

    def add(self, instance: Instance, name: str) -> None:
        """Adds an instance. `name` is the name that the instance gives for the machine, and may be empty."""
        self.instances.append(instance)
        if name and name not in self.names and len(self.names) < NAMES_MAX:
            self.names.append(name)


def order_of(address: str) -> tuple[int, bytes, str]:
    """Returns the sort key of a machine. Host names come first, then IPv4 and then IPv6 addresses, in numeric order."""
    packed = pack_address(address)
    return len(packed), packed, address


async def _placed(catalog: Services, user: str) -> AsyncIterator[tuple[Instance, str, str]]:
    slicer = TimeSlicer(user)
    for service in catalog.services():
        for instance in () if service == NODES else catalog.service(service):
            if slicer.due:
                await slicer.pause()
            yield instance, *place_of(instance)


async def list_machines(catalog: Services, user: str) -> list[Machine]:
    """Returns all machines, in no particular order."""
    found: dict[str, Machine] = {}
    async for instance, address, name in _placed(catalog, user):
        if address not in found:
            found[address] = Machine(address)
        found[address].add(instance, name)
    return list(found.values())


async def find_machine(catalog: Services, user: str, wanted: str) -> Machine:
    """Returns the machine with the address `wanted`, or else the only machine with that name. Raises RequestError."""
    if (fault := rules.id_fault(wanted)) is not None:
        raise invalid("machine", fault)
    wanted = _normal(wanted)
    machine, addresses = await _gather(catalog, user, wanted)
    if not addresses:
        hidden = "" if catalog.shows(EVERY) else " that you may see"
        message = f"no instance{hidden} runs on {wanted}"
        raise RequestError(Status.NOT_FOUND, "MACHINE_NOT_FOUND", message, {"applied": "no"})
    if wanted in addresses:
        return machine
    if len(addresses) > 1:
        some = ", ".join(sorted(addresses)[:NAMES_MAX])
        raise invalid("machine", f"{wanted} stands for several machines; choose one of {some}")
    return (await _gather(catalog, user, addresses.pop()))[0]


async def _gather(catalog: Services, user: str, wanted: str) -> tuple[Machine, set[str]]:
    """Finds the instances that have `wanted` as their address, or as the address or name of their machine.

    Returns these instances as a `Machine`, and the set of the addresses of their machines.
    """
    machine, addresses = Machine(wanted), set[str]()
    async for instance, address, name in _placed(catalog, user):
        # A container or an external service has an address of its own, which differs from its machine's address. Asking
        # for that address selects only the instances that have it, not everything on their machine.
        by_address = wanted in (address, _normal(instance.address))
        if by_address or name == wanted:
            machine.add(instance, "" if name == wanted else name)
            addresses.add(wanted if by_address else address)
    if len(machine.instances) > INSTANCES_MAX:
        raise too_large(
            f"the number of instances on {wanted}", len(machine.instances), INSTANCES_MAX
        )
    return machine, addresses


# --- draining ---------------------------------------------------------------------------------------

Outcome = Literal["changed", "unchanged", "gone", "failed"]


class Result(NamedTuple):
    """The outcome of a drain, or of the end of a drain, for one instance."""

    instance: Instance
    outcome: Outcome
    status: str
    """The instance's status afterwards, ignoring its health checks. If the write failed, it is the former status."""
    error: str = ""


class Report(NamedTuple):
    """The outcome of a drain, or of the end of a drain, for a whole machine."""

    results: Sequence[Result]
    error: str
    """Why the operation is not complete; empty if it is complete."""


def is_drained(state: InstanceState) -> bool:
    """Returns whether a state was set by the drain of a machine."""
    return state.status == "draining" and _DRAINED.match(state.note) is not None


def _drained(reason: str, instance: Instance, state: InstanceState) -> InstanceState:
    if state.status in rules.OPERATORS_STATUSES:
        return state
    # A guarded instance has lost its session, and the cluster keeps it for a while (`guard.py`). Its former status is
    # not put into the note, because the cluster set that status, which only lasts until the program registers again.
    was = "" if state.status == "passing" or state.guarded else f" (was {state.status})"
    return InstanceState("draining", f"machine drained{was}{reason and ': '}{reason}")


def _returned(instance: Instance, state: InstanceState) -> InstanceState:
    found = _DRAINED.match(state.note)
    if found is None or state.status != "draining":
        return state
    if state.guarded:
        return InstanceState("critical", "its session has ended")
    if found[1] and instance.interface == "eureka":
        # While the instance was drained, the statuses that its Eureka client reported were not stored, so the status in
        # the note may be outdated. The status `unknown` makes the client report its status again.
        return InstanceState("unknown")
    return InstanceState(found[1] or "passing")


async def drain(
    node: Node,
    catalog: Services,
    machine: Machine,
    deadline: float,
    *,
    off: bool = False,
    reason: str = "",
    visible_only: bool = False,
) -> Report:
    """Drains the instances of a machine. With `off`, ends such a drain, and restores the instances' former statuses.

    If the user may not see all services, the machine may have hidden instances, so the report calls the operation
    incomplete. With `visible_only`, the operation counts as complete once the visible instances are changed. Raises
    RequestError.
    """
    if len(reason) > REASON_LENGTH_MAX:
        raise invalid("reason", f"is longer than {REASON_LENGTH_MAX} characters")
    change = _returned if off else partial(_drained, reason)
    results, slicer = list[Result](), TimeSlicer(node.user)
    for some in batched(machine.instances, TOGETHER, strict=False):
        await slicer.pause()
        results += await asyncio.gather(*(_change(node, each, change, deadline) for each in some))
    done, faults = "undrained" if off else "drained", []
    if failed := sum(result.outcome == "failed" for result in results):
        faults.append(f"{failed} of {len(results)} instances could not be {done}")
    if not visible_only and not catalog.shows(EVERY):
        faults.append("you may not see all services, so it may have further instances")
    error = f"{machine.address} is not completely {done}: {'; '.join(faults)}"
    return Report(results, error if faults else "")


class _NoWrite(Exception):
    """Raised to skip the write for an instance that needs no change, or that is gone."""

    def __init__(self, result: Result) -> None:
        self.result = result


async def _change(
    node: Node,
    instance: Instance,
    change: Callable[[Instance, InstanceState], InstanceState],
    deadline: float,
) -> Result:
    service, id = instance.service, instance.id
    keys = definition_key(service, id), state_key(service, id)
    gone, wanted = Result(instance, "gone", "removed"), instance.own_state

    def make(found: writes.Found) -> Txn:
        nonlocal wanted
        definition, stored = found
        if definition is None:
            raise _NoWrite(gone)
        if definition.mod_revision != instance.mod_revision:
            # The instance's registration has changed since the machine's instances were listed. Another program, on
            # another machine, may have taken the instance's id.
            new = parse_instance(service, id, definition, PASSING)
            if new is None or place_of(new) != place_of(instance):
                raise _NoWrite(gone)
        state = PASSING if stored is None else parse_state(stored.value)
        if (wanted := change(instance, state)) is state or is_final(state):
            raise _NoWrite(Result(instance, "unchanged", state.status))
        return writes.change_of_state(*keys, wanted.status, wanted.note).make(found)

    try:
        write = writes.OptimisticWrite(keys, make, needed=True)
        written = await writes.run_optimistic(node, write, None, deadline)
    except _NoWrite as skipped:
        return skipped.result
    except RequestError as error:
        caveat = "it may have been changed: " if isinstance(error, OutcomeUnknown) else ""
        return Result(instance, "failed", instance.own_state.status, caveat + error.message)
    return gone if written is None else Result(instance, "changed", wanted.status)
