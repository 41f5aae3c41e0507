"""Advances rollouts: takes the next step when it is due, and ends a rollout when the health of a service crosses a
gate.

Every node has all the necessary data, and a change only takes effect if the flag has not changed meanwhile. So no node
has to own a flag, and nothing is delayed when a node fails: the leader acts at once, and the others soon afterwards if
it has not.
"""

from __future__ import annotations

import asyncio
import contextlib
import time

import structlog

from coordinator.catalog.instances import portable_service
from coordinator.catalog.interface import Services
from coordinator.catalog.subscriptions import EVERY as EVERY_SERVICE
from coordinator.errors import RequestError
from coordinator.features.flags.changes import change_flag
from coordinator.features.flags.reader import EVERY, FlagReader, StoredFlag
from coordinator.gateways.interface import Background
from coordinator.node.feed import follow_prefix
from coordinator.node.interface import Node
from coordinator_client._shared.flags.definitions import Rollout
from coordinator_client._shared.flags.rollouts import active, advance, service_fault, stop

OTHERS_S = 0.4
"""How much later than the leader other nodes act."""
WRITE_S = 5.0
RETRY_S = 0.2
"""The pause after a change that failed."""
CHECK_S = 60.0
"""How often the clock is looked at while nothing happens."""
QUIET_S = 0.02
"""Changes of services within this time are looked at together."""

log = structlog.get_logger()


class RolloutRunner:
    """Changes rollouts from one node."""

    def __init__(self, node: Node, services: Services, reader: FlagReader) -> None:
        """`node`: as its own members may use it."""
        self._node = node
        self._services = services
        self._reader = reader
        self._loop = asyncio.get_running_loop()
        self._active: dict[str, tuple[StoredFlag, Rollout]] = {}
        """Rollouts that may change by themselves."""
        self._crossed: dict[str, tuple[int, float]] = {}
        """For each flag with a crossed gate: its revision, and when this node noticed it."""
        self._wake = asyncio.Event()

    def register(self, background: Background) -> None:
        """Registers the tasks."""
        background.task("rollouts: follow flags", self._follow_flags)
        background.task("rollouts: follow services", self._follow_services)
        background.task("rollouts: advance", self._act)

    # --- what happens -------------------------------------------------------------------------------

    async def _follow_flags(self) -> None:
        """Keeps the active rollouts current."""
        with follow_prefix(self._node, EVERY) as flags:
            while True:
                await flags.changed()
                self._active = {
                    stored.name: (stored, rollout)
                    for stored in self._reader.all(self._node.state)
                    if stored.flag is not None and (rollout := active(stored.flag.definition))
                }
                self._wake.set()

    async def _follow_services(self) -> None:
        subscription = self._services.subscribe(EVERY_SERVICE)
        try:
            while True:
                await subscription.wait()
                subscription.take()
                if any(rollout.gates for _, rollout in self._active.values()):
                    self._wake.set()
        finally:
            self._services.unsubscribe(subscription)

    # --- changing flags ---------------------------------------------------------------------------------

    async def _act(self) -> None:
        while True:
            self._wake.clear()
            due = {name: self._due_s(*found) for name, found in self._active.items()}
            pause_s = min((CHECK_S, *due.values()))
            if pause_s > 0:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(pause_s):
                        await self._wake.wait()
                        await asyncio.sleep(QUIET_S)
                continue
            changes = [self._change(name) for name, due_s in due.items() if due_s <= 0]
            if not all(await asyncio.gather(*changes)):
                await asyncio.sleep(RETRY_S)

    def _due_s(self, stored: StoredFlag, rollout: Rollout) -> float:
        """Returns in how many seconds this node should change a rollout."""
        kv, now = self._node.state.get(stored.kv.key), self._loop.time()
        if kv is None or kv.mod_revision != stored.kv.mod_revision:
            # `_follow_flags` is about to learn of a change.
            return CHECK_S
        later_s = 0.0 if self._node.consensus_status.leader == self._node.member.id else OTHERS_S
        if self._fault(rollout) is not None:
            revision, crossed_at = self._crossed.get(stored.name, (0, 0.0))
            if revision != kv.mod_revision:
                crossed_at = now
                self._crossed[stored.name] = kv.mod_revision, now
            return crossed_at + later_s - now
        self._crossed.pop(stored.name, None)
        if not rollout.steps or stored.fault:
            return CHECK_S
        changed_s = 0.0 if kv.stamp is None else kv.stamp.time_ms / 1000
        return changed_s + rollout.steps[0].after_s + later_s - time.time()

    def _fault(self, rollout: Rollout) -> str | None:
        """Returns why the health of a service ends a rollout; None: it does not."""
        if not rollout.percent or not self._services.ready:
            return None
        for gate in rollout.gates:
            if gate.service is not None:
                instances = self._services.service(portable_service(gate.service))
                healthy = sum(instance.healthy for instance in instances)
                if (fault := service_fault(gate, healthy, len(instances))) is not None:
                    return fault
        return None

    async def _change(self, name: str) -> bool:
        """Rolls a flag back, or takes its next step. Returns whether that is done, by this node or another one."""
        found = self._active.get(name)
        if found is None or found[0].flag is None:
            return True
        stored, rollout = found
        fault, definition = self._fault(rollout), found[0].flag.definition
        changed = advance(definition) if fault is None else stop(definition, fault)
        try:
            revision = await change_flag(self._node, stored, changed, self._loop.time() + WRITE_S)
        except RequestError as error:
            log.debug("a rollout could not be changed", flag=name, reason=error.reason)
            return False
        if revision is not None and changed.rollout is not None:
            log.info(
                "changed a rollout", flag=name, percent=changed.rollout.percent, reason=fault or ""
            )
        return True
