"""Turns changes of keys into the HTTP requests of a webhook."""

import hashlib
import secrets
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import groupby
from typing import Any, NamedTuple, cast

import msgspec

from coordinator.features.webhooks.definitions import Plan
from coordinator.http_framework.changes import RevisionChanges, change_of
from coordinator.http_framework.values import signature
from coordinator.node.reads.watches import MatchedBatch
from coordinator.state.model import Event


class Body(msgspec.Struct, kw_only=True):
    """The JSON body of a request to a webhook's target."""

    type: str
    """`changes`, `test`, or `compacted`, which means that the changes up to `revision` were lost to compaction."""
    webhook: str
    revision: int
    """With this request, all changes up to this revision have been delivered."""
    events: list[msgspec.Raw]
    """Each item is an encoded `RevisionChanges`."""


class Request(NamedTuple):
    """A request, which may be sent several times."""

    id: str
    body: bytes
    revision: int
    """Once the request is accepted, everything up to this revision is delivered."""
    plan: Plan | None = None
    """Says how to rebuild the request. It is None if the request contains no changes."""


@dataclass
class Change:
    """A change of a key. `offset` is its index among the changes of its revision that the webhook delivers."""

    batch: MatchedBatch
    event: Event
    offset: int
    last: bool

    @cached_property
    def _whole(self) -> bytes:
        return msgspec.json.encode(change_of(self.event))

    def encode(self, size_max: int) -> bytes:
        """Returns the change as JSON. Its value is truncated if the result would exceed `size_max` bytes."""
        change, value_limit = self._whole, size_max
        while len(change) > size_max and value_limit:
            value_limit //= 2
            change = msgspec.json.encode(change_of(self.event, value_limit))
        return change


def encode_event(last: Change, changes: list[msgspec.Raw]) -> msgspec.Raw:
    """Returns an item of `Body.events` for the encoded `changes` of one revision. `last` is the last of them."""
    author, time = signature(last.batch.stamp)
    event = RevisionChanges(
        revision=last.batch.revision,
        time=time,
        author=author,
        partial=msgspec.UNSET if last.last else True,
        changes=cast(Any, changes),
    )
    return msgspec.Raw(msgspec.json.encode(event))


def changes_request(
    webhook: str, revision: int, changes: Sequence[Change], change_bytes_max: int
) -> Request:
    """Builds the request that delivers `changes`. Everything up to `revision` is delivered already."""
    events = []
    for number, group in groupby(changes, lambda change: change.batch.revision):
        part = list(group)
        encoded = [msgspec.Raw(change.encode(change_bytes_max)) for change in part]
        events.append(encode_event(part[-1], encoded))
        if part[-1].last:
            revision = number
    request = _request("changes", webhook, revision, events)
    plan = Plan(
        request.id, changes[-1].batch.revision, changes[0].offset, len(changes), change_bytes_max
    )
    return request._replace(plan=plan)


def compacted_request(webhook: str, revision: int) -> Request:
    """Returns the request which says that the changes up to a revision are lost."""
    return _request("compacted", webhook, revision, [])


def trial_request(webhook: str, revision: int) -> Request:
    """Returns a request without changes, for testing a target. `revision` is the last delivered revision."""
    # Use a random id, because targets ignore a request whose id they have seen before.
    return _request("test", webhook, revision, [])._replace(id=secrets.token_hex(16))


def _request(type: str, webhook: str, revision: int, events: list[msgspec.Raw]) -> Request:
    body = msgspec.json.encode(Body(type=type, webhook=webhook, revision=revision, events=events))
    # The id is a hash of the body, so a repeated request keeps its id even if another node sends it.
    return Request(hashlib.blake2b(body, digest_size=16).hexdigest(), body, revision)
