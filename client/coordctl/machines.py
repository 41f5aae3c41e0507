"""Commands on machines: list, show, drain."""

from collections.abc import Sequence
from typing import Any

import click

from coordctl import arguments
from coordctl.calls import ask
from coordctl.options import fail, options, print_error
from coordctl.service_names import ServiceNames, service_names
from coordinator_client._model import calls
from coordinator_client.pb import registry_pb2
from coordinator_common.empty_arguments import MayBeEmpty

MACHINE_FIELDS = ("address", "names", "instances", "healthy", "draining", "drained")
INSTANCE_FIELDS = ("service", "id", "address", "port", "state")
PARTIAL = "services that you may not see are left out"
NOT_LASTING = (
    "this drain covers only the processes that run now: a lasting one needs format 6 (`coordctl upgrade finalize`), "
    "and the right to read all services and to write below /services/_machines/"
)


@click.group()
def machine() -> None:
    """Shows and drains the service instances on each machine."""


@machine.command("list")
def list_machines() -> None:
    """Lists the machines that have service instances or are drained."""
    request, found = registry_pb2.MachineListRequest(), list[registry_pb2.Machine]()
    with options().connect() as client:
        while True:
            reply = ask(client, calls.MACHINE_LIST, request)
            found += reply.machines
            if not reply.next_page_token:
                break
            request.page_token = reply.next_page_token
    printer = options().printer
    rows = (
        (m.address, names_of(m), m.instances, m.healthy, m.draining, "yes" * m.drained)
        for m in found
    )
    printer.listing(
        "machines", map(machine_json, found), MACHINE_FIELDS, rows, partial=reply.partial
    )
    if reply.partial and not printer.as_json:
        print_error(PARTIAL)


def names_of(found: registry_pb2.Machine) -> str:
    return " ".join(found.names) + (f" and {found.more_names:,} more" if found.more_names else "")


def machine_json(found: registry_pb2.Machine) -> dict[str, Any]:
    names = {"names": list(found.names)} | (
        {"more_names": found.more_names} if found.more_names else {}
    )
    return {name: getattr(found, name) for name in MACHINE_FIELDS} | names


@machine.command()
@click.argument("name", type=arguments.text, metavar="MACHINE")
def show(name: str) -> None:
    """Lists the instances on MACHINE, given by its address or name. Exits with 3 if it is not listed."""
    if not name:
        raise click.UsageError("MACHINE is empty")
    with options().connect() as client:
        request = registry_pb2.MachineListRequest(machine=name)
        reply = ask(client, calls.MACHINE_LIST, request)
        names = service_names(client)
    found = reply.machines[0]
    document = {"address": found.address, "drained": found.drained, "partial": reply.partial}
    show_instances(document, reply.instances, INSTANCE_FIELDS, names)
    if found.drained and not options().printer.as_json:
        print_error(
            f"{found.address} is drained, also for instances that start there, until `coordctl machine drain --off`"
        )
    if reply.partial and not options().printer.as_json:
        print_error(PARTIAL)


@machine.command()
@click.argument("name", type=arguments.text, metavar="MACHINE")
@click.option(
    "--note",
    default="",
    type=MayBeEmpty(arguments.text),
    help="The reason for the drain, which other users can see.",
)
@click.option(
    "--off",
    is_flag=True,
    help="Put the instances that `machine drain` has drained back into service.",
)
@click.option(
    "--visible-only",
    is_flag=True,
    help="Report success if all instances that you may see were changed. Without this option, the command exits with "
    "1 unless you may see all services, because it might have missed instances on MACHINE.",
)
def drain(name: str, note: str, off: bool, visible_only: bool) -> None:
    """Drains all service instances on MACHINE until --off.

    MACHINE is an address or a name. The drain also covers instances that start there later. A draining instance gets no
    new work, and finishes its current work. The command is safe to repeat.

    Instances that were draining or in maintenance before this command ran keep that state, even after --off. Exits with
    1 if an instance could not be changed or you lack the right to see all services. Exits with 3 if MACHINE is not
    listed.
    """
    request = registry_pb2.DrainMachineRequest(
        machine=name, reason=note, off=off, visible_only=visible_only
    )
    with options().connect() as client:
        reply = ask(client, calls.DRAIN_MACHINE, request, safe=False)
        names = service_names(client)
    fields: tuple[str, ...] = (*INSTANCE_FIELDS, "outcome", "error")
    as_json = options().printer.as_json
    if not as_json and not any(each.error for each in reply.instances):
        fields = fields[:-1]
    document = {"address": reply.address, "error": reply.error, "lasting": reply.lasting}
    show_instances(document, reply.instances, fields, names)
    if not reply.instances and not reply.error and not as_json:
        print_error(f"{reply.address} is {'no longer ' * off}drained, and has no instances")
    if not off and not reply.lasting:
        print_error(NOT_LASTING)
    if reply.error:
        fail(reply.error)


def show_instances(
    document: dict[str, Any],
    instances: Sequence[registry_pb2.MachineInstance],
    fields: tuple[str, ...],
    names: ServiceNames,
) -> None:
    """Prints service instances as a table, or inside a JSON document. `fields` must begin with the service's name."""
    rows = [[getattr(each, name) for name in fields] for each in instances]
    printer = options().printer
    if printer.as_json:
        printer.json(
            document | {"instances": [dict(zip(fields, row, strict=True)) for row in rows]}
        )
    else:
        printer.table(fields, ((names[service], *rest) for service, *rest in rows))
