"""Delivers one webhook: reads changes with its owner's rights, and sends them in order, retrying after failures.

Before a request is sent, its `Plan` is saved in the webhook's `Progress` record. The plan says which changes the
request contains. If another node takes over the delivery, it repeats at most that request, with the same body and id.

So each request costs one write in the cluster. While the node's writes fail, as during an alarm, it logs a warning and
goes on sending. It may then combine changes differently when it repeats them, so that a change arrives under two ids.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from http import HTTPStatus
from time import perf_counter

import structlog
from msgspec.structs import replace

from coordinator.access.user_node import UserNode
from coordinator.errors import RequestError, permission_denied
from coordinator.features.webhooks.backlog import Backlog, changes_in
from coordinator.features.webhooks.definitions import DELIVERIES_MAX, Progress, Sent, Webhook
from coordinator.features.webhooks.metrics import WebhookMetrics
from coordinator.features.webhooks.requests import Request, compacted_request
from coordinator.features.webhooks.sender import NotDelivered, Sender
from coordinator.features.webhooks.settings import WebhookSettings
from coordinator.serving.feed import Feed, follow
from coordinator.state.commands import Range
from coordinator.work.steps import TimeSlicer

SAVE_S = 1.0
"""How long the result of a request may remain unsaved."""
GATHER_S = 0.05
"""The minimum time between requests, unless changes are already waiting. Each request costs a write of its plan."""
READ_AHEAD = 1024
"""How many waiting changes are read before a request is built. That many fill a request, however small they are."""
IDLE_S = 5.0
"""How often an idle webhook checks whether its progress should be saved."""
RETRY_S = 1.0
"""The pause after the first failure. It doubles with each further failure."""
SAVE_ATTEMPTS = 3
"""If plans could not be saved this many times in a row, requests are sent without a saved plan."""
JITTER = 0.2
"""The fraction by which retry delays vary at random."""

log = structlog.get_logger()


@dataclass(eq=False)
class Delivery:
    """Sends one webhook's changes to its target (the HTTP server), while the webhook is assigned to this node."""

    webhook: Webhook
    _progress: Progress
    _owner: UserNode
    """Gives access to this node with only the rights of the webhook's owner."""
    _sender: Sender
    _save: Callable[[Webhook, Progress], Awaitable[bool]]
    _pause: Callable[[Webhook], Awaitable[bool]]
    """`_save` and `_pause` return whether their write was applied."""
    _confirmed: Callable[[], bool]
    """Returns whether it is certain that no other node delivers this webhook."""
    _metrics: WebhookMetrics
    _settings: WebhookSettings

    def __post_init__(self) -> None:
        self._saved = self._progress
        self._save_at = 0.0
        self._failed_saves = 0
        self._loop = asyncio.get_running_loop()
        self._retry_at = 0.0
        self._hold(self._saved.retry_ms_of(self.webhook) / 1000 - self._owner.clock.now_s())

    async def run(self) -> None:
        """Delivers changes until the task is cancelled, and then saves the progress."""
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
                # Retry later. Either the owner lacks the right to read the keys, or this node has too many watches.
                await self._note_failure(error.message)
            failures += 1
            await asyncio.sleep(self._pause_s(failures))

    async def _store(self) -> None:
        """Saves the progress, if it has changed."""
        if self._progress != self._saved and await self._save(self.webhook, self._progress):
            self._saved = self._progress

    async def _follow(self) -> None:
        """Delivers changes as they happen. Raises RequestError."""
        self._check_owner()
        with follow(self._owner, self.webhook.selector, self._progress.revision + 1) as feed:
            size_max = self._settings.webhook_body_bytes_max
            backlog = Backlog(self.webhook.id, lambda: self._progress, size_max)
            while feed.seen is None and not backlog.reaches(self._progress.attempted):
                await self._fill(backlog, feed, 0)
            if request := backlog.repeat():
                await self._send(request, backlog)
            while True:
                if not backlog:
                    await self._fill(backlog, feed, SAVE_S if self._progress.waiting else IDLE_S)
                if not backlog:
                    await self._note_idle(feed)
                    continue
                next_at = self._loop.time() + GATHER_S
                await self._send(backlog.next(), backlog)
                if not backlog:
                    await asyncio.sleep(next_at - self._loop.time())

    async def _fill(self, backlog: Backlog, feed: Feed, timeout_s: float) -> None:
        """Adds the next changes to the backlog, if there are any within `timeout_s`."""
        while True:
            batches = await feed.take(timeout_s)
            slicer = TimeSlicer(self.webhook.owner)
            for change in changes_in(batches):
                backlog.add(change)
                await slicer.step()
            # History comes in pages, which may have few matching changes. With one request for each page, a slow target
            # would never catch up with a busy cluster.
            if feed.seen is not None or len(backlog) >= READ_AHEAD:
                return
            timeout_s = 0

    async def _send(self, request: Request, backlog: Backlog | None = None) -> None:
        """Retries a request until the target accepts it, and then removes its changes from the backlog.

        If the failures may be caused by the request's size, a smaller request replaces it.
        """
        failures = suspicious = 0
        while isinstance(result := await self._try(request), NotDelivered):
            failures += 1
            if backlog and result.may_be_size:
                suspicious += 1
                if smaller := backlog.smaller(request, result, suspicious):
                    log.info(
                        "a webhook tries a smaller request",
                        webhook=self.webhook.id,
                        reason=str(result),
                        size_bytes=len(smaller.body),
                    )
                    request, failures, suspicious = smaller, 0, 0
                    continue
            await asyncio.sleep(self._pause_s(failures))
        if backlog:
            backlog.remove(request)

    async def _announce(self, request: Request) -> bool:
        """Saves the plan of a request; returns whether the request may be sent."""
        self._progress = replace(self._progress, waiting=True, request=request.plan)
        if self._saved.request != request.plan:
            await self._store()
        if not self._confirmed():
            return False
        if self._saved.request == request.plan:
            self._failed_saves = 0
            return True
        # A cluster alarm (such as for lack of space) or a quota may keep the plan from being saved for a long time.
        # After `SAVE_ATTEMPTS` failures, send the request anyway. The risk is that a node which takes over repeats the
        # changes with another request id.
        self._failed_saves += 1
        if self._failed_saves == SAVE_ATTEMPTS:
            log.warning(
                "the progress of a webhook can't be saved, so changes may be repeated with other ids",
                webhook=self.webhook.id,
            )
        return self._failed_saves >= SAVE_ATTEMPTS

    async def _try(self, request: Request) -> Sent | NotDelivered:
        """Sends a request once, after any delay that the target has asked for with `Retry-After`."""
        if (wait_s := self._retry_at - self._loop.time()) > 0:
            await asyncio.sleep(wait_s)
        if not await self._announce(request):
            return NotDelivered("another node may be delivering the webhook")
        try:
            self._check_owner()
        except RequestError as error:
            await self._note_failure(error.message)
            return NotDelivered(error.message)
        began = perf_counter()
        sent, refusal = await self._sender.attempt(request)
        if refusal is not None:
            self._metrics.failed += 1
            await self._note_refusal(sent, refusal.retry_after_s)
            return refusal
        self._metrics.accepted.observe(perf_counter() - began)
        self._metrics.failing[self.webhook.id] = False
        # If the request ended in the middle of a revision, keep its plan. Only the plan says how much of that revision
        # has been delivered.
        plan = request.plan if request.revision == self._progress.revision else None
        self._progress = Progress(
            request.revision, waiting=True, deliveries=self._with(sent), request=plan
        )
        if self._saved.error:
            await self._store()
        return sent

    def _with(self, sent: Sent) -> tuple[Sent, ...]:
        """Returns `Progress.deliveries`, the list of recent requests, updated with the attempt `sent`."""
        earlier = self._progress.deliveries
        if earlier and earlier[0].error:
            # After a failure, every attempt is a retry, so update the newest entry instead of adding one.
            return replace(sent, attempts=earlier[0].attempts + 1), *earlier[1:]
        return sent, *earlier[: DELIVERIES_MAX - 1]

    def _hold(self, pause_s: float) -> float:
        """Delays the next request by `pause_s`, capped at `webhook_retry_after_ms_max`. Returns the actual delay."""
        pause_s = min(pause_s, self._settings.webhook_retry_after_ms_max / 1000)
        self._retry_at = self._loop.time() + pause_s
        return pause_s

    def _check_owner(self) -> None:
        """Raises RequestError if the owner has lost its rights since the last attempt, or was deleted."""
        webhook, accounts = self.webhook, self._owner.state.accounts
        if accounts.enabled and not webhook.owner:
            raise permission_denied(
                "the webhook has no owner, because it was added before authentication was on: add it again"
            )
        self._owner.require(Range(webhook.selector))
        if accounts.enabled and not accounts.owns(webhook.owner, webhook.owned_at):
            raise permission_denied("the user who created the webhook was deleted")

    def _pause_s(self, failures: int) -> float:
        longest_s = self._settings.webhook_retry_ms_max / 1000
        pause_s = min(RETRY_S * (1 << min(failures - 1, 30)), longest_s)
        return pause_s * random.uniform(1 - JITTER, 1 + JITTER)

    async def _note_refusal(self, sent: Sent, retry_after_s: float) -> None:
        """Records a failed request. After status 410, pauses the webhook and waits until the task is cancelled."""
        pause_s = self._hold(retry_after_s)
        self._progress = replace(
            self._progress,
            deliveries=self._with(sent),
            retry_ms=round((self._owner.clock.now_s() + pause_s) * 1000) if pause_s else 0,
            retry_of=self.webhook.changed if pause_s else 0,
        )
        await self._note_failure(sent.error)
        if sent.status == HTTPStatus.GONE and await self._pause(self.webhook):
            # Wait until the runner notices that the webhook is paused, and cancels this task.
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
        # Changes of unrelated keys also advance the revision, but saving each would cost a write. Save only when the
        # saved revision is in the older half of the history, before compaction can remove it.
        elif self._saved.revision < (state.compacted_revision + state.revision) // 2:
            self._progress = replace(self._progress, revision=feed.seen)
            await self._store()
