"""Helpers and types of fields for the endpoints of the service catalog."""

from collections.abc import Iterable
from typing import Annotated

from msgspec import UNSET, Meta, UnsetType

from coordinator.catalog.reading import listing
from coordinator.http_framework.calls import HttpCall

DisplayNames = Annotated[
    dict[str, str],
    Meta(
        description="Maps each service's normalised name, which is used in keys, to the name with which the service "
        "was registered. A service is left out if both names are the same."
    ),
]
ServiceName = Annotated[str, Meta(description="The name of the service.")]
InstanceId = Annotated[str, Meta(description="The instance's id within its service.")]
InstanceAddress = Annotated[str, Meta(description="The instance's IP address or host name.")]
PortNumber = Annotated[int, Meta(description="The port number.")]
PortProtocol = Annotated[str, Meta(description="The port's protocol, by default `tcp`.")]
Zone = Annotated[str, Meta(description="The zone in which the instance runs.")]
Weight = Annotated[int, Meta(description="The instance's relative share of the load.")]
ProgramVersion = Annotated[str, Meta(description="The version of the instance's program.")]
Tags = Annotated[list[str], Meta(description="Words by which callers select instances.")]
Metadata = Annotated[dict[str, str], Meta(description="Free-form data for callers.")]
StateCounts = Annotated[dict[str, int], Meta(description="The number of instances in each state.")]
CheckState = Annotated[str, Meta(description="The check's result, such as `passing`.")]


async def display_names(call: HttpCall, services: Iterable[str]) -> dict[str, str] | UnsetType:
    """Returns the reply field `display_names` for these normalised service names, or UNSET if it would be empty."""
    return await listing.display_names(call.caller.catalog, call.node.user, services) or UNSET


async def catch_up(call: HttpCall, *, local: bool = False) -> None:
    """Waits until a read is linearizable, as `HttpCall.read` does, and the catalog reflects all applied writes."""
    await call.read(local=local)
    await listing.catch_up(call.node, call.caller.catalog, call.deadline_s(), local=True)
