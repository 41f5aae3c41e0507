"""Conditional requests (RFC 9110, section 13): the entity tag of a key is the revision of its last write.

For resources other than keys, the entity tag is in the field `etag` of the reply that describes the resource.
"""

import hashlib
import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated

import msgspec
from aiohttp import web

from coordinator.errors import invalid, outdated
from coordinator.state.model import KeyValue

IF_MATCH = ("If-Match",)
ETag = Annotated[
    str,
    msgspec.Meta(
        description="The entity tag of this data. Send it in `If-Match` to make a change fail if the data has "
        "changed since this reply."
    ),
]

_TAG = re.compile(
    r'[ \t,]*(?:(W/)?"([!\x23-\x7e\x80-\U0010ffff]*)"|([0-9]+))[ \t]*(?=,|$)', re.ASCII
)
"""Matches one entity tag in a list. A revision needs no quotes, because nested quotes are awkward in a shell."""


def etag_of(*facts: object) -> str:
    """Returns an entity tag that changes whenever one of the arguments changes."""
    return hashlib.blake2b(msgspec.msgpack.encode(facts), digest_size=12).hexdigest()


def etag_of_keys(kvs: Sequence[KeyValue]) -> str:
    """Returns the entity tag of a set of keys, which consists of their newest revision and the count of keys.

    A write changes the tag by raising the revision, and a deletion changes it by lowering the count.
    """
    return f"{max((kv.mod_revision for kv in kvs), default=0)}-{len(kvs)}"


@dataclass(frozen=True)
class Tags:
    """The value of `If-Match` or `If-None-Match`."""

    strong: frozenset[str]
    weak: frozenset[str]
    every: bool = False
    """Whether the header is `*`, which matches any resource that exists."""

    def match(self, revision: int | str, *, weakly: bool) -> bool:
        """Returns whether a key's revision matches. A missing key has revision 0, and matches the tag `"0"`."""
        if self.every:
            return revision != 0
        tag = str(revision)
        return tag in self.strong or (weakly and tag in self.weak)


def parse_tags(name: str, lines: Sequence[str]) -> Tags | None:
    """Parses the entity tags in all values of a header. Returns None if it is missing. Raises RequestError."""
    if not lines:
        return None
    text = ",".join(lines)
    if text.strip() == "*":
        return Tags(frozenset(), frozenset(), every=True)
    strong, weak, position = set[str](), set[str](), 0
    while (found := _TAG.match(text, position)) is not None:
        (weak if found[1] else strong).add(found[3] if found[2] is None else found[2])
        position = found.end()
    if not position or text[position:].strip(" \t,"):
        raise invalid(name, 'is not a list of entity tags, such as "7", or *')
    return Tags(frozenset(strong), frozenset(weak))


@dataclass(frozen=True)
class Conditions:
    """The parsed `If-Match` and `If-None-Match` headers of a request."""

    match: Tags | None
    none_match: Tags | None

    @staticmethod
    def of(request: web.Request) -> Conditions:
        """Returns the conditions in the headers of a request. Raises RequestError."""
        headers = request.headers
        return Conditions(
            parse_tags("If-Match", headers.getall("If-Match", ())),
            parse_tags("If-None-Match", headers.getall("If-None-Match", ())),
        )

    def __bool__(self) -> bool:
        return self.match is not None or self.none_match is not None

    @property
    def only_revision(self) -> int | None:
        """The only revision at which the conditions allow a write, or None if they don't name exactly one.

        0 means that the key must not exist.
        """
        match, none_match = self.match, self.none_match
        if match is None:
            return 0 if none_match is not None and none_match.every else None
        if match.every or len(match.strong) != 1:
            return None
        (tag,) = match.strong
        return int(tag) if tag.isascii() and tag.isdigit() and len(tag) < 19 else None

    def matches(self, revision: int) -> bool:
        """Returns whether `If-Match` holds for a key's revision, which is 0 if the key does not exist."""
        return self.match is None or self.match.match(revision, weakly=False)

    def require(self, etag: int | str) -> None:
        """Raises RequestError unless `If-Match` is missing, or allows this entity tag or revision."""
        if self.match is not None and not self.match.match(etag, weakly=False):
            raise outdated()

    def known(self, revision: int | str) -> bool:
        """Returns whether `If-None-Match` names this revision or tag, which means that the client has the value."""
        return self.none_match is not None and self.none_match.match(revision, weakly=True)

    def known_within(self, first: int, last: int) -> bool:
        """Returns whether `If-None-Match` names any revision from `first` to `last`.

        Use this for a value that was the same at all of those revisions.
        """
        tags = self.none_match
        named = () if tags is None else (*tags.strong, *tags.weak)
        numbers = (int(tag) for tag in named if tag.isascii() and tag.isdigit() and len(tag) < 19)
        return self.known(first) or any(first <= number <= last for number in numbers)

    def allow(self, revision: int) -> bool:
        """Returns whether both headers allow a write to a key that is at this revision."""
        return self.matches(revision) and not self.known(revision)
