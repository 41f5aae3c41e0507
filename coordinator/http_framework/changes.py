"""The JSON form of changes of keys, which watches and webhooks send."""

from typing import Annotated

from msgspec import UNSET, Meta, Struct, UnsetType

from coordinator.http_framework.values import (
    Base64Key,
    ChangeRevision,
    ChangeTime,
    Entry,
    TextKey,
    entry,
    text_of,
)
from coordinator.state.model import Event


class Put(Entry, kw_only=True, tag_field="type", tag="put"):
    """A key was written."""


class Delete(Struct, kw_only=True, tag_field="type", tag="delete"):
    """A key was deleted."""

    key: TextKey | UnsetType = UNSET
    key_base64: Base64Key | UnsetType = UNSET
    cause: Annotated[
        str, Meta(description="Why the key was deleted, such as `deleted` or `session_expired`.")
    ]


class RevisionChanges(Struct, kw_only=True):
    """The changes that one revision made to the keys of a watch or a webhook."""

    revision: ChangeRevision
    time: ChangeTime | UnsetType = UNSET
    author: Annotated[str, Meta(description="The user who made the changes.")] | UnsetType = UNSET
    partial: (
        Annotated[
            bool, Meta(description="True if the next event has more changes of the same revision.")
        ]
        | UnsetType
    ) = UNSET
    changes: Annotated[list[Put | Delete], Meta(description="The writes and deletions.")]


def change_of(event: Event, value_limit: int | None = None) -> Put | Delete:
    """Returns the JSON document for a change. A value longer than `value_limit` bytes is truncated."""
    if event.kv is not None:
        return entry(event.kv, value_size_max=value_limit, kind=Put)
    found = Delete(cause=event.cause.name.lower())
    found.key, found.key_base64 = text_of(event.key)
    return found
