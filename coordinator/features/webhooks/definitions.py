"""The keys that store webhooks: each webhook's definition (which changes go to which URL) and its progress.

Normally the nodes write these keys. If a client writes a definition directly, its user becomes the webhook's owner,
whichever owner the definition names. Otherwise the client could read keys with another user's rights.
"""

import base64
import secrets
from collections.abc import Iterator
from typing import Annotated

import msgspec

from coordinator.errors import RequestError
from coordinator.http_framework.selection import select
from coordinator.node.interface import State
from coordinator.serving.slots import slot_of
from coordinator.settings.core import Limits
from coordinator.state.commands import UNREADABLE, Put, Range, Selector
from coordinator.state.model import SYSTEM, KeyValue
from coordinator.state.results import RangeResult
from coordinator_common.services.check_definitions import HttpTarget
from coordinator_common.subtrees.kinds import WEBHOOKS
from coordinator_common.webhook_keys import (
    DEFINITIONS,
    SECRET_BYTES,
    SECRET_PREFIX,
    Count,
    Definition,
    definition_key,
    parse_url,
)

ROOT = WEBHOOKS
"""The prefix of the webhooks' own keys.

Changes of these keys are never delivered. The keys contain secrets. Also, each delivery writes a progress key, which
would trigger another delivery.
"""
# "0" is the character after "/".
ALL_DEFINITIONS = Selector(DEFINITIONS, DEFINITIONS[:-1] + b"0")
PROGRESS = ROOT + b"progress/"

DELIVERIES_MAX = 10
"""The number of recent requests that are listed in `Progress.deliveries`."""

# Clients can write these keys directly, so numbers are checked against these ranges when they are decoded.
TimeMs = Annotated[int, msgspec.Meta(ge=0, lt=1 << 47)]


class Sent(msgspec.Struct, frozen=True, array_like=True):
    """A request, and the result of its last attempt."""

    time_ms: TimeMs
    revision: Count
    attempts: Count
    duration_ms: Count
    status: Count
    """The HTTP status of the answer, or 0 if there was no answer."""
    error: str
    """Why the request failed; empty if the target accepted it."""


class Plan(msgspec.Struct, frozen=True, array_like=True):
    """Says which changes after `Progress.revision` a request contains, so that any node can build it again."""

    id: str
    revision: Count
    """The revision of the request's last change."""
    offset: Count
    """How many changes of the request's first revision were in earlier requests."""
    count: Annotated[int, msgspec.Meta(ge=1, lt=1 << 62)]
    change_bytes_max: Count
    """A change that is larger than this many bytes has its value truncated."""


class Progress(msgspec.Struct, frozen=True, omit_defaults=True):
    """The delivery progress of a webhook. The node that delivers the webhook writes this record."""

    revision: Annotated[int, msgspec.Meta(ge=-1, lt=1 << 62)]
    """All changes up to this revision have been delivered."""
    waiting: bool = False
    """Whether there was more to deliver when this record was written."""
    error: str = ""
    """Why the last request failed; empty if it succeeded."""
    failing_since_ms: TimeMs = 0
    retry_ms: TimeMs = 0
    """The earliest time for the next request, as the target has asked with `Retry-After`."""
    retry_of: int = 0
    """The value of `Webhook.changed` when `retry_ms` was set. The wait ends as soon as the webhook is changed."""
    deliveries: Annotated[tuple[Sent, ...], msgspec.Meta(max_length=DELIVERIES_MAX)] = ()
    """The last requests, newest first."""
    request: Plan | None = None
    """Describes the latest request whose changes go beyond `revision`. The target may already have received it."""

    @property
    def attempted(self) -> int:
        """The last revision in a request that has to be repeated, or 0 if there is no such request."""
        if self.request is not None:
            return self.request.revision
        return self.deliveries[0].revision if self.deliveries and self.deliveries[0].error else 0

    def retry_ms_of(self, webhook: Webhook) -> int:
        """Returns the time before which no request may be sent, or 0 if no `Retry-After` is in effect."""
        return self.retry_ms if self.retry_of == webhook.changed else 0


class Webhook(msgspec.Struct, frozen=True):
    """A webhook, parsed from the key with its definition."""

    id: str
    definition: Definition
    owner: str
    owned_at: int
    """The revision at which the owner wrote the definition; see `Accounts.owns`."""
    created: int
    """The revision that created the webhook."""
    changed: int
    """The revision that last changed the webhook's definition."""
    selector: Selector
    target: HttpTarget
    signing_key: bytes

    @property
    def slot(self) -> int:
        """The webhook's slot. Work is divided among the nodes by slot, and the slot's node delivers the webhook."""
        return slot_of("webhooks", self.id)

    def having(self, **changes: object) -> Put:
        """Returns a `Put` that stores the definition with the given fields changed. The owner is preserved."""
        definition = msgspec.structs.replace(self.definition, owner=self.owner, **changes)
        return Put(definition_key(self.id), msgspec.json.encode(definition))


def new_secret() -> str:
    """Returns a random signing secret, in the format of the Standard Webhooks specification."""
    return SECRET_PREFIX + base64.b64encode(secrets.token_bytes(SECRET_BYTES)).decode()


def progress_key(id: str) -> bytes:
    """Returns the key with the progress of a webhook."""
    return PROGRESS + id.encode()


def read_webhooks(state: State, limits: Limits, most: int) -> Iterator[Webhook]:
    """Yields at most `most` webhooks, in ascending order of their ids. Invalid keys are left out."""
    found = state.range(Range(ALL_DEFINITIONS, limit=most))
    assert isinstance(found, RangeResult)
    yield from filter(None, (_read(kv, limits) for kv in found.kvs))


def read_webhook(state: State, id: str, limits: Limits) -> Webhook | None:
    """Returns a webhook, or None if it does not exist or its definition is invalid."""
    kv = state.get(definition_key(id))
    return None if kv is None else _read(kv, limits)


def read_progress(state: State, webhook: Webhook) -> Progress:
    """Returns the saved progress of a webhook, or its starting point if no valid progress is saved."""
    kv = state.get(progress_key(webhook.id))
    if kv is not None:
        try:
            return msgspec.json.decode(kv.value, type=Progress)
        except UNREADABLE:
            pass
    start = webhook.definition.start
    return Progress(webhook.created if start is None else start - 1)


def _read(kv: KeyValue, limits: Limits) -> Webhook | None:
    try:
        id = kv.key.removeprefix(DEFINITIONS).decode()
        definition = msgspec.json.decode(kv.value, type=Definition)
        selector = select(limits, definition.prefix, definition.key, definition.service)
        target = parse_url(definition.url)
        signing_key = definition.signing_key()
    except (*UNREADABLE, RequestError):
        return None
    author = "" if kv.stamp is None else kv.stamp.author
    owner, owned_at = author, kv.mod_revision
    if author == SYSTEM:
        owner, owned_at = definition.owner, kv.create_revision
    return Webhook(
        id,
        definition,
        owner,
        owned_at,
        kv.create_revision,
        kv.mod_revision,
        selector,
        target,
        signing_key,
    )
