"""Says which command lines of `coordctl` change nothing, and may therefore have empty arguments."""

import click

from coordinator_client import Nested
from coordinator_client._model.operations import only_reads

# fmt: off
READING = (
    "access export",
    "audit", "auth explain", "auth status", "cert list", "channels", "config diff", "config faults", "config history",
    "config list", "config show", "context list", "diff", "doctor", "du", "export", "flag evaluate", "flag export",
    "flag list", "flag show", "get", "history", "locks", "ls", "machine list", "machine show", "member list", "members",
    "quota list", "role get", "role list", "services", "session list", "status", "subscribe", "subscribers",
    "token list", "top", "user get", "user list", "watch", "webhook list", "webhook show", "xds bootstrap",
)
"""The commands that never change a cluster."""
# fmt: on


def changes_nothing(context: click.Context) -> bool:
    """Returns whether the running command only reads, with the arguments that it was given."""
    name = context.command_path.removeprefix(context.find_root().command_path).strip()
    given = context.params
    if name == "proxies":
        return not (given["addresses"] or given["off"])
    return bool(name in READING or given.get("dry_run") or context.meta.get(__name__))


def note_transaction(transaction: Nested) -> None:
    """Records whether the transaction of the running command only reads."""
    click.get_current_context().meta[__name__] = only_reads([transaction])
