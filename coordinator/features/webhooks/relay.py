"""Sends a webhook's requests through another member if this node can't reach the target, and sends those of others.

If the target's host neither accepts nor refuses a connection, the node asks another member to send the request, and the
next member at each retry. A member that reaches the target sends the requests of the next `RELAY_S` seconds.

A broken link would otherwise stop the webhook for as long as this node is in charge of it. A question only names the
webhook, so a member connects to nothing but what its own state and settings allow.
"""

import asyncio

import structlog

from coordinator.features.webhooks.definitions import Webhook, read_webhook
from coordinator.features.webhooks.sender import NotDelivered, Sender
from coordinator.net.outbound.resolver import Resolver
from coordinator.node.interface import Node
from coordinator.node.messages import RelayQuestion, RelayReport

RELAY_S = 300.0
"""How long requests go through a member that has reached the target, before this node tries again itself."""

log = structlog.get_logger()


class RelayingSender(Sender):
    """Asks one other member whenever a request gets no connection. The members take turns."""

    def __init__(self, node: Node, webhook: Webhook, resolver: Resolver, timeout_s: float) -> None:
        super().__init__(webhook.target, webhook.signing_key, resolver, timeout_s, node.clock.now_s)
        self._node = node
        self._webhook = webhook
        self._turn = 0
        self._relays_until = 0.0

    async def send(self, id: str, body: bytes) -> int:
        """Like `Sender.send`."""
        clock = asyncio.get_running_loop().time
        question = RelayQuestion(self._webhook.id, self._webhook.changed, id, body)
        if clock() < self._relays_until and (report := await self._ask(question)):
            return _status_of(report)
        self._relays_until = 0.0
        try:
            return await super().send(id, body)
        except NotDelivered as failure:
            self._turn += 1
            if not failure.unreached or not (report := await self._ask(question)):
                raise
            log.info(
                "another member sends a webhook's requests",
                webhook=self._webhook.id,
                reason=str(failure),
            )
        self._relays_until = clock() + RELAY_S
        return _status_of(report)

    async def _ask(self, question: RelayQuestion) -> RelayReport | None:
        node = self._node
        peers = [m.peer.id for m in node.members() if m.connected and m.peer.id != node.member.id]
        if not peers:
            return None
        # Wait out the member's DNS lookup and its request, so that a retry can't overtake that request.
        wait_s = 2.5 * self._timeout_s
        report = await node.delegate(peers[self._turn % len(peers)], question, wait_s)
        return report if isinstance(report, RelayReport) else None


def _status_of(report: RelayReport) -> int:
    """Returns the status of an accepted request. Raises NotDelivered."""
    if not report.error:
        return report.status
    raise NotDelivered(
        report.error,
        report.status,
        report.retry_after_s,
        timed_out=report.timed_out,
        dropped=report.dropped,
    )


async def relay_for_others(node: Node, resolver: Resolver, timeout_s: float) -> None:
    """Sends the requests of other members until it is cancelled. A clone does not start this task."""

    async def answer(question: RelayQuestion) -> RelayReport | None:
        webhook = read_webhook(node.state, question.webhook, node.limits)
        if webhook is None or webhook.changed != question.revision:
            return None
        sender = Sender(webhook.target, webhook.signing_key, resolver, timeout_s, node.clock.now_s)
        try:
            return RelayReport(await sender.send(question.id, question.body))
        except NotDelivered as failure:
            if not (failure.status or failure.timed_out or failure.dropped):
                return None
            return RelayReport(
                failure.status,
                str(failure),
                failure.retry_after_s,
                failure.timed_out,
                failure.dropped,
            )
        finally:
            await sender.close()

    await node.serve_delegated(RelayQuestion, answer)
