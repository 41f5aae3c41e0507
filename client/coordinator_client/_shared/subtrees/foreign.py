"""Reads the output of `consul kv export` and `etcdctl get -w json`. Functions raise ValueError."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated, Literal, TypeVar

import msgspec
from msgspec import Meta, Raw, Struct

from coordinator_client._shared.subtrees.items import Details, Item

_EntryT = TypeVar("_EntryT")


class _ConsulEntry(Struct, gc=False, forbid_unknown_fields=True):
    key: Annotated[str, Meta(pattern="^[^/]")]
    flags: Annotated[int, Meta(ge=0)]
    value: bytes
    namespace: Literal["", "default"] = ""
    partition: Literal["", "default"] = ""


class _EtcdEntry(Struct, gc=False, forbid_unknown_fields=True):
    key: Annotated[bytes, Meta(min_length=1)]
    value: bytes | None = None
    lease: float = 0
    """jq may write large numbers with an exponent."""
    create_revision: int = 0
    mod_revision: int = 0
    version: int = 0


class _EtcdReply(Struct, forbid_unknown_fields=True):
    header: Raw
    kvs: list[Raw] = []
    more: bool = False
    count: int = 0


def of_consul(text: str, prefix: bytes) -> Iterator[Item]:
    """Yields the keys below `prefix`, where Consul's clients see them."""
    entries = msgspec.json.decode(text, type=list[Raw])
    for entry in _decoded(entries, _ConsulEntry, "consul kv export"):
        yield Item(prefix + entry.key.encode(), entry.value, Details(entry.flags))


def of_etcd(text: str) -> Iterator[Item]:
    """Yields the keys. Those with a lease have a session, whose number means nothing."""
    reply, has_values = msgspec.json.decode(text, type=_EtcdReply), False
    if reply.more or reply.count != len(reply.kvs):
        raise ValueError(
            f"the file has {len(reply.kvs)} of {reply.count} keys: run `etcdctl get` without --limit and --count-only"
        )
    for entry in _decoded(reply.kvs, _EtcdEntry, "etcdctl get -w json"):
        has_values |= entry.value is not None
        yield Item(entry.key, entry.value or b"", session=int(bool(entry.lease)))
    if reply.kvs and not has_values:
        raise ValueError(
            'no key has a value: run `etcdctl get` without --keys-only, or add "value": "" to a key if all are empty'
        )


def _decoded(entries: list[Raw], kind: type[_EntryT], tool: str) -> Iterator[_EntryT]:
    for number, entry in enumerate(entries, 1):
        try:
            yield msgspec.json.decode(entry, type=kind)
        except msgspec.ValidationError as error:
            raise ValueError(f"entry {number} is not as `{tool}` writes it: {error}") from None
