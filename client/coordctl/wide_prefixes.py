"""Asks for confirmation if a prefix covers more keys than its user may think.

That is so if it covers all keys, or if it names a folder and also cuts through another name, as /tenants/1 does with
/tenants/10/. The folder need not exist if the cut is inside a word, because a script may run twice.
Without a terminal, only --yes confirms.
"""

import sys

import click

from coordctl import output
from coordinator_client import Client, PermissionDenied, RequestRefused
from coordinator_common.prefixes import prefix_end
from coordinator_common.printing import visible
lazy from coordinator_client import Access
lazy from coordinator_client._sync.core.own_rights import own_rights
lazy from coordinator_common.subtrees.reach import EVERYTHING

yes_option = click.option(
    "-y",
    "--yes",
    is_flag=True,
    is_eager=True,
    help="Confirm a prefix that covers all keys, or that names a folder and also cuts through another name, as /a/1 "
    "does with /a/10/.",
)


def on_terminal() -> bool:
    """Returns whether a prompt is possible, which needs standard input and standard error to be terminals."""
    return sys.stdin.isatty() and sys.stderr.isatty()


def confirm(doubt: str, advice: str) -> None:
    """Returns if the user agrees on a terminal. Otherwise raises RequestRefused, or UsageError with the advice."""
    if not on_terminal():
        raise click.UsageError(visible(f"{doubt}, so nothing was changed. {advice}"))
    if not click.confirm(visible(f"{doubt}. Go on?"), err=True):
        raise RequestRefused("nothing was changed")


def confirm_all_keys(prefix: bytes) -> None:
    """Asks for confirmation if the prefix covers all keys."""
    if prefix in EVERYTHING:
        confirm(
            f"the prefix '{prefix.decode()}' covers all keys",
            "Is a shell variable unset? If you mean all keys, add --yes.",
        )


class Cut:
    """Finds out from the keys with a prefix whether it names a folder and also cuts through another name."""

    def __init__(self, prefix: bytes) -> None:
        self._prefix = prefix
        self.is_possible = prefix[-1:] not in b"/"
        self._is_folder = False
        self._other = self._cut_word = b""

    def note(self, key: bytes) -> None:
        """Takes account of a key that starts with the prefix."""
        if self.is_possible:
            name, slash, _ = key[len(self._prefix) :].partition(b"/")
            if name:
                self._other = self._other or self._prefix + name + slash
                if slash and (self._prefix[-1:] + name[:1]).isalnum():
                    self._cut_word = self._cut_word or self._prefix + name + slash
            elif slash:
                self._is_folder = True

    def confirm(self) -> None:
        """Asks for confirmation if there are keys in the folder and beside it, or if a word of a name is cut."""
        if other := self._other if self._is_folder else self._cut_word:
            _confirm_cut(self._prefix, f"also covers {output.key(other)}")


def confirm_cut(client: Client, prefix: bytes) -> None:
    """Asks for confirmation if, in the cluster, the prefix names a folder and also cuts through another name."""
    cut = Cut(prefix)
    if not cut.is_possible:
        return
    folder, after = prefix + b"/", prefix + b"0"
    try:
        for start, end in (folder, after), (prefix + b"\0", folder), (after, prefix_end(prefix)):
            found = client.range(start, range_end=end, limit=1, keys_only=True).kvs
            if found:
                cut.note(found[0].key)
    except PermissionDenied:
        # A user who may not write these keys either is better served by the cluster's refusal.
        if own_rights(client._connection, None).allow(Access.WRITE, prefix, prefix=True):
            _confirm_cut(prefix, "may cover other names too, which you have no right to read")
    else:
        cut.confirm()


def _confirm_cut(prefix: bytes, finding: str) -> None:
    folder = output.key(prefix + b"/")
    confirm(
        f"besides the folder {folder}, the prefix {output.key(prefix)} {finding}",
        f"Write {folder} for that folder alone, or add --yes for all keys with the prefix.",
    )
