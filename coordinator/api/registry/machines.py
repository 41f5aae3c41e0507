"""The methods of `coordinator.v1.Registry` that concern a whole machine with all its instances."""

from bisect import insort

from coordinator.api import render
from coordinator.catalog.instances import Instance
from coordinator.catalog.interface import Services
from coordinator.catalog.reading import listing
from coordinator.catalog.reading.subscriptions import EVERY
from coordinator.catalog.writing import machines
from coordinator.net.rpc import Call, deadline_of
from coordinator.node.interface import Node
from coordinator.work.scheduler import current_scheduler
from coordinator.work.steps import TimeSlicer
from coordinator_client.pb import registry_pb2 as pb


class RegistryMachines:
    """Lists the machines on which service instances run, and drains a machine so that it gets no new traffic."""

    def __init__(self, node: Node, catalog: Services) -> None:
        self._node = node
        self._catalog = catalog

    async def _catch_up(self, call: Call) -> float:
        """Waits until the catalog is up to date, and returns the deadline of the call."""
        current_scheduler().admit(self._node.user, reads=True)
        deadline = deadline_of(call, self._node.timing)
        await listing.catch_up(self._node, self._catalog, deadline, local=False)
        return deadline

    async def list_machines(
        self, call: Call, request: pb.MachineListRequest
    ) -> pb.MachineListResponse:
        """Lists all machines a page at a time, or one machine with its instances."""
        await self._catch_up(call)
        catalog, user = self._catalog, self._node.user
        response = pb.MachineListResponse(
            header=render.header(self._node), partial=not catalog.shows(EVERY)
        )
        if request.machine:
            page = [await machines.find_machine(catalog, self._node, request.machine)]
        else:
            page = await self._after(request.page_token)
            if len(page) > listing.PAGE_LENGTH_MAX:
                page.pop()
                response.next_page_token = page[-1].address
        slicer = TimeSlicer(user)
        for machine in page:
            message = response.machines.add(
                address=machine.address,
                names=machine.names,
                drained=machine.drained,
                more_names=len(machine.all_names) - len(machine.names),
            )
            for instance in machine.instances:
                message.instances += 1
                message.healthy += instance.healthy
                message.draining += instance.state.status == "draining"
                if request.machine:
                    response.instances.append(_message(instance, instance.state.status))
                await slicer.step()
        return response

    async def _after(self, token: str) -> list[machines.Machine]:
        """Returns the page of machines after `token`, plus one further machine if there are more."""
        groups, names = await machines.list_machines(self._catalog, self._node)
        first: list[tuple[int, bytes, str]] = []
        start, slicer = machines.order_of(token), TimeSlicer(self._node.user)
        for order in map(machines.order_of, groups):
            if order > start:
                insort(first, order)
                del first[listing.PAGE_LENGTH_MAX + 1 :]
            await slicer.step()
        page = []
        for *_, address in first:
            recorded = names.get(address, ())
            page.append(await machines.machine_of(self._node, address, groups[address], recorded))
            await slicer.step()
        return page

    async def drain(self, call: Call, request: pb.DrainMachineRequest) -> pb.DrainMachineResponse:
        """Drains all instances of a machine, or ends their draining."""
        deadline, node = await self._catch_up(call), self._node
        machine = await machines.find_machine(self._catalog, node, request.machine)
        report = await machines.drain(
            node,
            self._catalog,
            machine,
            deadline,
            off=request.off,
            reason=request.reason,
            visible_only=request.visible_only,
        )
        response = pb.DrainMachineResponse(
            header=render.header(node),
            address=machine.address,
            error=report.error,
            lasting=report.lasting,
        )
        slicer = TimeSlicer(node.user)
        for result in report.results:
            message = _message(result.instance, result.status)
            message.outcome, message.error = result.outcome, result.error
            response.instances.append(message)
            await slicer.step()
        return response


def _message(instance: Instance, status: str) -> pb.MachineInstance:
    return pb.MachineInstance(
        service=instance.service,
        id=instance.full_id,
        address=instance.address,
        port=instance.port,
        state=status,
    )
