"""Reads an archive from `GET snapshot`, and extracts the data that a restore writes. Runs in a worker process."""

import hashlib
import io
import tarfile
import zlib
from collections.abc import Callable, Iterable, Iterator
from typing import IO, cast

import msgspec

from coordinator.catalog import ownership
from coordinator.catalog.encoding import checks_prefix, definition_key, state_key
from coordinator.catalog.health import HOST_CHECK, TTL
from coordinator.catalog.instances import (
    DEFINITIONS,
    NODES,
    PASSING,
    ROOT,
    Instance,
    parse_instance,
    split_key,
)
from coordinator.consensus.disk import Disk
from coordinator.consensus.snapshots import SnapshotStore
from coordinator.errors import DamageError, RequestError, Status
from coordinator.gateways.consul.services.records import INTERFACE, own_of
from coordinator.state.commands import Range, Selector
from coordinator.state.consul.sessions import record_in, record_key
from coordinator.state.machine import StateMachine
from coordinator.state.model import KeyValue
from coordinator.state.results import RangeResult
from coordinator.state.view import with_prefix

FORMAT_VERSION = 1_000
"""The `Version` in our archives.

Consul only accepts the versions 0 and 1. This value makes Consul reject our archives, whose content it can't read.
"""
PAGE_KEYS_MAX = 128
PAGE_SIZE_BYTES = 128 * 1024
"""The maximum size of a `Page`, unless the page consists of a single larger key."""


class Page(msgspec.Struct, array_like=True):
    """All keys that a range must contain after the restore, with their values and flags."""

    keys: Selector
    entries: dict[bytes, tuple[bytes, int]]


class SavedInstance(msgspec.Struct, array_like=True):
    """A service instance in the snapshot, or the record that describes a Consul node (a machine)."""

    service: str
    id: str
    author: str
    values: dict[bytes, bytes]
    """The value of each of the instance's keys; see `stored_keys`."""
    owned: bool
    """Whether this is the record of a Consul node, and was written by the user who owns that node.

    Root may restore such a record in the owner's place, without changing the record's effect.
    """
    plain: bool
    """Whether this is a service instance whose effect is the same whichever user writes it during the restore."""


class Saved(msgspec.Struct, array_like=True):
    """The data to restore. Its parts stay encoded, so that the event loop can decode them one at a time."""

    pages: list[bytes]
    """The keys to restore. Each item is an encoded and compressed `Page`."""
    nodes: dict[str, list[bytes]]
    """For each Consul node that has no agent, the encoded `SavedInstance`s of the node itself and of its services."""
    external: list[str]
    """The names of the nodes that come from `catalog/register`; see `is_external`."""


class _Meta(msgspec.Struct, rename="pascal"):
    version: int
    prefix: str | None = None


def is_external(record: Instance) -> bool:
    """Returns whether a Consul node (a machine) was registered through `catalog/register` and has no agent."""
    own = own_of(record)
    return own is not None and own.external and HOST_CHECK not in record.check_definitions


def stored_keys(instance: Instance, get: Callable[[bytes], KeyValue | None]) -> dict[bytes, bytes]:
    """Returns the keys and values of an instance's definition, its state, and its non-expiring TTL check results."""
    service, id = instance.service, instance.id
    given = (name for name, check in instance.check_definitions.items() if check.get("kind") == TTL)
    keys = [definition_key(service, id), state_key(service, id)]
    keys += (checks_prefix(service, id) + name.encode() for name in given)
    return {kv.key: kv.value for kv in map(get, keys) if kv is not None and not kv.session}


def read_archive(archive: bytes, prefix: str, ranges: list[Selector]) -> Saved:
    """Extracts the keys in `ranges` and the Consul nodes. `prefix` is our `consul_prefix`. Raises RequestError."""
    state = StateMachine()
    try:
        store = SnapshotStore(cast("Disk", _OneFile(_unpacked(archive, prefix))))
        state.restore(state.prepare(store.slices(store.check("state.bin"))))
    except DamageError as error:
        raise _invalid(str(error)) from None
    pages = (msgspec.msgpack.encode(page) for keys in ranges for page in _pages(state, keys))
    return Saved([zlib.compress(page, 1) for page in pages], *_nodes(state))


def _unpacked(archive: bytes, prefix: str) -> bytes:
    """Returns the snapshot in an archive. Raises RequestError."""
    try:
        with tarfile.open(fileobj=io.BytesIO(archive), mode="r|gz") as tar:
            files = {each.name: file.read() for each in tar if (file := _opened(tar, each))}
        meta, sums = msgspec.json.decode(files["meta.json"], type=_Meta), files["SHA256SUMS"]
        content = files["state.bin"]
    except tarfile.TarError, zlib.error, EOFError, KeyError, ValueError, RecursionError:
        raise _invalid("it is no complete archive from `consul snapshot save`") from None
    if meta.version != FORMAT_VERSION:
        raise _invalid("it is Consul's own: restore it there, and run `coordinator import-consul`")
    for name in ("meta.json", "state.bin"):
        if f"{hashlib.sha256(files[name]).hexdigest()}  {name}".encode() not in sums.splitlines():
            raise _invalid(f"the checksum of {name} is wrong")
    if meta.prefix not in (None, prefix):
        raise _invalid("its cluster had another consul_prefix")
    return content


def _opened(tar: tarfile.TarFile, member: tarfile.TarInfo) -> IO[bytes] | None:
    return tar.extractfile(member) if member.isreg() else None


class _OneFile:
    """An in-memory file with the methods of `Disk` that are needed to read a snapshot."""

    def __init__(self, content: bytes) -> None:
        self._content = content

    def size(self, name: str) -> int:
        return len(self._content)

    def read(self, name: str, offset: int = 0, size: int | None = None) -> bytes:
        return self._content[offset : None if size is None else offset + size]


def _keys_in(state: StateMachine, keys: Selector) -> Iterable[KeyValue]:
    found = state.range(Range(keys))
    assert isinstance(found, RangeResult)
    return found.kvs


def _pages(state: StateMachine, keys: Selector) -> Iterator[Page]:
    """Yields pages that cover a range without a gap.

    The pages show the keys as if all sessions had ended: locks are released, and keys that would be deleted with their
    session are omitted.
    """
    low, size, entries = keys.key, 0, dict[bytes, tuple[bytes, int]]()
    for kv in _keys_in(state, keys):
        if kv.session and (
            not (kept := state.get(record_key(kv.session))) or record_in(kept).deletes
        ):
            continue
        size += (more := len(kv.key) + len(kv.value))
        if entries and (size > PAGE_SIZE_BYTES or len(entries) == PAGE_KEYS_MAX):
            yield Page(Selector(low, kv.key), entries)
            low, size, entries = kv.key, more, {}
        entries[kv.key] = kv.value, kv.flags
    yield Page(Selector(low, keys.end), entries)


def _nodes(state: StateMachine) -> tuple[dict[str, list[bytes]], list[str]]:
    """Returns `Saved.nodes` and `Saved.external`."""
    instances: list[Instance] = []
    for kv in _keys_in(state, with_prefix(ROOT)):
        if (parts := split_key(kv.key)) and parts[1] == DEFINITIONS and not kv.session:
            found = parse_instance(parts[0], parts[2], kv, PASSING)
            instances += [found] if found and found.interface == INTERFACE else []
    records = [each for each in instances if each.service == NODES]
    hosts = {record.node for record in records if HOST_CHECK in record.check_definitions}
    nodes: dict[str, list[bytes]] = {}
    for each in sorted(instances, key=lambda each: each.service != NODES):
        if each.node not in hosts:
            author, is_record = ownership.author_of(state, each), each.service == NODES
            owned = is_record and ownership.is_owned(state, each)
            plain = not (is_record or any(c.get("id") for c in each.check_definitions.values()))
            saved = SavedInstance(
                each.service, each.id, author, stored_keys(each, state.get), owned, plain
            )
            nodes.setdefault(each.node, []).append(msgspec.msgpack.encode(saved))
    return nodes, [record.node for record in records if is_external(record)]


def _invalid(why: str) -> RequestError:
    message = f"The snapshot can't be restored: {why}"
    return RequestError(Status.INVALID_ARGUMENT, "INVALID_SNAPSHOT", message)
