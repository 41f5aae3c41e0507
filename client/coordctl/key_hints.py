"""Tells the user of `get`, `del` and `ls` about keys that they miss only because of a leading slash or of --prefix.

A hint is never worth an error or a long wait. It asks only for keys that the user may read, so that the audit log
records no denial, and each request asks for a single key. Only a terminal gets hints about a missing key, because
scripts poll for keys.
"""

import contextlib
import shlex
from collections.abc import Iterator
from functools import partial
from itertools import islice

import click

from coordctl import output
from coordctl.options import connection_words, options, print_error
from coordinator_client import Access, Client, CoordinatorError
from coordinator_client._sync.core.own_rights import NO_END, OwnRights, own_rights
from coordinator_common import standard_streams

TIMEOUT_S = 0.5
"""The longest time that one request for a hint may take."""
RANGES_MAX = 8
"""The most key ranges of a user's permissions that `ls` searches."""
BEFORE_SLASH, AFTER_SLASH = (b"\0", b"/"), (b"0", NO_END)


def mention_similar_key(
    client: Client, key: bytes, *, prefix: bool, revision: int = 0, local: bool = False
) -> None:
    """Mentions what the user may have meant by a KEY that was not found. The hint follows the command's own error."""
    if not (key and standard_streams.errors_on_terminal()):
        return
    timeout_s = min(TIMEOUT_S, options().timeout_s)
    read = partial(client.range, limit=1, keys_only=True, revision=revision, local=local)
    with contextlib.suppress(CoordinatorError):
        rights = own_rights(client._connection, timeout_s)
        for other, as_prefix in _similar(key, prefix):
            allowed = other and rights.allow(Access.READ, other, prefix=as_prefix)
            if allowed and read(other, prefix=as_prefix, timeout_s=timeout_s).kvs:
                exists = "there are keys that start with" if as_prefix else "there is a key"
                hint = f"{exists} {output.key(other)}"
                if other.startswith(b"/") != key.startswith(b"/"):
                    hint += f", {'without' if key.startswith(b'/') else 'with'} a leading slash"
                if as_prefix and (not prefix or key.endswith(b"*")):
                    hint += f"; for all of them, give {output.key(other)} with --prefix"
                click.get_current_context().find_root().call_on_close(partial(print_error, hint))
                return


def _similar(key: bytes, prefix: bool) -> Iterator[tuple[bytes, bool]]:
    """Yields the keys that the user may have meant, the likeliest first, each with whether it is a prefix."""
    other = key[1:] if key.startswith(b"/") else b"/" + key
    yield other, prefix
    for each in filter(None, (key, other)):
        if each.endswith(b"*"):
            yield each.rstrip(b"*"), True
        elif not prefix:
            # The final slash keeps a user who follows the hint for /app from deleting /apple.
            yield each.removesuffix(b"/") + b"/", True


def mention_keys_without_slash(client: Client, *, revision: int, local: bool) -> None:
    """Says so if there are keys that don't begin with a slash, which a listing of / leaves out."""
    timeout_s = min(TIMEOUT_S, options().timeout_s)
    read = partial(client.range, limit=1, keys_only=True, revision=revision, local=local)
    with contextlib.suppress(CoordinatorError):
        rights = own_rights(client._connection, timeout_s)
        for start, end in islice(_ranges_without_slash(rights), RANGES_MAX):
            for kv in read(start, range_end=end, timeout_s=timeout_s).kvs:
                hint = f"keys without a leading slash, such as {output.key(kv.key)}, are not listed"
                if rights.allow(Access.READ, b"", prefix=True):
                    words = ["coordctl", "get", "", "--prefix", "--keys-only", *connection_words()]
                    hint += f"; to list all keys: {shlex.join(words)}"
                print_error(hint)
                return


def _ranges_without_slash(rights: OwnRights) -> Iterator[tuple[bytes, bytes]]:
    """Yields the start and the end of each range of readable keys that don't begin with a slash."""
    for each in rights.permissions:
        if each.access is Access.WRITE:
            continue
        for first, last in (BEFORE_SLASH, AFTER_SLASH):
            ends = [end for end in (each.range_end or each.key + b"\0", last) if end != NO_END]
            start, end = max(each.key, first), min(ends, default=NO_END)
            if end == NO_END or start < end:
                yield start, end
