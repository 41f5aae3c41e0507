"""Consul's endpoint `kv`: reads, writes and deletes entries of the key-value store."""

import re
from collections.abc import Iterator
from functools import partial
from operator import attrgetter
from urllib.parse import quote, urlencode

from aiohttp import web

from coordinator.errors import RequestError
from coordinator.gateways.consul.blocking import Answer, LongList
from coordinator.gateways.consul.calls import Call, Route, marked, reply
from coordinator.gateways.consul.entries import (
    ENTRY_OVERHEAD_BYTES,
    LIST_LENGTH_MAX,
    Entries,
    no_session,
    read,
)
from coordinator.gateways.consul.errors import ConsulError
from coordinator.gateways.consul.holders import Holders
from coordinator.gateways.consul.session_ids import session_in
from coordinator.node.serving import lock_wait
from coordinator.state.commands import (
    EntryDelete,
    EntryPut,
    EntryTxn,
    Put,
    Range,
    Selector,
    Verb,
    Write,
)
from coordinator.state.model import Access, KeyValue
from coordinator.state.results import EntriesResult, Problem
from coordinator.state.view import with_prefix
from coordinator_common.refusals import LOCKS_WAIT

SEMAPHORE_FLAGS = 0xE0F69A2BAA414DE0
"""The flags of the key of a semaphore's contender. Unlike a lock, Go's client gives up if it can't acquire that key."""

_key = attrgetter("key")
_session = attrgetter("session")


async def get(call: Call) -> web.Response:
    entries = Entries(call)
    if call.has("keys") or call.has("recurse"):
        selector = with_prefix(entries.key_of(_name(call, prefix=True)))
        listing = _Listing(call, entries, selector)
        response = await call.query(listing.names if call.has("keys") else listing.values)
        return marked(response, filtered=call.node.rights.missing(Range(selector)) is not None)
    key = entries.key_of(_name(call))
    keys = (Selector(key),)

    def look() -> Answer:
        state = call.node.state
        kv = state.get(key)
        if kv is None:
            changed = max(state.deleted_at(keys[0]), 1)
            return Answer(None, index=state.revision, changed=changed, keys=keys, status=404)
        holders = Holders([kv.session], delayed=True) if kv.session else None
        found = partial(Answer, index=kv.mod_revision, keys=keys, holders=holders)
        if call.has("raw"):
            return found(kv.value, content_type="text/plain")
        return found([entries.entry_of(kv)])

    return await call.query(look)


class _Listing:
    """Lists the keys that have a prefix and that the caller may read."""

    def __init__(self, call: Call, entries: Entries, selector: Selector) -> None:
        call.node.require_user()
        call.node.note_if_hidden(selector)
        self._call = call
        self._entries = entries
        self._selector = selector

    def values(self) -> Answer:
        parts = self._readable(self._selector)
        if self._are_many(parts):
            raise _too_many()
        kvs = self._all(parts)
        return self._answer(self._entries.list_of(kvs) if kvs else None, [*map(_key, kvs)], parts)

    def names(self) -> Answer:
        call, start = self._call, len(self._selector.key)
        separator = (call.text("separator") or call.text("seperator")).encode(errors="replace")
        state, parts = call.node.state, self._readable(self._selector)
        many = self._are_many(parts)
        if many and not separator:
            raise _too_many()
        names = [
            name for part in parts for name in state.names(part, start, separator, LIST_LENGTH_MAX)
        ]
        if len(parts) > 1:
            names = [*dict.fromkeys(names)]
        if len(names) > LIST_LENGTH_MAX:
            raise _too_many()
        head = self._selector.key[len(self._entries.prefix) :]
        size = sum(map(len, names)) + (len(head) + ENTRY_OVERHEAD_BYTES // 4) * len(names)
        document = LongList(names, lambda name: (head + name).decode(errors="replace"), size)
        if many:
            # Finding the last change could hold the event loop, so the index is the current revision.
            return Answer(document, index=state.revision, keys=parts, view=hash(tuple(names)))
        # Listing the root returns an empty list instead of 404 if there are no keys.
        return self._answer(document if names or not call.name else None, names, parts)

    def _readable(self, selector: Selector) -> tuple[Selector, ...]:
        return self._call.node.rights.within(Access.READ, selector)

    def _are_many(self, parts: tuple[Selector, ...]) -> bool:
        counts = (read(self._call.node.state, Range(part, count_only=True)).count for part in parts)
        return sum(counts) > LIST_LENGTH_MAX

    def _all(self, parts: tuple[Selector, ...]) -> list[KeyValue]:
        return [kv for part in parts for kv in read(self._call.node.state, Range(part)).kvs]

    def _sessions(self, parts: tuple[Selector, ...]) -> Iterator[int]:
        """Reads the keys only when it is iterated, which is while this member is stale."""
        yield from map(_session, self._all(parts))

    def _answer(self, document: object, names: list[bytes], parts: tuple[Selector, ...]) -> Answer:
        state = self._call.node.state
        index = max(map(state.changed_at, parts), default=0)
        holders = Holders(self._sessions(parts), delayed=False)
        if not names and index <= state.compacted_revision:
            # History has no key with this prefix. As in Consul, wake the query when any entry is written. Spring Cloud
            # Consul relies on this, because it blocks on its prefixes one after the other. An unused prefix would
            # otherwise delay the updates of the other prefixes by minutes.
            index, parts = state.revision, self._readable(with_prefix(self._entries.prefix))
        status, view = 404 if document is None else 200, hash(tuple(names))
        return Answer(document, index=index, keys=parts, status=status, holders=holders, view=view)


def _too_many() -> ConsulError:
    return ConsulError(413, f"More than {LIST_LENGTH_MAX} keys match: use a longer prefix")


async def put(call: Call) -> web.Response:
    key = Entries(call).key_of(_name(call))
    verb, session = Verb.SET, ""
    match _one_of(call, "cas", "acquire", "release"):
        case "cas":
            verb = Verb.CAS
        case "acquire" | "release" as flag:
            verb, session = Verb.LOCK if flag == "acquire" else Verb.UNLOCK, call.text(flag)
            if not session:
                raise no_session(session)
    flags, index = call.number("flags") or 0, call.number("cas") or 0
    call.node.require(Put(key, b""))
    value = await call.body()
    step = EntryPut(key, value, session_in(session), flags=flags, verb=verb, index=index)
    if verb is Verb.LOCK and flags == SEMAPHORE_FLAGS:
        await lock_wait.hold(call.node, "consul", step)
    problem = await _run(call, step)
    if problem is Problem.NO_SESSION:
        raise no_session(session)
    return reply(problem is None)


async def delete(call: Call) -> web.Response:
    tree = _one_of(call, "recurse", "cas") == "recurse"
    key = Entries(call).key_of(_name(call, prefix=tree))
    step = EntryDelete(with_prefix(key) if tree else Selector(key), index=call.number("cas"))
    return reply(await _run(call, step) is None)


async def _run(call: Call, step: EntryPut | EntryDelete) -> Problem | None:
    try:
        result = (await call.propose(Write(EntryTxn((), (step,))))).result
    except RequestError as error:
        if error.reason != LOCKS_WAIT:
            raise
        return Problem.DELAYED
    assert isinstance(result, EntriesResult)
    return result.problems[0][1] if result.problems else None


def _name(call: Call, *, prefix: bool = False) -> bytes:
    """Returns the entry name in the request's path. With `prefix`, the name may be empty. Raises ConsulError."""
    name = call.name_bytes
    if not (name or prefix):
        raise ConsulError(400, "Missing key name")
    if name.startswith(b"/") or b"//" in name:
        if call.request.method != "GET":
            # Refuse the write. Consul redirects writes too, but clients follow the redirect with a GET, so the write
            # would be lost silently.
            raise ConsulError(400, "Invalid key: it begins with a slash, or has two in a row")
        path = quote(re.sub(b"/+", b"/", b"/v1/kv/" + name))
        query = call.request.rel_url.raw_query_string
        raise ConsulError(301, "Moved Permanently", {"Location": f"{path}?{query}".rstrip("?")})
    return name


def _one_of(call: Call, *flags: str) -> str:
    """Returns the one parameter among `flags` that the request has, or an empty string if it has none."""
    given = [flag for flag in flags if call.has(flag)]
    if len(given) > 1:
        conflict = urlencode([(flag, call.text(flag)) for flag in sorted(given)], errors="replace")
        raise ConsulError(400, f"Conflicting flags: {conflict}")
    return given[0] if given else ""


ROUTES = (Route("GET", "kv/*", get), Route("PUT", "kv/*", put), Route("DELETE", "kv/*", delete))
