"""The endpoints for webhooks: create, list, show, change and delete.

Users see and change their own webhooks, and the role root all of them. The keys are written by the member, so nobody
else needs access to them.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from typing import Annotated, Literal

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType

from coordinator.access.changes import change
from coordinator.access.user_node import UserNode
from coordinator.audit.entries import format_time
from coordinator.catalog.check_definitions import InvalidCheck
from coordinator.errors import RequestError, Status, invalid
from coordinator.features.webhooks.definitions import (
    ALL_DEFINITIONS,
    Definition,
    Webhook,
    definition_key,
    new_secret,
    parse_url,
    progress_key,
    read_progress,
    read_webhook,
    read_webhooks,
)
from coordinator.features.webhooks.settings import WebhookSettings
from coordinator.gateways.interface import Host
from coordinator.gateways.rest.calls import HttpCall
from coordinator.gateways.rest.endpoints import Endpoint
from coordinator.gateways.rest.selection import select
from coordinator.gateways.rest.values import (
    Base64Key,
    Revision,
    TextKey,
    bytes_of,
    text_of,
)
from coordinator.net.outbound.resolver import Outside, Resolver, Unreachable
from coordinator.node.failures import error_of
from coordinator.node.feed import compacted
from coordinator.node.slots import unchanged
from coordinator.state.commands import (
    Compare,
    DeleteRange,
    Operator,
    Put,
    Range,
    Selector,
    Target,
    Txn,
    Write,
)
from coordinator.state.model import SYSTEM
from coordinator.state.results import Failure, RangeResult, TxnResult

ATTEMPTS_MAX = 10
"""How often a change is tried again because somebody else made one at the same time."""
LOOKUP_S = 2.0

Url = Annotated[
    str, Meta(description="`http://…` or `https://…`, in a network that the operator allows.")
]
TextPrefix = Annotated[str, Meta(description="Deliver changes of all keys that begin with this.")]
Service = Annotated[str, Meta(description="Deliver changes of the keys of this service.")]
Paused = Annotated[bool, Meta(description="Nothing is delivered until it continues.")]


class NewWebhook(Struct, kw_only=True, forbid_unknown_fields=True):
    """A webhook to create. Without `prefix`, `key` and `service`, it delivers all changes."""

    url: Url
    prefix: TextPrefix | UnsetType = UNSET
    prefix_base64: Base64Key | UnsetType = UNSET
    key: TextKey | UnsetType = UNSET
    key_base64: Base64Key | UnsetType = UNSET
    service: Service | UnsetType = UNSET
    start: (
        Annotated[
            Revision, Meta(description="The first revision to deliver; by default, the next one.")
        ]
        | UnsetType
    ) = msgspec.field(name="from", default=UNSET)


class WebhookReply(Struct, kw_only=True):
    """A webhook."""

    id: str
    url: Url
    prefix: TextPrefix | UnsetType = UNSET
    prefix_base64: Base64Key | UnsetType = UNSET
    key: TextKey | UnsetType = UNSET
    key_base64: Base64Key | UnsetType = UNSET
    service: Service | UnsetType = UNSET
    owner: Annotated[str, Meta(description="It delivers what this user may read.")] | UnsetType = (
        UNSET
    )
    state: Annotated[
        Literal["active", "failing", "paused"],
        Meta(description="`failing`: the last request failed, and is sent again."),
    ]
    revision: Annotated[
        int,
        Meta(description="Everything up to it is delivered; possibly more, for about a second."),
    ]
    behind: Annotated[
        int, Meta(description="How many revisions are newer, if there is something to deliver.")
    ]
    error: Annotated[str, Meta(description="Why the last request failed.")] | UnsetType = UNSET
    since: Annotated[str, Meta(description="When requests began to fail.")] | UnsetType = UNSET


class CreatedWebhook(WebhookReply, kw_only=True):
    """A new webhook."""

    secret: Annotated[
        str, Meta(description="The key of the signatures. No other reply contains it.")
    ]


class Webhooks(Struct, kw_only=True):
    """The webhooks that the user may see."""

    webhooks: list[WebhookReply]


class WebhookPath(Struct, kw_only=True):
    """Which webhook."""

    id: str


class WebhookChange(Struct, kw_only=True, forbid_unknown_fields=True):
    """What to change."""

    paused: Paused | UnsetType = UNSET
    url: Url | UnsetType = UNSET


class Deleted(Struct, kw_only=True):
    """The webhook is deleted."""

    revision: int


class WebhookApi:
    """The handlers of the endpoints."""

    def __init__(self, host: Host, resolver: Resolver) -> None:
        self._audit = host.audit
        self._node = host.acting_as(SYSTEM).node
        self._resolver = resolver
        self._limits = host.settings.limits
        self._settings = host.settings.of(WebhookSettings)
        self._enabled = bool(self._settings.webhook_networks)

    def endpoints(self) -> tuple[Endpoint, ...]:
        """Returns the endpoints."""
        return (
            Endpoint("GET", "/webhooks", self.list_webhooks),
            Endpoint("POST", "/webhooks", self.create_webhook),
            Endpoint("GET", "/webhooks/{id}", self.show_webhook),
            Endpoint("PATCH", "/webhooks/{id}", self.change_webhook),
            Endpoint("DELETE", "/webhooks/{id}", self.delete_webhook),
        )

    async def list_webhooks(self, call: HttpCall) -> Webhooks:
        """Returns the user's webhooks; with the role root, all."""
        call.node.require_user()
        await call.read()
        found = read_webhooks(self._node.state, self._limits, self._settings.webhooks_max)
        return Webhooks(webhooks=[self._reply(each) for each in found if _may_see(call.node, each)])

    async def show_webhook(self, call: HttpCall, query: WebhookPath) -> WebhookReply:
        """Returns a webhook, and whether its target accepts requests."""
        await call.read()
        return self._reply(self._find(call, query.id))

    async def create_webhook(self, call: HttpCall, body: NewWebhook) -> CreatedWebhook:
        """Begins to send changes to a URL. Only this reply contains the secret of the signatures."""
        prefix = _optional("prefix", body.prefix, body.prefix_base64)
        key = _optional("key", body.key, body.key_base64)
        service = None if isinstance(body.service, UnsetType) else body.service
        selector = select(self._limits, prefix, key, service)
        call.node.require(Range(selector))
        await self._check_url(body.url)
        await call.read()
        definition = Definition(
            url=body.url,
            secret=new_secret(),
            owner=call.node.user,
            prefix=prefix,
            key=key,
            service=service,
            start=self._start(body.start),
        )
        id = secrets.token_hex(8)
        for _ in range(ATTEMPTS_MAX):
            # The member writes it, so nothing else notices if the user was deleted meanwhile.
            call.caller.check()
            if await self._create(call, id, definition):
                self._record(call, "create webhook", id, definition)
                reply = msgspec.structs.asdict(self._reply(self._find(call, id)))
                return CreatedWebhook(**reply, secret=definition.secret)
        raise _busy()

    async def change_webhook(
        self, call: HttpCall, query: WebhookPath, body: WebhookChange
    ) -> WebhookReply:
        """Pauses a webhook, lets it continue where it was, or gives it another URL."""
        if not isinstance(body.url, UnsetType):
            await self._check_url(body.url)
        await call.read()
        for _ in range(ATTEMPTS_MAX):
            webhook = self._find(call, query.id)
            definition = msgspec.structs.replace(webhook.definition, owner=webhook.owner)
            for name in ("paused", "url"):
                if (value := getattr(body, name)) is not UNSET:
                    definition = msgspec.structs.replace(definition, **{name: value})
            put = Put(definition_key(webhook.id), msgspec.json.encode(definition))
            condition = unchanged(put.key, webhook.changed)
            if (await self._run(call, Txn((condition,), (put,)))).succeeded:
                self._record(call, "change webhook", webhook.id, definition)
                return self._reply(self._find(call, query.id))
        raise _busy()

    async def delete_webhook(self, call: HttpCall, query: WebhookPath) -> Deleted:
        """Ends a webhook. A request that is under way may still arrive."""
        await call.read()
        webhook = self._find(call, query.id)
        keys = definition_key(webhook.id), progress_key(webhook.id)
        await self._run(call, Txn((), tuple(DeleteRange(Selector(key)) for key in keys)))
        self._record(call, "delete webhook", webhook.id, webhook.definition)
        return Deleted(revision=self._node.state.revision)

    # --- parts ------------------------------------------------------------------------------------------

    def _find(self, call: HttpCall, id: str) -> Webhook:
        """Returns a webhook that the user may see. Raises RequestError."""
        call.node.require_user()
        webhook = read_webhook(self._node.state, id, self._limits)
        if webhook is None or not _may_see(call.node, webhook):
            raise RequestError(Status.NOT_FOUND, "WEBHOOK_NOT_FOUND", "there is no such webhook")
        return webhook

    def _reply(self, webhook: Webhook) -> WebhookReply:
        definition, progress = webhook.definition, read_progress(self._node.state, webhook)
        reply = WebhookReply(
            id=webhook.id,
            url=definition.url,
            service=definition.service or UNSET,
            owner=webhook.owner or UNSET,
            state="paused" if definition.paused else "failing" if progress.error else "active",
            revision=progress.revision,
            behind=self._node.state.revision - progress.revision if progress.waiting else 0,
            error=progress.error or UNSET,
        )
        if definition.prefix is not None:
            reply.prefix, reply.prefix_base64 = text_of(definition.prefix)
        if definition.key is not None:
            reply.key, reply.key_base64 = text_of(definition.key)
        if progress.error:
            reply.since = format_time(progress.failing_since_ms)
        return reply

    async def _check_url(self, url: str) -> None:
        """Raises RequestError if nothing may be sent to a URL. A host that can't be resolved yet is no error."""
        if not self._enabled:
            raise RequestError(
                Status.FAILED_PRECONDITION,
                "WEBHOOKS_OFF",
                "webhooks are off: an operator has to allow networks with the setting webhook_networks",
            )
        try:
            target = parse_url(url, self._limits)
        except InvalidCheck as error:
            raise invalid("url", str(error).removeprefix("url ")) from None
        with contextlib.suppress(TimeoutError, Unreachable):
            async with asyncio.timeout(LOOKUP_S):
                try:
                    await self._resolver.resolve(target.host, target.port)
                except Outside:
                    raise invalid(
                        "url", "is outside of the networks that webhooks may connect to"
                    ) from None

    def _start(self, wanted: int | UnsetType) -> int | None:
        """Returns the first revision to deliver, if it was given. Raises RequestError."""
        if isinstance(wanted, UnsetType):
            return None
        state = self._node.state
        if not 0 < wanted <= state.revision + 1:
            raise invalid("from", f"is not between 1 and {state.revision + 1}")
        if wanted <= state.compacted_revision:
            raise compacted(state.compacted_revision)
        return wanted

    async def _create(self, call: HttpCall, id: str, definition: Definition) -> bool:
        """Writes a new webhook; returns False if another one was created at the same time. Raises RequestError."""
        state = self._node.state
        found = state.range(Range(ALL_DEFINITIONS, count_only=True))
        assert isinstance(found, RangeResult)
        if found.count >= self._settings.webhooks_max:
            raise RequestError(
                Status.RESOURCE_EXHAUSTED,
                "TOO_MANY_WEBHOOKS",
                f"there are {found.count} webhooks already (webhooks_max)",
                {"limit": str(self._settings.webhooks_max), "applied": "no"},
            )
        most = self._settings.webhooks_max
        owners = (each.owner for each in read_webhooks(state, self._limits, most))
        call.node.require_share(
            "webhooks", most, found.count, lambda: sum(name == call.node.user for name in owners)
        )
        none_since = Compare(
            ALL_DEFINITIONS, Operator.LESS, Target.CREATE_REVISION, state.revision + 1
        )
        put = Put(definition_key(id), msgspec.json.encode(definition))
        return (await self._run(call, Txn((none_since,), (put,)))).succeeded

    async def _run(self, call: HttpCall, txn: Txn) -> TxnResult:
        outcome = await self._node.propose(Write(txn), call.deadline_s())
        if isinstance(outcome.result, Failure):
            raise error_of(outcome.result)
        assert isinstance(outcome.result, TxnResult)
        return outcome.result

    def _record(self, call: HttpCall, action: str, id: str, definition: Definition) -> None:
        """Writes to the audit log where changes go. The rest of the URL may be secret."""
        target = parse_url(definition.url, self._limits).authority
        event = change(action, webhook=id, target=target, paused=str(definition.paused).lower())
        self._audit.record(msgspec.structs.replace(event, user=call.node.user, client=call.peer))


def _may_see(node: UserNode, webhook: Webhook) -> bool:
    owned = node.state.accounts.owns(webhook.owner, webhook.owned_at)
    return node.rights.root or (owned and node.user == webhook.owner)


def _optional(field: str, text: str | UnsetType, encoded: str | UnsetType) -> bytes | None:
    """Returns the bytes that a client gave in one of two forms; None: in neither. Raises RequestError."""
    if isinstance(text, UnsetType) and isinstance(encoded, UnsetType):
        return None
    return bytes_of(field, text, encoded)


def _busy() -> RequestError:
    return RequestError(
        Status.ABORTED, "BUSY", "others change webhooks at the same time: try again"
    )
