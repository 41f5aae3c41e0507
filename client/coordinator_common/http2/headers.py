"""Decodes, validates and caches HTTP/2 header blocks (RFC 9113, sections 8.2 and 8.3)."""

import contextlib
import re
from collections.abc import Callable, Sequence

from coordinator_common.http2.errors import HeaderListTooLarge, Malformed
from coordinator_common.http2.events import Block, Field
from coordinator_common.http2.header_compression import Decoder
from coordinator_common.http2.limits import Http2Limits


class BlockReader:
    """Reads all header blocks of a connection, in order.

    While HPACK's dynamic table does not change, equal bytes decode to equal fields, so the result is cached by its
    bytes. Blocks that change the table are not cached, and clear the cache.
    """

    __slots__ = (
        "_cache_entries_max",
        "_cache_size_bytes",
        "_cache_size_bytes_max",
        "_checker",
        "_decoder",
        "_heads",
        "_trailers",
    )

    def __init__(self, limits: Http2Limits) -> None:
        self._decoder = Decoder(limits.header_list_size_bytes_max)
        self._checker = FieldChecker()
        # The cached blocks, by their bytes. Trailers have their own cache, because other rules apply to them.
        self._heads: dict[bytes, Block] = {}
        self._trailers: dict[bytes, Block] = {}
        self._cache_size_bytes = 0
        self._cache_entries_max = limits.block_cache_entries_max
        self._cache_size_bytes_max = limits.block_cache_size_bytes_max

    def allow(self, table_size_bytes: int) -> None:
        """Sets the largest dynamic table that the peer may use; see `Decoder.allow`."""
        self._decoder.allow(table_size_bytes)

    def read_request(self, raw: bytes) -> Block:
        """Returns the headers of a request; raises `Malformed`, `HeaderListTooLarge` or `ConnectionFailure`."""
        return self._heads.get(raw) or self._read(raw, self._heads, self._checker.make_request)

    def read_response(self, raw: bytes) -> Block:
        """Returns the headers of a response; raises the same as `read_request`."""
        return self._heads.get(raw) or self._read(raw, self._heads, self._checker.make_response)

    def read_trailers(self, raw: bytes) -> Block:
        """Returns trailers; raises the same as `read_request`."""
        return self._trailers.get(raw) or self._read(
            raw, self._trailers, self._checker.make_trailers
        )

    def skip(self, raw: bytes) -> None:
        """Decodes a block only to keep the dynamic table up to date; raises `ConnectionFailure`."""
        with contextlib.suppress(Malformed, HeaderListTooLarge):
            self.read_trailers(raw)

    def _read(
        self, raw: bytes, cache: dict[bytes, Block], make: Callable[[Sequence[Field]], Block]
    ) -> Block:
        decoder = self._decoder
        changes = decoder.changes
        try:
            fields = decoder.decode(raw)
        finally:
            if decoder.changes != changes:
                self._clear_cache()
        block = make(fields)
        if decoder.changes == changes:
            self._store(raw, block, cache)
        return block

    def _store(self, raw: bytes, block: Block, cache: dict[bytes, Block]) -> None:
        size = len(raw) + sum(len(name) + len(value) + 32 for name, value in block.fields)
        if size > self._cache_size_bytes_max:
            return
        if (
            len(self._heads) + len(self._trailers) >= self._cache_entries_max
            or self._cache_size_bytes + size > self._cache_size_bytes_max
        ):
            self._clear_cache()
        cache[raw] = block
        self._cache_size_bytes += size

    def _clear_cache(self) -> None:
        self._heads.clear()
        self._trailers.clear()
        self._cache_size_bytes = 0


KNOWN_MAX = 128
"""How many validated header fields each connection remembers, so that it need not check them again."""
KNOWN_SIZE_BYTES_MAX = 128
"""The maximum size of a field that is remembered as valid."""

_NAME = re.compile(rb"[!-9;-@\[-~]+")
"""A valid field name: no control characters, spaces, upper case, colons or non-ASCII bytes (section 8.2.1)."""
_TOKEN = re.compile(rb"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
_BAD_VALUE = re.compile(rb"[\0\r\n]|^[ \t]|[ \t]\Z")
_DIGITS = re.compile(rb"[0-9]{1,18}")
_STATUS = re.compile(rb"[1-9][0-9]{2}")
_CONNECTION_FIELDS = frozenset(
    {b"connection", b"proxy-connection", b"keep-alive", b"transfer-encoding", b"upgrade"}
)
_PSEUDO_FIELDS = frozenset({b":method", b":scheme", b":path", b":authority"})


class FieldChecker:
    """Checks the fields of a connection's header blocks; repeated fields are checked once."""

    __slots__ = ("_known", "_targets")

    def __init__(self) -> None:
        self._known: set[Field] = set()
        # Maps each combination of pseudo-header fields that has passed validation to its `:authority` value.
        self._targets: dict[tuple[Field, ...], bytes | None] = {}

    def make_request(self, fields: Sequence[Field]) -> Block:
        """Returns the headers of a request; raises `Malformed` if HTTP forbids them."""
        count = 0
        for name, _ in fields:
            if name[:1] != b":":
                break
            count += 1
        target = tuple(fields[:count])
        if target in self._targets:
            host = self._targets[target]
        else:
            host = _check_target(target)
            if sum(len(name) + len(value) for name, value in target) <= KNOWN_SIZE_BYTES_MAX:
                if len(self._targets) >= KNOWN_MAX:
                    self._targets.clear()
                self._targets[target] = host
        length = self._check(fields, count, host)
        return Block(tuple(fields), length)

    def make_response(self, fields: Sequence[Field]) -> Block:
        """Returns the headers of a response; raises `Malformed` if HTTP forbids them."""
        name, value = fields[0] if fields else (b"", b"")
        # HTTP/2 does not allow the status 101 (section 8.6).
        if name != b":status" or not _STATUS.fullmatch(value) or value == b"101":
            raise Malformed
        return Block(tuple(fields), self._check(fields, 1, None), int(value))

    def make_trailers(self, fields: Sequence[Field]) -> Block:
        """Returns trailers; raises `Malformed` if HTTP forbids them."""
        self._check(fields, 0, None)
        return Block(tuple(fields))

    def _check(self, fields: Sequence[Field], start: int, host: bytes | None) -> int:
        """Checks all fields but pseudo-header fields; returns the `content-length`, or -1 if there is none."""
        known = self._known
        length = -1
        for field in fields[start:] if start else fields:
            if field in known:
                continue
            name, value = field
            if not _NAME.fullmatch(name) or _BAD_VALUE.search(value) or name in _CONNECTION_FIELDS:
                raise Malformed
            if name == b"content-length":
                if not _DIGITS.fullmatch(value) or length not in (-1, int(value)):
                    raise Malformed
                length = int(value)
            elif name == b"host":
                # The `host` field must not differ from `:authority` (section 8.3.1).
                if host is not None and value.lower() != host.lower():
                    raise Malformed
            elif name == b"te" and value.lower() != b"trailers":
                raise Malformed
            elif len(name) + len(value) <= KNOWN_SIZE_BYTES_MAX:
                if len(known) >= KNOWN_MAX:
                    known.clear()
                known.add(field)
        return length


def _check_target(target: tuple[Field, ...]) -> bytes | None:
    """Checks pseudo-header fields (sections 8.3.1 and 8.5); returns the value of `:authority`, if present."""
    pseudo = dict(target)
    if len(pseudo) < len(target) or not pseudo.keys() <= _PSEUDO_FIELDS:
        raise Malformed
    if any(_BAD_VALUE.search(value) for value in pseudo.values()):
        raise Malformed
    method = pseudo.get(b":method", b"")
    scheme, path, host = (pseudo.get(name) for name in (b":scheme", b":path", b":authority"))
    if not _TOKEN.fullmatch(method):
        raise Malformed
    if method == b"CONNECT":
        if scheme is not None or path is not None or not host:
            raise Malformed
        return host
    if not scheme or path is None:
        raise Malformed
    if host and b"@" in host and scheme in (b"http", b"https"):
        raise Malformed  # `:authority` must not contain user information.
    whole_server = path == b"*" and method == b"OPTIONS"
    if scheme in (b"http", b"https") and path[:1] != b"/" and not whole_server:
        raise Malformed
    return host
