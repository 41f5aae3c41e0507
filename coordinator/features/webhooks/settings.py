"""The settings of webhooks."""

from dataclasses import dataclass

from coordinator.settings.core import KIB
from coordinator.settings.fields import Section, limit, networks, timing


@dataclass(frozen=True)
class WebhookSettings(Section):
    """The settings of webhooks."""

    webhook_networks: tuple[str, ...] = networks(
        "The networks that webhooks may connect to. If the list is empty, webhooks are disabled."
    )
    webhooks_max: int = limit(100, "The maximum number of webhooks of all users together.")
    webhook_body_bytes_max: int = limit(
        256 * KIB,
        "The approximate maximum size of a webhook's request body. If a key's value does not fit into the body, the "
        "value is sent truncated.",
    )
    webhook_request_ms: int = timing(
        10_000, "How long the target of a webhook may take to answer a request."
    )
    webhook_retry_ms_max: int = timing(
        60_000, "Longest pause between two attempts to reach the target of a webhook."
    )
    webhook_retry_after_ms_max: int = timing(
        3_600_000, "Longest pause that the target of a webhook can ask for with `Retry-After`."
    )
