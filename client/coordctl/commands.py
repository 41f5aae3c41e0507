"""The root command group of `coordctl`."""

import importlib
from collections import UserDict
from typing import Any

import click
from click.shell_completion import add_completion_class

from coordctl.completion import Bash
from coordctl.connection_help import list_names, listed_names
from coordctl.effects import READING
from coordctl.options import ErrorExits, share_options, shared_options
from coordinator_client._version import __version__
from coordinator_common.command_help import GroupByTask
from coordinator_common.command_hints import GroupWithHints
from coordinator_common.commit import with_commit
from coordinator_common.empty_arguments import Guarded

TASKS = {
    "Keys": {
        "put": "keys:put",
        "get": "keys:get",
        "ls": "keys:ls",
        "del": "keys:delete",
        "edit": "editor:edit",
        "watch": "keys:watch",
        "history": "keys:history",
        "undo": "subtrees.undo:undo",
        "txn": "keys:txn",
    },
    "Trees of keys": {
        "cp": "subtrees.commands:cp",
        "mv": "subtrees.commands:mv",
        "diff": "subtrees.commands:diff",
        "export": "subtrees.commands:export",
        "import": "subtrees.commands:import_keys",
        "du": "sizes:du",
    },
    "Services": {
        "register": "services:register",
        "deregister": "services:deregister",
        "services": "services:services",
        "subscribers": "subscribers:subscribers",
        "drain": "services:drain",
        "maintenance": "services:maintenance",
        "dismiss": "services:dismiss",
        "machine": "machines:machine",
        "proxies": "services:proxies",
        "xds": "xds:xds",
    },
    "Configuration and flags": {
        "config": "config:config",
        "flag": "flags:flag",
    },
    "Locks and sessions": {
        "lock": "locks:lock",
        "locks": "lock_list:locks",
        "session": "sessions:session",
    },
    "Messages": {
        "publish": "channels:publish",
        "subscribe": "channels:subscribe",
        "channels": "channels:list_channels",
        "webhook": "webhooks:webhook",
    },
    "Connecting": {
        "context": "contexts:context",
        "login": "accounts:login",
        "logout": "accounts:logout",
    },
    "Access and quotas": {
        "access": "access.commands:access",
        "auth": "accounts:auth",
        "user": "accounts:user",
        "role": "accounts:role",
        "token": "tokens:token",
        "cert": "certificates:cert",
        "audit": "audit:audit",
        "quota": "quotas:quota",
        "top": "quotas:top",
    },
    "Cluster": {
        "status": "health:status",
        "doctor": "health:doctor",
        "members": "cluster:members",
        "member": "cluster:member",
        "move-leader": "cluster:move_leader",
        "snapshot": "cluster:snapshot",
        "upgrade": "cluster:upgrade",
    },
}
"""The location of each command as `module:function`. The commands are grouped by their headings in the help."""
PARTS = {
    "config": (
        "config_set:set_properties",
        "config_files.commands:push",
        "config_files.commands:pull",
        "config_history:history",
        "config_history:diff",
        "config_history:rollback",
        "config_sealing:keygen",
        "config_reseal:reseal",
        "config_run:run",
    )
}
"""Subcommands that are defined outside their group's module, by the name of the group."""


def _load(place: str) -> Any:
    module, _, function = place.partition(":")
    return getattr(importlib.import_module(f"coordctl.{module}"), function)


class _Commands(UserDict[str, Any]):
    """Imports each command on first use, because importing all commands takes longer than running most of them."""

    def __getitem__(self, name: str) -> Any:
        if isinstance(place := self.data[name], str):
            command = _load(place)
            for part in PARTS.get(name, ()):
                command.add_command(_load(part))
            share_options(root, command)
            list_names(command)
            self.data[name] = command
        return self.data[name]


class _Program(Guarded, GroupByTask, GroupWithHints, ErrorExits):
    """The root command group."""

    tasks = TASKS
    reading = READING

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        click.Command.format_options(self, ctx, formatter)
        # The names of the connection options can't be an epilog here, as all below "Commands" is taken for a command.
        formatter.write_paragraph()
        formatter.write_text(listed_names(self))
        self.format_commands(ctx, formatter)


add_completion_class(Bash)


@click.group(
    cls=_Program,
    commands=_Commands(entry for task in TASKS.values() for entry in task.items()),
    context_settings={"help_option_names": ["-h", "--help"]},
)
@click.version_option(with_commit(__version__), prog_name="coordctl")
@shared_options
def root() -> None:
    """Works with a Coordinator cluster: keys, configuration, channels, flags, locks, services, users, members.

    Exit codes: 0 success, 1 failed, 2 invalid command line or request, 3 not found, 4 unavailable (nothing was
    changed), 5 outcome unknown (the write may or may not have been applied), 6 skipped by `lock --hold-at-least`.
    """
