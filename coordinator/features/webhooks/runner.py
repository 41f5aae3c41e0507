"""Delivers the webhooks that are assigned to this node.

Like health checks, webhooks are divided into slots, and each slot is assigned to one node. A node may lose a slot
without knowing it, and must then not overwrite the delivery progress that the slot's new node has saved. So progress is
saved in a transaction that fails if the key with the slot's assignment has changed.
"""

import asyncio
from functools import partial

import msgspec
import structlog

from coordinator.errors import RequestError
from coordinator.features.webhooks.definitions import (
    ALL_DEFINITIONS,
    Progress,
    Webhook,
    progress_key,
    read_progress,
    read_webhooks,
)
from coordinator.features.webhooks.delivery import Delivery
from coordinator.features.webhooks.metrics import WebhookMetrics
from coordinator.features.webhooks.relay import RelayingSender, relay_for_others
from coordinator.features.webhooks.settings import WebhookSettings
from coordinator.http_framework import many_keys
from coordinator.net.outbound.resolver import Resolver
from coordinator.plugins.interface import Background, Host
from coordinator.serving.feed import follow_prefix
from coordinator.serving.slots import SlotAssignment, slot_key
from coordinator.state.commands import (
    Compare,
    Operator,
    Put,
    Selector,
    Target,
    Txn,
    unchanged,
)
from coordinator.state.model import SYSTEM
from coordinator_common.webhook_keys import definition_key

SAVE_TIMEOUT_S = 2.0
STOP_S = 0.5
"""How long a stopping node tries to save the progress of its webhooks."""
RETRY_S = 1.0

log = structlog.get_logger()


class WebhookRunner:
    """Delivers webhooks from one node."""

    def __init__(self, host: Host, resolver: Resolver, metrics: WebhookMetrics) -> None:
        settings = host.settings
        self._host = host
        self._node = host.acting_as(SYSTEM).node
        self._resolver = resolver
        self._settings = settings.of(WebhookSettings)
        self._timeout_s = self._settings.webhook_request_ms / 1000
        self._metrics = metrics
        self._loop = asyncio.get_running_loop()
        self._assignment = SlotAssignment(
            self._node, settings.timing.checks_session_ttl_ms, self._reconcile, "deliveries"
        )
        self._webhooks: dict[str, Webhook] = {}
        """The webhooks that should be delivered, by this or another node."""
        self._running: dict[str, tuple[Webhook, asyncio.Task[None]]] = {}
        self._ending: dict[str, asyncio.Task[None]] = {}
        """The delivery tasks that were cancelled but are still saving their progress, by webhook id."""

    def register(self, background: Background) -> None:
        """Registers the tasks. A stopping node saves each webhook's progress before other nodes take over."""
        background.task("webhooks: hold slots", self._assignment.run)
        background.on_stop(self._end_deliveries)
        background.task("webhooks: follow definitions", self._follow)
        relay = partial(relay_for_others, self._node, self._resolver, self._timeout_s)
        background.task("webhooks: send for other members", relay)

    async def _end_deliveries(self) -> None:
        self._webhooks = {}
        self._reconcile()
        if self._ending:
            _, late = await asyncio.wait(self._ending.values(), timeout=STOP_S)
            for task in late:
                task.cancel()
            if late:
                await asyncio.wait(late, timeout=STOP_S)

    async def _follow(self) -> None:
        """Notices new, changed and deleted webhooks."""
        with follow_prefix(self._node, ALL_DEFINITIONS) as definitions:
            while True:
                await definitions.changed()
                found = list(
                    read_webhooks(self._node.state, self._node.limits, self._settings.webhooks_max)
                )
                self._metrics.gone = [webhook.id for webhook in found if webhook.definition.gone]
                self._webhooks = {
                    webhook.id: webhook for webhook in found if not webhook.definition.paused
                }
                self._assignment.set_needed(bool(self._webhooks))
                self._reconcile()

    def _reconcile(self) -> None:
        """Starts and cancels delivery tasks, so that one runs for each webhook in this node's slots."""
        held = self._assignment.held
        wanted = {id: webhook for id, webhook in self._webhooks.items() if webhook.slot in held}
        for id, (webhook, task) in list(self._running.items()):
            if wanted.get(id) != webhook:
                del self._running[id]
                self._ending[id] = task
                task.cancel()
        for id, webhook in wanted.items():
            if id not in self._running:
                task = self._loop.create_task(self._run(webhook, self._ending.get(id)))
                task.add_done_callback(partial(self._ended, id))
                self._running[id] = webhook, task

    def _ended(self, id: str, task: asyncio.Task[None]) -> None:
        if self._ending.get(id) is task:
            del self._ending[id]

    async def _run(self, webhook: Webhook, previous: asyncio.Task[None] | None) -> None:
        """Delivers a webhook until cancelled. First waits for `previous`, the webhook's earlier task, to end."""
        if previous is not None:
            await asyncio.wait({previous})
        while True:
            try:
                await self._delivery_of(webhook).run()
            except Exception:
                log.exception("a webhook failed unexpectedly and starts again", webhook=webhook.id)
                await asyncio.sleep(RETRY_S)

    def _delivery_of(self, webhook: Webhook) -> Delivery:
        return Delivery(
            webhook,
            read_progress(self._node.state, webhook),
            self._host.acting_as(webhook.owner).node,
            RelayingSender(self._node, webhook, self._resolver, self._timeout_s),
            self._save,
            self._pause,
            self._assignment.confirmed,
            self._metrics,
            self._settings,
        )

    async def _save(self, webhook: Webhook, progress: Progress) -> bool:
        """Saves the progress of a webhook, unless the webhook was deleted. Returns whether the progress was saved."""
        definition = Selector(definition_key(webhook.id))
        exists = Compare(definition, Operator.EQUAL, Target.CREATE_REVISION, webhook.created)
        put = Put(progress_key(webhook.id), msgspec.json.encode(progress))
        return await self._write(webhook, exists, put)

    async def _pause(self, webhook: Webhook) -> bool:
        """Pauses a webhook whose target answered with status 410.

        Does nothing if the webhook has changed meanwhile, because it may have another target now.
        """
        log.warning("the target of a webhook answered 410, which pauses it", webhook=webhook.id)
        put = webhook.having(paused=True, gone=True)
        return await self._write(webhook, unchanged(put.key, webhook.changed), put)

    async def _write(self, webhook: Webhook, condition: Compare, put: Put) -> bool:
        """Writes if `condition` holds and this node still holds the webhook's slot. Returns whether it wrote."""
        revision = self._assignment.held.get(webhook.slot)
        if revision is None:
            return False
        held = unchanged(slot_key(webhook.slot, self._assignment.root), revision)
        txn, deadline = Txn((held, condition), (put,)), self._loop.time() + SAVE_TIMEOUT_S
        try:
            return await many_keys.run(self._node, txn, deadline) is not None
        except RequestError:
            return False
