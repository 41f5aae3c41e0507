"""Says whether a command line of `coordctl` reads, writes or deletes, which decides what an empty --context does."""

import click

from coordinator_client import Delete, Nested, Put
from coordinator_common.empty_arguments import Effect

# fmt: off
READING = (
    "audit", "auth explain", "auth status", "cert list", "channels", "config diff", "config faults", "config history",
    "config list", "config show", "diff", "doctor", "du", "flag evaluate", "flag list", "flag show", "get", "history",
    "locks", "ls", "machine list", "machine show", "member list", "members", "quota list", "role get", "role list",
    "services", "session list", "status", "subscribe", "subscribers", "token list", "top", "user get", "user list",
    "watch", "webhook list", "webhook show", "xds bootstrap",
)
DELETING = (
    "cert revoke", "config rollback", "del", "deregister", "dismiss", "flag delete", "logout", "member remove",
    "member replace", "mv", "quota delete", "role delete", "role revoke", "session close", "token revoke", "undo",
    "user delete", "user revoke", "webhook remove",
)
"""`undo` and `config rollback` are among these commands, because they delete the keys that were created meanwhile."""
# fmt: on
DELETING_WITH = {
    "config pull": "prune",
    "config push": "prune",
    "config rollout": "cancel",
    "config schema": "delete",
    "config set": "unset",
    "cp": "delete",
    "import": "delete",
    "proxies": "off",
}
"""The commands that delete only with a flag, and the name of its parameter."""


def effect_of(context: click.Context) -> Effect:
    """Returns the effect of the command that is running. A command that no table names counts as writing."""
    if (noted := context.meta.get(__name__)) is not None:
        return Effect(noted)
    name = context.command_path.removeprefix(context.find_root().command_path).strip()
    given = context.params
    if name in READING or given.get("dry_run"):
        return Effect.READS
    if name in DELETING or given.get(DELETING_WITH.get(name, "")):
        return Effect.DELETES
    prints = name in ("export", "flag export") and str(given["file"]) == "-"
    return (
        Effect.READS if prints or (name == "proxies" and not given["addresses"]) else Effect.WRITES
    )


def note_transaction(transaction: Nested) -> None:
    """Records that the running command has the effect of this transaction."""
    kinds = _kinds_in(transaction)
    effect = Effect.DELETES if Delete in kinds else Effect.WRITES if Put in kinds else Effect.READS
    click.get_current_context().meta[__name__] = effect


def _kinds_in(operation: object) -> set[type]:
    if not isinstance(operation, Nested):
        return {type(operation)}
    return {kind for each in (*operation.then, *operation.otherwise) for kind in _kinds_in(each)}
