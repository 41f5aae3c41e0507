"""Mutations of webhooks: allowed addresses, rights, and reliable delivery."""

from tests.mutations.mutation import Mutation
from tests.mutations.services import of_services


def of_webhooks(name: str, module: str, old: str, new: str, test: str) -> Mutation:
    """A mutation of `coordinator/features/webhooks/<module>.py`, and the unit test module that must detect it."""
    package = "features/webhooks"
    return Mutation(
        name, f"coordinator/{package}/{module}.py", old, new, f"tests/unit/{package}/test_{test}.py"
    )


MUTATIONS = [
    of_services(
        "a-large-network-includes-no-metadata",
        "net/outbound/networks",
        "all(_includes(each, network) for each in restricted)",
        "True",
        "networks",
    ),
    of_services(
        "an-address-in-an-address-is-checked",
        "net/outbound/networks",
        "return ip.ipv4_mapped or ip.sixtofour or ip",
        "return ip",
        "networks",
    ),
    of_webhooks(
        "a-webhook-follows-no-redirect",
        "sender",
        "allow_redirects=False",
        "allow_redirects=True",
        "sender",
    ),
    of_webhooks(
        "a-late-body-undoes-no-status", "sender", "if self._accepted:", "if False:", "sender"
    ),
    of_webhooks("a-webhook-uses-no-proxy", "sender", "trust_env=False", "trust_env=True", "sender"),
    of_webhooks(
        "a-webhook-has-the-rights-of-its-author",
        "definitions",
        "if author == SYSTEM:",
        "if definition.owner or author == SYSTEM:",
        "delivery",
    ),
    of_webhooks(
        "rights-are-checked-before-each-request",
        "delivery",
        "            self._check_owner()\n",
        "            pass\n",
        "delivery",
    ),
    of_webhooks(
        "a-refused-request-is-sent-again",
        "delivery",
        "            return refusal\n",
        "            return sent\n",
        "delivery",
    ),
    of_webhooks(
        "a-wait-of-a-webhook-survives-its-node",
        "delivery",
        "self._saved.retry_ms_of(self.webhook) / 1000",
        "0",
        "answers",
    ),
    of_webhooks(
        "a-target-can-not-ask-for-any-pause",
        "delivery",
        "min(pause_s, self._settings.webhook_retry_after_ms_max / 1000)",
        "pause_s",
        "answers",
    ),
    of_webhooks(
        "a-paused-webhook-keeps-its-owner",
        "definitions",
        "owner=self.owner, **changes",
        "**changes",
        "answers",
    ),
    of_webhooks(
        "secrets-of-webhooks-are-not-delivered",
        "backlog",
        " if not event.key.startswith(ROOT)]",
        "]",
        "requests",
    ),
]
