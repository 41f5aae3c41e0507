"""Consul's prepared queries: their storage, lookup by name, and selection of instances. Used by HTTP and DNS."""

import re
from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import Any

import msgspec
from msgspec import field
from msgspec.structs import replace

from coordinator.catalog.instances import HEALTHY, NODES, Instance
from coordinator.gateways.consul.documents import Document
from coordinator.gateways.consul.durations import parse_duration
from coordinator.gateways.consul.errors import ConsulError
from coordinator.gateways.consul.services.filters import compile_pattern
from coordinator.gateways.consul.services.records import INTERFACE
from coordinator.gateways.consul.services.replies import entry_of
from coordinator.gateways.consul.session_ids import UUID, session_in
from coordinator.node.reads.watches import Filter, Watcher
from coordinator.plugins.interface import User
from coordinator.state.commands import UNREADABLE, Range
from coordinator.state.consul.sessions import ROOT, record_key
from coordinator.state.model import KeyValue
from coordinator.state.results import RangeResult
from coordinator.state.view import with_prefix

QUERIES = ROOT + b"queries/"
"""The prefix of the keys that store queries. It is followed by the query's name in lower case.

An unnamed query uses its id in place of the name. An unnamed template, which matches every name, is stored at the
prefix itself.
"""
QUERIES_MAX = 1_000
SIZE_BYTES_MAX = 4_096
NAME_LENGTH_MAX = 253
REGEXP_LENGTH_MAX = 256
TTL_S_MAX = (1 << 31) - 1
TEMPLATE = "name_prefix_match"

_START = b'{"ID":"'
_ID_END = len(_START) + 37
"""The offset just after the closing quote of the id, in the JSON of a stored query."""
_VARIABLE = re.compile(r"\$\{([^}]*)(\}?)")
_MATCH = re.compile(r"match\(\s*([0-9]{1,3})\s*\)")


class Part(Document, rename="pascal"):
    """The base class of a prepared query and its nested objects. They are stored as the same JSON that clients see."""


class Target(Part):
    datacenter: str = ""
    peer: str = ""


class Failover(Part):
    nearest_n: int = 0
    datacenters: list[str] = field(default_factory=list)
    targets: list[Target] | None = None


class Selection(Part):
    service: str = ""
    failover: Failover = field(default_factory=Failover)
    only_passing: bool = False
    ignore_check_ids: list[str] = field(default_factory=list, name="IgnoreCheckIDs")
    near: str = ""
    tags: list[str] = field(default_factory=list)
    node_meta: dict[str, str] = field(default_factory=dict)
    service_meta: dict[str, str] = field(default_factory=dict)
    connect: bool = False
    peer: str = ""


class Template(Part):
    type: str = ""
    regexp: str = ""
    remove_empty_tags: bool = False


class Dns(Part):
    ttl: str = field(default="", name="TTL")


class Definition(Part):
    id: str = field(default="", name="ID")
    """The id must be the first field, so that a query can be found by id without decoding all stored queries."""
    name: str = ""
    session: str = ""
    token: str = ""
    """The token is accepted in requests, but is always empty in a stored query."""
    template: Template = field(default_factory=Template)
    service: Selection = field(default_factory=Selection)
    dns: Dns = field(default_factory=Dns, name="DNS")

    @property
    def key(self) -> bytes:
        return _key_of(self.name if self.name or self.template.type else self.id)

    @property
    def ttl_s(self) -> int | None:
        """The TTL of the query's DNS answers, or None to use the TTL for services. Raises ConsulError."""
        try:
            seconds = parse_duration(self.dns.ttl).seconds if self.dns.ttl else None
        except ValueError as error:
            raise ConsulError(400, f"Bad DNS TTL: {error}") from None
        if seconds is not None and not 0 <= seconds <= TTL_S_MAX:
            raise ConsulError(400, f"DNS TTL must be between 0s and {TTL_S_MAX}s")
        return None if seconds is None else int(seconds)

    def rendered(self, name: str) -> Definition:
        """Fills in a template's variables for `name`. Other queries are returned unchanged. Raises ConsulError."""
        if not self.template.type:
            return self
        size = len(self.name)
        values = {"name.full": name, "name.prefix": name[:size], "name.suffix": name[size:]}
        values["agent.segment"] = ""
        found = _pattern_of(self.template.regexp).search(name) if self.template.regexp else None
        groups = (found.group(0), *found.groups()) if found else ()

        def value_of(variable: re.Match[str]) -> str:
            text = variable[1].strip()
            if variable[2] and (number := _MATCH.fullmatch(text)):
                return "".join(filter(None, groups[int(number[1]) : int(number[1]) + 1]))
            if not variable[2] or text not in values:
                raise ConsulError(400, f"Bad template: unknown variable {variable[0][:100]!r}")
            return values[text]

        def fill(text: str) -> str:
            return _VARIABLE.sub(value_of, text)

        own = self.service
        tags = map(fill, own.tags)
        service = replace(
            own,
            service=fill(own.service),
            near=fill(own.near),
            tags=[*(filter(None, tags) if self.template.remove_empty_tags else tags)],
            ignore_check_ids=[*map(fill, own.ignore_check_ids)],
            node_meta={key: fill(text) for key, text in own.node_meta.items()},
            service_meta={key: fill(text) for key, text in own.service_meta.items()},
        )
        return replace(self, service=service)


_decode = msgspec.json.Decoder(Definition).decode


def _key_of(name: str) -> bytes:
    return QUERIES + name.lower().encode(errors="replace")


@lru_cache(maxsize=64)
def _pattern_of(regexp: str) -> Any:
    if len(regexp) > REGEXP_LENGTH_MAX:
        raise ConsulError(400, f"Bad Regexp: it has more than {REGEXP_LENGTH_MAX} characters")
    try:
        return compile_pattern(regexp, groups=True)
    except ConsulError:
        raise ConsulError(400, "Bad Regexp: it is invalid or too large") from None


class PreparedQueries:
    """The stored queries. Any user may execute them, but only gets the instances that the user may see anyway."""

    def __init__(self, system: User) -> None:
        self._node = system.node
        self._catalog = system.catalog
        self._keys: dict[bytes, list[bytes]] = {}
        """An index for finding queries by id.

        The JSON of a stored query begins with `{"ID":"<id>"`. This dict maps that text to the keys that store a query
        with that id.
        """
        self._watcher: Watcher | None = None

    def stored(self) -> Sequence[KeyValue]:
        """Returns the keys of all queries, including queries whose session has ended."""
        found = self._node.state.range(Range(with_prefix(QUERIES), limit=2 * QUERIES_MAX))
        assert isinstance(found, RangeResult)
        return found.kvs

    def read(self, kv: KeyValue | None) -> Definition | None:
        """Decodes the query stored in `kv`. Returns None if it is missing or invalid, or if its session has ended."""
        if kv is None or len(kv.value) > SIZE_BYTES_MAX:
            return None
        try:
            query = _decode(kv.value)
        except UNREADABLE:
            return None
        alive = not query.session or self.has_session(query.session)
        return query if alive and query.key == kv.key else None

    def has_session(self, session: str) -> bool:
        return self._node.state.get(record_key(session_in(session))) is not None

    def with_id(self, id: str) -> KeyValue | None:
        """Returns the stored key and value of the query with this id, or None if there is no such query."""
        if self._watcher is None or not self._watcher.idle:
            self._index()
        keys = self._keys.get(_START + id.lower().encode(errors="replace") + b'"', ())
        return next((kv for kv in map(self._node.state.get, keys) if self.read(kv)), None)

    def _index(self) -> None:
        """Rebuilds the index that finds queries by id, and starts a watch on the stored queries.

        The watch's events are never read. A pending event only tells `with_id` that the index is outdated.
        """
        if self._watcher is not None:
            self._watcher.stream.close()
        self._keys = {}
        for kv in self.stored():
            self._keys.setdefault(kv.value[:_ID_END], []).append(kv.key)
        watched, revision = Filter(with_prefix(QUERIES)), self._node.state.revision
        self._watcher = self._node.open_watch_stream().create(1, watched, revision + 1)

    def resolve(self, name: str) -> Definition | None:
        """Returns the query whose id or name is `name`. Raises ConsulError.

        Falls back to the template whose name is the longest prefix of `name`.
        """
        if UUID.fullmatch(name):
            query = self.read(self.with_id(name))
            if query is not None and query.template.type:
                raise ConsulError(400, "Templates can only be executed by name, not by ID")
            return query
        if len(name) > NAME_LENGTH_MAX:
            return None
        for length in range(len(name), -1, -1):
            query = self.read(self._node.state.get(_key_of(name[:length])))
            if query is not None and (query.template.type or length == len(name)):
                return query.rendered(name)
        return None

    @property
    def nodes_revision(self) -> int:
        """The last revision at which the catalog's record of any Consul node (a machine) changed."""
        return self._catalog.revision_of(NODES)

    def record_of(self, instance: Instance) -> Instance | None:
        """Returns the catalog's record of the Consul node (the machine) on which an instance runs, if there is one."""
        own = instance.interface == INTERFACE
        return self._catalog.record(instance.node, [instance.service]) if own else None

    def matcher(self, wanted: Selection) -> Callable[[Instance], bool]:
        """Returns a function that tests whether an instance has the tags and the metadata that a query asks for."""
        tags = {tag.lower() for tag in wanted.tags}
        excluded = {tag[1:] for tag in tags if tag.startswith("!")}
        required = {tag for tag in tags if not tag.startswith("!")}

        def matches(instance: Instance) -> bool:
            own = set(map(str.lower, instance.tags))
            record = self.record_of(instance) if wanted.node_meta else None
            return (
                required <= own
                and excluded.isdisjoint(own)
                and wanted.service_meta.items() <= instance.metadata.items()
                and wanted.node_meta.items() <= (record.metadata if record else {}).items()
            )

        return matches

    def is_healthy(self, wanted: Selection, instance: Instance) -> bool:
        """Returns whether an instance is healthy enough for a query."""
        enough = ("passing",) if wanted.only_passing else HEALTHY
        if instance.state.status in enough or not wanted.ignore_check_ids:
            return instance.state.status in enough
        checks = entry_of(instance, self.record_of(instance), "").checks
        return all(c.status in enough or c.check_id in wanted.ignore_check_ids for c in checks)
