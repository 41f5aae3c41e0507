"""Which keys an import or a copy may delete because its source lacks them; for `coordctl` and the HTTP API."""

from __future__ import annotations

from dataclasses import dataclass

from coordinator_common.subtrees.items import Item
from coordinator_common.subtrees.kinds import copy_of

EVERYTHING = (b"", b"/")
"""The prefixes that an unset variable of the shell leaves of `$NAME` and `$NAME/`."""


@dataclass
class Coverage:
    """What a file of any format shows about the keys that were exported."""

    stated: bytes | None = None
    """The prefix of which the file says that it has all keys."""
    is_foreign: bool = False
    """The file is one of Consul or etcd."""
    common: bytes | None = None
    """What all items begin with; None: the file has none."""
    copies_keys: bool = False
    """Whether any key is of a kind that is copied."""

    def note(self, item: Item) -> None:
        """Takes the next item of the file into account."""
        self.common = common_start(item.key, item.key if self.common is None else self.common)
        self.copies_keys = self.copies_keys or not (item.is_folder or copy_of(item) is None)

    def reach(
        self, prefix: bytes, selected: bytes | None = None, *, renamed: bool = False
    ) -> bytes | None:
        """Returns the part of a prefix in which keys that the file lacks may be deleted; None: no part.

        `selected`: what the items with the prefix begin with, if the file may have others, too.
        `renamed`: the keys get another prefix, whose neighbours the file knows nothing about.
        """
        stated, common = self.stated, selected if self.common is None else self.common
        if common is None and stated is not None:
            overlap = prefix.startswith(stated) or stated.startswith(prefix)
            return max(prefix, stated, key=len) if overlap else None
        if common is None:
            return None if self.is_foreign or prefix in EVERYTHING else prefix
        selected = selected or common
        if stated is not None and common.startswith(stated):
            covered, vague = max(prefix, stated, key=len), renamed
        elif self.is_foreign:
            covered, vague = max(prefix, _folder_of(common), key=len), renamed
        else:
            covered, vague = _folder_of(selected) if prefix in EVERYTHING else prefix, True
        if vague and covered[-1:] not in b"/":
            return selected[: selected.find(b"/", len(covered)) + 1] or covered
        return covered


def in_consul(name: bytes, consul_prefix: bytes) -> bytes:
    """Returns the key that a name means beside a file of Consul: without a leading slash, it is one of Consul's."""
    return name if name.startswith((b"/", consul_prefix)) else consul_prefix + name


def common_start(key: bytes, other: bytes) -> bytes:
    """Returns what two keys begin with."""
    while not key.startswith(other):
        other = other[:-1]
    return other


def _folder_of(key: bytes) -> bytes:
    return key[: key.rfind(b"/") + 1]
