"""Reads the configuration that is stored in a cluster, as far as the user's permissions allow."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field

from coordinator_client import Client, KeyValue, NotFound, PermissionDenied
from coordinator_common.configuration.keys import ROOT, Place, place_of, prefix_of

SCHEMAS = "/system/schemas"
"""A configuration document's JSON Schema is stored under this prefix followed by the document's key."""


@dataclass
class Stored:
    """The configuration keys (below `ROOT`) that were read from the cluster."""

    kvs: dict[bytes, KeyValue] = field(default_factory=dict)
    denied: dict[str, PermissionDenied] = field(default_factory=dict)
    """The applications that the user may not read."""

    @property
    def entries(self) -> dict[bytes, bytes]:
        """The value of each key in `kvs`, without metadata such as revisions."""
        return {key: kv.value for key, kv in self.kvs.items()}

    def documents(self, label: str) -> dict[Place, KeyValue]:
        """Returns the documents that have the given label."""
        return {
            place: kv
            for key, kv in self.kvs.items()
            if (place := place_of(key))
            and place.format
            and place.label == label
            and place.key.encode() == key
        }


def read_stored(client: Client, applications: Collection[str]) -> Stored:
    """Returns all stored configuration.

    If the user may not read all of it, this reads `applications` and the applications that appear in the user's
    permissions.
    """
    with contextlib.suppress(PermissionDenied):
        return Stored({kv.key: kv for kv in client.range_all(ROOT, prefix=True)})
    found = Stored()
    revision = client.status().revision
    for application in sorted({*applications, *_granted(client)}):
        try:
            kvs = client.range_all(prefix_of(application), prefix=True, revision=revision)
            found.kvs |= {kv.key: kv for kv in kvs}
        except PermissionDenied as error:
            found.denied[application] = error
    return found


def _granted(client: Client) -> set[str]:
    """Returns the applications whose prefixes appear in the user's permissions."""
    found = set()
    for role in client.auth_status().roles:
        with contextlib.suppress(PermissionDenied, NotFound):
            for permission in client.get_role(role).permissions:
                # `place_of` parses whole keys, not prefixes. Append a dummy profile and name to find out which
                # application, if any, the permission is for.
                if place := place_of(permission.key + b"default/name"):
                    found.add(place.application)
    return found


def read_schemas(client: Client, applications: Iterable[str]) -> dict[bytes, bytes] | None:
    """Maps the keys of configuration documents to their JSON Schemas. Returns None if the user may not read these."""
    for prefixes in ([ROOT], map(prefix_of, sorted(applications))):
        with contextlib.suppress(PermissionDenied):
            return {
                kv.key.removeprefix(SCHEMAS.encode()): kv.value
                for prefix in prefixes
                for kv in client.range_all(SCHEMAS + prefix, prefix=True)
            }
    return None
