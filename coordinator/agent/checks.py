"""Runs the checks of the host, and keeps their results."""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections.abc import AsyncIterator, Callable, Mapping
from urllib.parse import quote

import msgspec
import structlog

from coordinator.agent import scripts
from coordinator.agent.nodes import Reply
from coordinator.agent.registry import HOST, SCRIPT, LocalCheck, Registry
from coordinator.agent.watches import Follow
from coordinator.catalog.health import ALIAS, TTL
from coordinator.catalog.instances import InstanceState
from coordinator.checks.http_probe import Warned
from coordinator.checks.probes import NotRun, Prober
from coordinator.checks.scheduled_check import ResultCounter
from coordinator.checks.startup import StartupProbes
from coordinator.gateways.consul.services.declared_checks import reported
from coordinator.net.outbound.resolver import AllowedNetworks, Resolver

FIRST_RUN_S = 1.0
"""First runs are spread over this time."""
ALIAS_WAIT_S = 30.0
"""A lost right does not end a blocking query, so an alias of another host notices it after this time."""
_OF_EXIT_CODE: dict[int | None, str] = {0: "passing", 1: "warning"}
_REFUSED = InstanceState("critical", "The cluster refuses the token of this alias.")
_MISSING = InstanceState("critical", "The aliased service is missing, or hidden from the token.")

log = structlog.get_logger()


class _RemoteCheck(msgspec.Struct):
    status: str = msgspec.field(name="Status")
    service_id: str = msgspec.field(name="ServiceID")


class Running:
    """A check with its result."""

    def __init__(self, check: LocalCheck, result: InstanceState) -> None:
        self.check = check
        self.type, self.plan = check.plan()
        self.result = self.published = result
        """`published`: the one for the catalog, where a change of only the output is put off."""
        self.published_at = float("-inf")
        self.task: asyncio.Task[None] | None = None
        self.expiry: asyncio.TimerHandle | None = None
        self.removal: asyncio.TimerHandle | None = None
        self.publication: asyncio.TimerHandle | None = None

    def stop(self) -> None:
        for each in (self.task, self.expiry, self.removal, self.publication):
            if each is not None:
                each.cancel()


class Checks:
    """The running checks."""

    def __init__(
        self,
        node: str,
        follow: Follow,
        changed: Callable[[], None],
        overdue: Callable[[str], None],
    ) -> None:
        """`changed`: called when a published result has. `overdue`: with a service that was critical for too long."""
        self._node = node
        self._follow = follow
        self._changed = changed
        self._overdue = overdue
        self._loop = asyncio.get_running_loop()
        self._prober = Prober(Resolver(AllowedNetworks(())), 0)
        self._registry = Registry()
        self._tasks: set[asyncio.Task[None]] = set()
        self._aliases: list[Running] = []
        """Those whose targets are on this host."""
        self.running: dict[str, Running] = {}
        self.output_delay_s = 0.0

    def published(self, check: LocalCheck) -> tuple[str, InstanceState]:
        """Returns the type and the result of a check, also of one that is about to be added."""
        known = self.running.get(check.id)
        type = known.type if known is not None and known.check == check else check.plan()[0]
        return type, reported(check.definition.status, "") if known is None else known.published

    def update(self, registry: Registry, restored: Mapping[str, InstanceState] = {}) -> None:
        """Runs exactly the checks of a registry. As in Consul, one that is replaced keeps its result."""
        self._registry = registry
        for id in self.running.keys() - registry.checks.keys():
            self.running.pop(id).stop()
        for id, check in registry.checks.items():
            old = self.running.get(id)
            if old is None or old.check != check:
                result = restored.get(id) or self.published(check)[1]
                if old is not None:
                    old.stop()
                self._start(Running(check, result))
        self._aliases = [r for r in self.running.values() if r.type == ALIAS and r.task is None]
        self._mirror()

    def _start(self, running: Running) -> None:
        self.running[running.check.id] = running
        self._plan_removal(running)
        if running.type == TTL:
            self._plan_expiry(running)
        elif running.type != ALIAS:
            running.task = self._loop.create_task(self._repeat(running))
        elif running.check.definition.alias_node.lower() not in ("", self._node.lower()):
            running.task = self._loop.create_task(self._mirror_remote(running))
        if running.task is not None:
            self._tasks.add(running.task)
            running.task.add_done_callback(self._tasks.discard)

    async def close(self) -> None:
        for running in self.running.values():
            running.stop()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self._prober.close()

    def report(self, running: Running, result: InstanceState) -> None:
        """Takes the report of a program for a TTL check."""
        self._plan_expiry(running)
        self._set(running, result)

    def _plan_expiry(self, running: Running) -> None:
        if running.expiry is not None:
            running.expiry.cancel()
        expired, ttl = InstanceState("critical", "TTL expired"), running.check.definition.ttl
        running.expiry = self._loop.call_later(ttl.seconds, self._set, running, expired)

    def _plan_removal(self, running: Running) -> None:
        after_s, service = running.plan.deregister_s, running.check.service_id
        if running.removal is not None:
            running.removal.cancel()
        if running.result.status == "critical" and after_s and service:
            running.removal = self._loop.call_later(after_s, self._overdue, service)

    def _set(self, running: Running, result: InstanceState) -> None:
        before, running.result = running.result, result
        if result.status != before.status:
            log.info("a check has changed", id=running.check.id, status=result.status)
            self._publish(running)
            self._plan_removal(running)
            if running.type != ALIAS:
                self._mirror()
        elif result != running.published and running.publication is None:
            due = running.published_at + self.output_delay_s
            running.publication = self._loop.call_at(max(due, 0), self._publish, running)

    def _publish(self, running: Running) -> None:
        if running.publication is not None:
            running.publication.cancel()
        running.publication = None
        running.published, running.published_at = running.result, self._loop.time()
        self._changed()

    async def _repeat(self, running: Running) -> None:
        plan = running.plan
        counter = ResultCounter(
            plan.failures_before_critical,
            plan.successes_before_passing,
            None,
            plan.failures_before_warning,
        )
        # A script may be expensive or have side effects, so it never runs more often than it would under Consul.
        probed = running.check.service_id != HOST and running.type != SCRIPT
        startup = StartupProbes(self._loop.time()) if probed else StartupProbes()
        await asyncio.sleep(random.uniform(0, FIRST_RUN_S))
        while True:
            began = self._loop.time()
            with contextlib.suppress(NotRun):
                status, output = await self._run(running)
                passed = status != "critical"
                counted = counter.observe(passed) if startup.observe(passed) else None
                if counted == ("passing" if passed else "critical"):
                    self._set(running, reported(status, output))
                elif counted == "warning" and not passed:
                    self._set(running, reported(counted, output))
            now = self._loop.time()
            await asyncio.sleep(startup.plan(began, now, now + plan.interval_s) - now)

    async def _run(self, running: Running) -> tuple[str, str]:
        if running.type != SCRIPT:
            failure = await self._prober.probe(running.plan)
            if failure is None:
                return "passing", ""
            return "warning" if isinstance(failure, Warned) else "critical", str(failure)
        try:
            async with asyncio.timeout(running.plan.timeout_s):
                code, output = await scripts.run(running.check.command)
        except TimeoutError:
            return "critical", f"Timed out ({running.plan.timeout_s:g}s) running check"
        return _OF_EXIT_CODE.get(code, "critical"), output

    def _mirror(self) -> None:
        """Updates the aliases of this host. They leave other aliases out: two could mirror each other for ever."""
        for alias in self._aliases:
            ids = {HOST, alias.check.definition.alias_service}
            found = [
                each.result.status
                for each in self.running.values()
                if each.check.service_id in ids and each.type != ALIAS
            ]
            if ids & self._registry.maintenance.keys() or ids - {HOST, *self._registry.services}:
                found.append("critical")
            self._set(alias, _mirrored(found))

    async def _mirror_remote(self, alias: Running) -> None:
        wanted, presence = alias.check.definition.alias_service, None
        async with asyncio.TaskGroup() as tasks:
            async for reply in self._follow_node(alias, "health"):
                if presence is not None:
                    presence.cancel()
                if reply.status == 403:
                    self._set(alias, _REFUSED)
                    continue
                checks = msgspec.json.decode(reply.body, type=list[_RemoteCheck])
                found = [c.status for c in checks if c.service_id in (HOST, wanted)]
                if found and wanted and all(c.service_id != wanted for c in checks):
                    presence = tasks.create_task(self._mirror_presence(alias, _mirrored(found)))
                else:
                    self._set(alias, _mirrored(found or ["critical"]))

    async def _mirror_presence(self, alias: Running, of_node: InstanceState) -> None:
        """For a service that shows no checks: it may have none, or be gone, or be hidden from the token."""
        async for reply in self._follow_node(alias, "catalog"):
            if reply.status != 403:
                node = msgspec.json.decode(reply.body)
                present = node and alias.check.definition.alias_service in node["Services"]
                self._set(alias, of_node if present else _MISSING)

    def _follow_node(self, alias: Running, view: str) -> AsyncIterator[Reply]:
        def token() -> str:
            service = self._registry.services.get(alias.check.service_id)
            return "" if service is None else service.token

        node = quote(alias.check.definition.alias_node, safe="")
        return self._follow(f"{view}/node/{node}?stale", token, ALIAS_WAIT_S)


def _mirrored(statuses: list[str]) -> InstanceState:
    worst = next((each for each in ("critical", "warning") if each in statuses), "passing")
    return InstanceState(worst, f"The aliased checks are {worst}.")
