"""Turns changes of keys into the HTTP requests of a webhook, each with a body of limited size."""

from __future__ import annotations

import hashlib
import secrets
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple, cast

import msgspec

from coordinator.features.webhooks.definitions import ROOT
from coordinator.gateways.http_framework.values import signature
from coordinator.gateways.rest.watch import Changes, change_of
from coordinator.node.reads.watches import MatchedBatch
from coordinator.state.model import Event


class Body(msgspec.Struct, kw_only=True):
    """What a target receives."""

    type: str
    """`changes`; `compacted`: the changes up to `revision` are lost, as history was deleted; or `test`."""
    webhook: str
    revision: int
    """Everything up to it is delivered."""
    events: list[Changes]


class Request(NamedTuple):
    """A request, which may be sent several times."""

    id: str
    body: bytes
    revision: int
    """Once it is accepted, everything up to this revision is delivered."""


def changes_requests(
    webhook: str, revision: int, batches: Iterable[MatchedBatch], size_max: int
) -> Iterator[Request]:
    """Yields the requests for some changes, in order. `revision`: everything up to it is delivered already."""
    events: list[Changes] = []
    size = 0
    for matched in batches:
        author, time = signature(matched.stamp)
        changes: list[msgspec.Raw] = []
        # The documents are encoded already, to know their size.
        part = Changes(
            revision=matched.revision, time=time, author=author, changes=cast(Any, changes)
        )
        for event in matched.events:
            if event.key.startswith(ROOT):
                continue
            change = _encode(event, size_max)
            if size and size + len(change) > size_max:
                if changes:
                    events.append(msgspec.structs.replace(part, partial=True))
                yield _request("changes", webhook, revision, events)
                events, size = [], 0
                changes = []
                part = msgspec.structs.replace(part, changes=cast(Any, changes))
            changes.append(msgspec.Raw(change))
            size += len(change)
        if changes:
            events.append(part)
        revision = matched.revision
    if events:
        yield _request("changes", webhook, revision, events)


def compacted_request(webhook: str, revision: int) -> Request:
    """Returns the request which says that the changes up to a revision are lost."""
    return _request("compacted", webhook, revision, [])


def trial_request(webhook: str, revision: int) -> Request:
    """Returns a request without changes, with which users test a target. `revision`: what is delivered already."""
    # Targets ignore an id that they have seen.
    return _request("test", webhook, revision, [])._replace(id=secrets.token_hex(16))


def _encode(event: Event, size_max: int) -> bytes:
    change, value_limit = msgspec.json.encode(change_of(event)), size_max
    while len(change) > size_max and value_limit:
        value_limit //= 2
        change = msgspec.json.encode(change_of(event, value_limit))
    return change


def _request(type: str, webhook: str, revision: int, events: list[Changes]) -> Request:
    body = msgspec.json.encode(Body(type=type, webhook=webhook, revision=revision, events=events))
    # The same content has the same id, whichever node sends it.
    return Request(hashlib.blake2b(body, digest_size=16).hexdigest(), body, revision)
