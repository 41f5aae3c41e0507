"""Delivers one webhook: sends all changes that its owner may read, in order, retrying until the target accepts.

The progress is saved about once per second, so that another node can take over. That node repeats the changes that were
delivered after the last save, so delivery is at least once, not exactly once.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable
from http import HTTPStatus
from time import perf_counter

import structlog
from msgspec.structs import replace

from coordinator.access.user_node import UserNode
from coordinator.errors import RequestError, permission_denied
from coordinator.features.webhooks.definitions import DELIVERIES_MAX, Progress, Sent, Webhook
from coordinator.features.webhooks.metrics import WebhookMetrics
from coordinator.features.webhooks.requests import Request, changes_requests, compacted_request
from coordinator.features.webhooks.sender import Sender
from coordinator.features.webhooks.settings import WebhookSettings
from coordinator.node.serving.feed import Feed, follow
from coordinator.state.commands import Range

SAVE_S = 1.0
"""How long the progress may remain unsaved while requests are accepted."""
IDLE_S = 5.0
"""How often an idle webhook checks whether its progress should be saved."""
RETRY_S = 1.0
"""The pause after the first failure. It doubles with each further one."""
JITTER = 0.2
"""The share by which pauses vary."""

Save = Callable[[Webhook, Progress], Awaitable[bool]]
Pause = Callable[[Webhook], Awaitable[bool]]

log = structlog.get_logger()


class Delivery:
    """One webhook, while this node delivers it."""

    def __init__(
        self,
        webhook: Webhook,
        progress: Progress,
        owner: UserNode,
        sender: Sender,
        save: Save,
        pause: Pause,
        confirmed: Callable[[], bool],
        metrics: WebhookMetrics,
        settings: WebhookSettings,
    ) -> None:
        """`owner`: the node as the owner may use it. `save` and `pause` return whether their write was applied.

        `confirmed`: whether it is certain that no other node delivers this webhook.
        """
        self.webhook = webhook
        self._progress = self._saved = progress
        self._owner = owner
        self._settings = settings
        self._sender = sender
        self._save = save
        self._pause = pause
        self._confirmed = confirmed
        self._metrics = metrics
        self._save_at = 0.0
        self._loop = asyncio.get_running_loop()
        self._retry_at = 0.0
        self._hold(progress.retry_ms_of(webhook) / 1000 - owner.clock.now_s())

    async def run(self) -> None:
        """Delivers until it is cancelled. Then it saves the progress."""
        try:
            await self._deliver()
        finally:
            self._metrics.failing.pop(self.webhook.id, None)
            try:
                await self._store()
            finally:
                await self._sender.close()

    async def _deliver(self) -> None:
        self._metrics.failing[self.webhook.id] = bool(self._progress.error)
        failures = 0
        while True:
            try:
                await self._follow()
            except RequestError as error:
                if error.reason == "COMPACTED":
                    revision = self._owner.state.compacted_revision
                    await self._send(compacted_request(self.webhook.id, revision))
                    failures = 0
                    continue
                # The owner may not read the keys, or this node has too many watches.
                await self._note_failure(error.message)
            failures += 1
            await asyncio.sleep(self._pause_s(failures))

    async def _store(self) -> None:
        """Saves the progress, if it has changed."""
        if self._progress != self._saved and await self._save(self.webhook, self._progress):
            self._saved = self._progress

    async def _follow(self) -> None:
        """Delivers changes as they happen. Raises RequestError."""
        with follow(self._owner, self.webhook.selector, self._progress.revision + 1) as feed:
            while True:
                batches = await feed.take(SAVE_S if self._progress.waiting else IDLE_S)
                requests = changes_requests(
                    self.webhook.id,
                    self._progress.revision,
                    batches,
                    self._settings.webhook_body_bytes_max,
                )
                idle = True
                for request in requests:
                    await self._send(request)
                    idle = False
                if idle:
                    await self._note_idle(feed)

    async def _send(self, request: Request) -> None:
        """Sends a request until the target accepts it."""
        failures = 0
        while not await self._try(request):
            failures += 1
            await asyncio.sleep(self._pause_s(failures))

    async def _try(self, request: Request) -> bool:
        """Sends a request once, when the target wants it; returns whether it was accepted."""
        if (wait_s := self._retry_at - self._loop.time()) > 0:
            await asyncio.sleep(wait_s)
        if not self._confirmed():
            return False
        try:
            self._check_owner()
        except RequestError as error:
            await self._note_failure(error.message)
            return False
        began = perf_counter()
        sent, retry_after_s = await self._sender.attempt(request)
        if sent.error:
            self._metrics.failed += 1
            await self._note_refusal(sent, retry_after_s)
            return False
        self._metrics.accepted.observe(perf_counter() - began)
        self._metrics.failing[self.webhook.id] = False
        if self._progress == self._saved:
            self._save_at = self._loop.time() + SAVE_S
        self._progress = Progress(request.revision, waiting=True, deliveries=self._with(sent))
        if self._saved.error or self._loop.time() >= self._save_at:
            await self._store()
        return True

    def _with(self, sent: Sent) -> tuple[Sent, ...]:
        """Returns the last requests, including a new attempt."""
        earlier = self._progress.deliveries
        if earlier and earlier[0].error:
            # Nothing else is sent until a request is accepted.
            return replace(sent, attempts=earlier[0].attempts + 1), *earlier[1:]
        return sent, *earlier[: DELIVERIES_MAX - 1]

    def _hold(self, pause_s: float) -> float:
        """Delays the next request as the target has asked; returns the pause, which is limited."""
        pause_s = min(pause_s, self._settings.webhook_retry_after_ms_max / 1000)
        self._retry_at = self._loop.time() + pause_s
        return pause_s

    def _check_owner(self) -> None:
        """Raises RequestError if the owner has lost its rights since the last attempt, or was replaced."""
        webhook, accounts = self.webhook, self._owner.state.accounts
        self._owner.require(Range(webhook.selector))
        if accounts.enabled and not accounts.owns(webhook.owner, webhook.owned_at):
            raise permission_denied("the user who created the webhook was deleted")

    def _pause_s(self, failures: int) -> float:
        longest_s = self._settings.webhook_retry_ms_max / 1000
        pause_s = min(RETRY_S * (1 << min(failures - 1, 30)), longest_s)
        return pause_s * random.uniform(1 - JITTER, 1 + JITTER)

    async def _note_refusal(self, sent: Sent, retry_after_s: float) -> None:
        """Records a failed request. If the target is gone, it pauses the webhook, and then does not return."""
        pause_s = self._hold(retry_after_s)
        self._progress = replace(
            self._progress,
            deliveries=self._with(sent),
            retry_ms=round((self._owner.clock.now_s() + pause_s) * 1000) if pause_s else 0,
            retry_of=self.webhook.changed if pause_s else 0,
        )
        await self._note_failure(sent.error)
        if sent.status == HTTPStatus.GONE and await self._pause(self.webhook):
            # Until this node has noticed the change, and cancels the delivery.
            await self._loop.create_future()

    async def _note_failure(self, error: str) -> None:
        progress, saved = self._progress, self._saved
        if not progress.error:
            log.warning("a webhook can't be delivered", webhook=self.webhook.id, reason=error)
        self._metrics.failing[self.webhook.id] = True
        since_ms = progress.failing_since_ms or self._owner.clock.now_ms()
        self._progress = replace(progress, waiting=True, error=error, failing_since_ms=since_ms)
        news = (error, progress.retry_ms) != (saved.error, saved.retry_ms)
        if news or self._loop.time() >= self._save_at:
            self._save_at = self._loop.time() + SAVE_S
            await self._store()

    async def _note_idle(self, feed: Feed) -> None:
        """Saves the progress if there is nothing to deliver now."""
        if feed.seen is None:
            return
        state = self._owner.state
        if self._progress.waiting or self._progress.error:
            self._metrics.failing[self.webhook.id] = False
            self._progress = Progress(feed.seen, deliveries=self._progress.deliveries)
            await self._store()
        # Not each time that something else has changed: only before the history after the saved revision is deleted.
        elif self._saved.revision < (state.compacted_revision + state.revision) // 2:
            self._progress = replace(self._progress, revision=feed.seen)
            await self._store()
