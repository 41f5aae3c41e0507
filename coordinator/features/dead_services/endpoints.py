"""The endpoints of the HTTP API that list and dismiss dead services."""

from typing import Annotated

from msgspec import UNSET, Meta, Struct, UnsetType

from coordinator.audit.entries import format_time
from coordinator.catalog.reading.departures import Fault
from coordinator.features.dead_services.recorder import Recorder
from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.catalog_reads import (
    DisplayNames,
    ServiceName,
    catch_up,
    display_names,
)
from coordinator.http_framework.conditions import IF_MATCH, Conditions, ETag
from coordinator.http_framework.endpoints import Endpoint
from coordinator.work.steps import TimeSlicer


class DeadService(Struct, kw_only=True):
    """A service that has lost all its instances through failures."""

    name: ServiceName
    time: Annotated[str, Meta(description="When the service's last instance was removed.")]
    cause: Annotated[
        Fault,
        Meta(description="The cause of the most recent failure among the service's instances."),
    ]
    failed: Annotated[
        int,
        Meta(
            description="The number of instances that failed in the period that ended with the removal of the "
            "service's last instance. This period normally reaches back to the last gap of more than 2 minutes "
            "between two removals of its instances."
        ),
    ]
    may_dismiss: Annotated[
        bool,
        Meta(
            description="Whether the caller may remove the service from the list of dead services."
        ),
    ]
    etag: ETag


class DeadServiceList(Struct, kw_only=True):
    """The services that have no healthy instance."""

    dead: Annotated[
        list[DeadService],
        Meta(
            description="The services that have lost all their instances through failures, the most recent first."
        ),
    ]
    down: Annotated[
        list[str],
        Meta(
            description="The services that have instances in the state `critical`, and no healthy instance. Only the "
            "first 1000 by name are listed."
        ),
    ]
    unavailable: Annotated[
        list[str],
        Meta(
            description="The services that have instances, but neither a healthy nor a `critical` one, as when all "
            "are draining or starting. Only the first 1000 by name are listed."
        ),
    ]
    display_names: DisplayNames | UnsetType = UNSET


class WhichDeadService(Struct, kw_only=True):
    """The parameter that names the dead service to dismiss."""

    service: ServiceName


class Dismissal(Struct, kw_only=True):
    """The result of removing a service from the list of dead services."""

    dismissed: Annotated[
        bool,
        Meta(
            description="Whether the service was removed from the list of dead services. It is false if the service "
            "was not on that list."
        ),
    ]


class DeadServiceApi:
    """The endpoints that list and dismiss dead services."""

    def __init__(self, recorder: Recorder) -> None:
        self._recorder = recorder
        self.endpoints = (
            Endpoint("GET", "/dead-services", self.list_dead_services),
            Endpoint("DELETE", "/dead-services/{service}", self.dismiss_service, headers=IF_MATCH),
        )

    async def list_dead_services(self, call: HttpCall) -> DeadServiceList:
        """Returns the services that are dead, down or unavailable.

        Only services that the caller may discover are included.
        """
        call.node.require_user()
        await catch_up(call)
        catalog, slicer = call.caller.catalog, TimeSlicer(call.node.user)
        found = DeadServiceList(dead=[], down=catalog.down(), unavailable=catalog.unavailable())
        for name, death in catalog.dead().items():
            found.dead.append(
                DeadService(
                    name=name,
                    time=format_time(death.time_ms),
                    cause=death.cause,
                    failed=death.failed,
                    may_dismiss=catalog.lacks_to_operate(name) is None,
                    etag=str(death.revision),
                )
            )
            await slicer.step()
        names = (*(each.name for each in found.dead), *found.down, *found.unavailable)
        found.display_names = await display_names(call, names)
        return found

    async def dismiss_service(self, call: HttpCall, query: WhichDeadService) -> Dismissal:
        """Removes a service from the list of dead services, which are those that lost all instances through failures.

        The service is listed again the next time that this happens.

        The caller needs the rights to discover and to register the service.
        """
        done = await self._recorder.dismiss(
            call.caller,
            call.peer,
            query.service,
            call.deadline_s(),
            Conditions.of(call.request).require,
        )
        return Dismissal(dismissed=done)
