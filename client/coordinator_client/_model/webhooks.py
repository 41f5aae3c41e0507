"""The types for webhooks, and the API methods that manage them."""

from dataclasses import dataclass, field
from datetime import datetime

from coordinator_client._model.calls import method_of, record_of, time_of
from coordinator_client.pb import webhook_pb2 as pb

CREATE = method_of(pb.CreateWebhookRequest, pb.WebhookResponse)
LIST = method_of(pb.ListWebhooksRequest, pb.ListWebhooksResponse)
GET = method_of(pb.GetWebhookRequest, pb.WebhookResponse)
CHANGE = method_of(pb.ChangeWebhookRequest, pb.WebhookResponse)
TEST = method_of(pb.TestWebhookRequest, pb.TestWebhookResponse)
DELETE = method_of(pb.DeleteWebhookRequest, pb.DeleteWebhookResponse)

TARGET_TIMEOUT_S = 10.0
"""How long nodes wait by default for the answer of a webhook's target."""


@dataclass(frozen=True, slots=True)
class WebhookDelivery:
    """A request to the URL of a webhook, and the result of its last attempt."""

    time: datetime | None
    revision: int
    """The revision up to which this request reported changes to the webhook's URL."""
    attempts: int
    duration_s: float
    status: int | None
    """The HTTP status with which the webhook's URL answered; None if there was no answer."""
    error: str
    """Why the attempt failed; empty if the server at the webhook's URL accepted the request."""


@dataclass(frozen=True, slots=True)
class Webhook:
    """A webhook, which sends changes to a URL. If none of `prefix`, `key` and `service` is set, it covers all keys."""

    id: str
    url: str
    prefix: bytes | None
    key: bytes | None
    service: str | None
    owner: str
    """The user who owns the webhook. It delivers only while this user may read all keys that it covers."""
    state: str
    """The webhook's state: `active`, `paused`, or `failing` while a failed request is being retried."""
    gone: bool
    """Whether the webhook is paused because its URL answered with HTTP status 410 (Gone)."""
    revision: int
    """The revision up to which all changes have been delivered. This number may be about a second out of date."""
    behind: int
    """How many revisions wait to be delivered; all after `revision` if some of these are compacted."""
    error: str
    """Why the last request failed."""
    failing_since: datetime | None
    retry: datetime | None
    """The time until which the webhook waits because of a `Retry-After` response header; None if it does not wait."""
    deliveries: tuple[WebhookDelivery, ...]
    """The webhook's most recent requests to its URL, newest first."""
    secret: str = field(default="", repr=False)
    """The key with which the requests are signed. Only `Client.create_webhook` returns it."""


def delivery_of(message: pb.WebhookDelivery) -> WebhookDelivery:
    """Converts a delivery."""
    return WebhookDelivery(
        time_of(message.time_ms),
        message.revision,
        message.attempts,
        message.duration_ms / 1000,
        message.status or None,
        message.error,
    )


def webhook_of(message: pb.Webhook, secret: str = "") -> Webhook:
    """Converts a webhook."""
    return record_of(
        Webhook,
        message,
        failing_since=time_of(message.failing_since_ms),
        retry=time_of(message.retry_ms),
        deliveries=tuple(map(delivery_of, message.deliveries)),
        secret=secret,
    )
