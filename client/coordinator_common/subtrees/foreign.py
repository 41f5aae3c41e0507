"""Reads the output of `consul kv export` and `etcdctl get -w json`. Functions raise ValueError."""

import base64
from collections.abc import Callable, Iterator
from functools import partial
from typing import Annotated, Literal

import msgspec
from msgspec import Meta, Raw, Struct

from coordinator_common.subtrees.items import Details, Item

SECOND_DOCUMENT = "a second document follows the first: import each from a file of its own"


class _ConsulEntry(Struct, gc=False):
    key: Annotated[str, Meta(pattern="^[^/]")]
    flags: Annotated[int, Meta(ge=0)] = 0
    value: str = ""
    namespace: Literal["", "default"] = ""
    partition: Literal["", "default"] = ""


class _EtcdEntry(Struct, gc=False, forbid_unknown_fields=True):
    key: Annotated[bytes, Meta(min_length=1)]
    value: bytes | None = None
    lease: float = 0
    """The lease id. It is a float because jq may write large numbers with an exponent."""
    create_revision: int = 0
    mod_revision: int = 0
    version: int = 0


class _EtcdReply(Struct, forbid_unknown_fields=True):
    header: Raw
    kvs: list[Raw] = []
    more: bool = False
    count: int = 0


def of_consul(text: str, prefix: bytes) -> Iterator[Item | None]:
    """Yields the keys of a Consul export, placed below `prefix`, where Consul's clients see them.

    It first yields None for each entry that it decodes, so that the caller can pause. As in `consul kv import`, the
    last entry wins if a key appears several times.
    """
    try:
        entries = msgspec.json.decode(text, type=list[Raw] | None) or []
    except msgspec.DecodeError as error:
        raise ValueError(SECOND_DOCUMENT) if "trailing char" in str(error) else error from None
    items = {}
    for item in _decoded(entries, partial(_consul_item, prefix), "consul kv export"):
        items[item.key] = item
        yield None
    yield from items.values()


def _consul_item(prefix: bytes, raw: Raw) -> Item:
    """Decodes one entry. Like Consul, it ignores unknown fields, nulls, the case of names and line breaks in base64."""
    fields = msgspec.json.decode(raw, type=dict[str, object])
    given = {name.lower(): value for name, value in fields.items() if value is not None}
    entry = msgspec.convert(given, _ConsulEntry)
    try:
        value = base64.b64decode(entry.value.replace("\r", "").replace("\n", ""), validate=True)
    except ValueError:
        raise msgspec.ValidationError("its value is not valid base64") from None
    return Item(prefix + entry.key.encode(), value, Details(entry.flags))


def of_etcd(text: str) -> Iterator[Item]:
    """Yields the keys of etcdctl's output. A key with a lease gets the placeholder session id 1."""
    reply, has_values = msgspec.json.decode(text, type=_EtcdReply), False
    if reply.more or reply.count != len(reply.kvs):
        raise ValueError(
            f"the file has {len(reply.kvs)} of {reply.count} keys: run `etcdctl get` without --limit and --count-only"
        )
    for entry in _decoded(
        reply.kvs, msgspec.json.Decoder(_EtcdEntry).decode, "etcdctl get -w json"
    ):
        has_values |= entry.value is not None
        yield Item(entry.key, entry.value or b"", session=int(bool(entry.lease)))
    if reply.kvs and not has_values:
        raise ValueError(
            'no key has a value: run `etcdctl get` without --keys-only, or add "value": "" to a key if all are empty'
        )


def _decoded[EntryT](
    entries: list[Raw], decode: Callable[[Raw], EntryT], tool: str
) -> Iterator[EntryT]:
    for number, entry in enumerate(entries, 1):
        try:
            yield decode(entry)
        except msgspec.ValidationError as error:
            raise ValueError(f"entry {number} is not as `{tool}` writes it: {error}") from None
