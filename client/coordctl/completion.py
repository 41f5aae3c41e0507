"""Completes keys, services, instances and members in the shell, with names that it fetches from the cluster."""

import functools
import logging
import os
import re
import shlex
from collections.abc import Callable, Iterable
from time import monotonic

import click
from click.shell_completion import BashComplete, CompletionItem

from coordctl.options import options
from coordctl.service_names import service_names
from coordinator_client import Client, errors
from coordinator_common.printing import spell_key

TIMEOUT_S = 1.0
"""The timeout of each call, and the time after which no further page of keys is fetched."""
KEYS_MAX = 200
"""The maximum number of keys and folders that are offered."""

Find = Callable[[Client, click.Context, str], Iterable[str]]
Complete = Callable[[click.Context, click.Parameter, str], list[str]]


def _from_cluster(find: Find) -> Complete:
    """Turns `find` into a `shell_complete` callback that never prompts for a password, and ignores errors."""

    @functools.wraps(find)
    def complete(context: click.Context, parameter: click.Parameter, typed: str) -> list[str]:
        logging.disable()
        try:
            with context.scope(cleanup=False):
                options().timeout_s = min(options().timeout_s, TIMEOUT_S)
                with options().connect(may_ask=False) as client:
                    return [name for name in find(client, context, typed) if name.startswith(typed)]
        except errors.CoordinatorError, OSError:
            return []
        finally:
            logging.disable(logging.NOTSET)

    return complete


@_from_cluster
def keys(client: Client, context: click.Context, typed: str) -> Iterable[str]:
    """Returns the keys that begin with `typed`, each cut off after the next slash, as in file name completion."""
    prefix, ends_at = os.fsencode(typed), monotonic() + TIMEOUT_S
    found: dict[bytes, bytes] = {}  # Maps each candidate to the first key that starts with it.
    after, more = b"", True
    # Group the keys into folders here, instead of passing a delimiter to the node. With a delimiter, the node would
    # count all children of the folder, however many there are.
    while more and len(found) < KEYS_MAX and not (found and monotonic() > ends_at):
        page = client.range(
            prefix, prefix=True, keys_only=True, local=True, limit=KEYS_MAX, start_after=after
        )
        for kv in page.kvs:
            end = kv.key.find(b"/", len(prefix) or 1) + 1
            found.setdefault(kv.key[:end] if end else kv.key, kv.key)
            # Skips the rest of a folder.
            after = max(kv.key, kv.key[:end] + b"\xff") if end else kv.key
        more = page.more
    # A shell inserts the common prefix of all candidates, plus a space if there is only one. In two cases that would be
    # wrong, and an extra candidate prevents it. If the list is incomplete, the missing keys may not share its common
    # prefix. If the only candidate is a folder, the user wants to type on without a space.
    if more:
        found[prefix] = prefix
    elif len(found) == 1:
        found |= {key: key for key in found.values()}
    # Leave out keys that need escaping, because they can't be passed to the shell.
    return [text for key in found if (text := spell_key(key)).encode() == key]


@_from_cluster
def services(client: Client, context: click.Context, typed: str) -> Iterable[str]:
    """Returns the name under which each service was registered.

    If that name does not start with `typed`, the service's portable (normalized) name is returned instead.
    """
    names = service_names(client, local=True)
    found = client.services(local=True) if names.visible is None else names.visible
    return [names[each] if names[each].startswith(typed) else each for each in found]


@_from_cluster
def instances(client: Client, context: click.Context, typed: str) -> Iterable[str]:
    """Returns the instance ids of the service that was already typed on the command line."""
    return [each.id for each in client.instances(context.params["service"] or "", local=True)]


@_from_cluster
def members(client: Client, context: click.Context, typed: str) -> Iterable[str]:
    """Returns the names of the members."""
    return [each.name for each in client.members()]


class Bash(BashComplete):
    """Completion for bash that quotes what it inserts.

    Unlike click's own completion, it does not split words at colons, so endpoints such as host:port stay whole.
    """

    source_template = """\
%(complete_func)s() {
    local type value
    while IFS=, read -r type value || [[ $type ]]; do
        case $type in
            dir) compopt -o dirnames ;;
            file) compopt -o default ;;
            plain) COMPREPLY+=("$value") ;;
        esac
    done < <(env %(complete_var)s=bash_complete _TYPED_LINE="${COMP_LINE:0:COMP_POINT}" _TYPED_END="$2" "$1")
}
complete -o nosort -F %(complete_func)s %(prog_name)s
"""

    def complete(self) -> str:
        line = os.environ.get("_TYPED_LINE")
        if line is None:
            # The shell has loaded click's completion script instead of ours.
            return super().complete()
        for quote in ("", "'", '"'):
            try:
                # Append a dot, so that the last word survives the split even if it is empty.
                _, *words, last = shlex.split(f"{line}.{quote}")
            except ValueError:
                continue
            typed = last[:-1]
            items = self.get_completions(words, typed)
            if typed.startswith("-") and "=" in typed:
                typed = typed.partition("=")[2]
            return "\n".join(self._line_of(item, typed, quote) for item in items)
        return ""

    def _line_of(self, item: CompletionItem, typed: str, quote: str) -> str:
        """Formats a candidate for bash, which replaces only the part of a word after a colon or an open quote."""
        rest = str(item.value)[len(typed) :]
        escaped = re.sub(r"[^\w/.,:=@%+-]", lambda found: f"{quote}\\{found[0]}{quote}", rest)
        return f"{item.type},{os.environ.get('_TYPED_END', '')}{escaped}"
