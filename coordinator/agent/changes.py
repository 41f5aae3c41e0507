"""The agent's endpoints `agent/…` that change the services and checks of its host."""

import asyncio
from collections.abc import Callable
from functools import partial

from aiohttp import web

from coordinator.agent.host import AgentHost
from coordinator.agent.registry import HOST, LocalCheck, Registry
from coordinator.agent.relay import token_of
from coordinator.agent.rights import Rights
from coordinator.catalog.health import TTL
from coordinator.catalog.instances import InstanceState
from coordinator.gateways.consul.calls import boolean_of, reply
from coordinator.gateways.consul.documents import decode
from coordinator.gateways.consul.errors import ConsulError
from coordinator.gateways.consul.services.declared_checks import reported, updated
from coordinator.gateways.consul.services.requests import AgentService, Check, CheckUpdate
from coordinator_common.services.service_rules import NOTE_SIZE_MAX


class Changes:
    """Serves the endpoints that change the host's services and checks."""

    def __init__(self, host: AgentHost, rights: Rights) -> None:
        self._host = host
        self._rights = rights
        self.routes = (
            ("PUT", "service/register", self.register),
            ("PUT", "service/deregister/*", self.deregister),
            ("PUT", "service/maintenance/*", self.maintain),
            ("PUT", "maintenance", self.maintain),
            ("PUT", "check/register", self.register_check),
            ("PUT", "check/deregister/*", self.deregister_check),
            ("PUT", "check/update/*", self.update),
            ("PUT", "check/pass/*", partial(self.report, "passing")),
            ("PUT", "check/warn/*", partial(self.report, "warning")),
            ("PUT", "check/fail/*", partial(self.report, "critical")),
        )

    async def _change(
        self, token: str, edit: Callable[[Registry], object], *ids: str
    ) -> web.Response:
        """Applies a change to the host's services and checks, if the caller has the permission.

        The caller needs write access to each service in `ids`, and to every existing service that the change affects.
        """

        async def approve(new: Registry) -> None:
            await self._rights.require(token, *ids, *new.differences(self._host.registry))

        # Shield the change, so that it is not left half done if the caller disconnects.
        await asyncio.shield(self._host.change(edit, approve, token))
        return reply()

    async def register(self, request: web.Request) -> web.Response:
        service, token = decode(AgentService, await request.read()), token_of(request)
        replace = boolean_of(request.query, "replace-existing-checks")
        known = await self._rights.require_name(token, service.name)
        return await self._change(
            token,
            lambda registry: registry.add_service(
                service, token, replace=replace, unconfirmed=not known
            ),
            *filter(None, [service.id or service.name]),
        )

    async def deregister(self, request: web.Request) -> web.Response:
        id = request.match_info["name"]
        return await self._change(token_of(request), lambda registry: registry.remove_service(id))

    async def maintain(self, request: web.Request) -> web.Response:
        id, reason = request.match_info.get("name", HOST), request.query.get("reason", "")
        if not id and "name" in request.match_info:
            raise ConsulError(400, "Missing service ID")
        if not request.query.get("enable"):
            raise ConsulError(400, "Missing value for enable")
        enable = boolean_of(request.query, "enable")

        def edit(registry: Registry) -> None:
            if id and id not in registry.services:
                raise ConsulError(404, f'No service registered with ID "{id}"')
            if enable:
                registry.maintenance.setdefault(id, reason[:NOTE_SIZE_MAX])
            else:
                registry.maintenance.pop(id, None)

        return await self._change(token_of(request), edit, id)

    async def register_check(self, request: web.Request) -> web.Response:
        check = LocalCheck.of(decode(Check, await request.read()))
        return await self._change(
            token_of(request), lambda registry: registry.add_check(check), check.service_id
        )

    async def deregister_check(self, request: web.Request) -> web.Response:
        id = request.match_info["name"]
        return await self._change(token_of(request), lambda registry: registry.checks.pop(id, None))

    async def update(self, request: web.Request) -> web.Response:
        update = decode(CheckUpdate, await request.read())
        return await self._report(request, updated(update))

    async def report(self, status: str, request: web.Request) -> web.Response:
        return await self._report(request, reported(status, request.query.get("note", "")))

    async def _report(self, request: web.Request, result: InstanceState) -> web.Response:
        id, checks = request.match_info["name"], self._host.checks
        if (running := checks.running.get(id)) is None:
            hint = "Ensure that the check ID is passed, not the check name."
            raise ConsulError(404, f'Unknown check ID "{id}". {hint}')
        await self._rights.require(token_of(request), running.check.service_id)
        if checks.running.get(id) is not running:
            return await self._report(request, result)
        if running.type != TTL:
            raise ConsulError(500, f'CheckID "{id}" does not have associated TTL')
        await self._host.report(running, result)
        return reply()
