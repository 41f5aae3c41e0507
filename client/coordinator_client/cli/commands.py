"""The command group `coordctl`."""

from __future__ import annotations

import importlib
from collections import UserDict
from typing import Any

import click
from click.shell_completion import add_completion_class

from coordinator_client._shared.commit import with_commit
from coordinator_client._version import __version__
from coordinator_client.cli.completion import Bash
from coordinator_client.cli.options import ErrorExits, prefer_own, shared_options

COMMANDS = {
    "put": "keys:put",
    "get": "keys:get",
    "ls": "keys:ls",
    "del": "keys:delete",
    "undo": "subtrees.undo:undo",
    "edit": "editor:edit",
    "du": "sizes:du",
    "watch": "keys:watch",
    "history": "keys:history",
    "txn": "keys:txn",
    "export": "subtrees.commands:export",
    "import": "subtrees.commands:import_keys",
    "cp": "subtrees.commands:cp",
    "mv": "subtrees.commands:mv",
    "diff": "subtrees.commands:diff",
    "config": "config:config",
    "publish": "channels:publish",
    "subscribe": "channels:subscribe",
    "channels": "channels:list_channels",
    "flag": "flags:flag",
    "webhook": "webhooks:webhook",
    "session": "sessions:session",
    "lock": "locks:lock",
    "register": "services:register",
    "services": "services:services",
    "subscribers": "subscribers:subscribers",
    "proxies": "services:proxies",
    "drain": "services:drain",
    "maintenance": "services:maintenance",
    "deregister": "services:deregister",
    "dismiss": "services:dismiss",
    "machine": "machines:machine",
    "xds": "xds:xds",
    "context": "contexts:context",
    "login": "accounts:login",
    "logout": "accounts:logout",
    "user": "accounts:user",
    "role": "accounts:role",
    "token": "tokens:token",
    "cert": "certificates:cert",
    "auth": "accounts:auth",
    "quota": "quotas:quota",
    "top": "quotas:top",
    "status": "health:status",
    "doctor": "health:doctor",
    "members": "cluster:members",
    "member": "cluster:member",
    "move-leader": "cluster:move_leader",
    "upgrade": "cluster:upgrade",
    "snapshot": "cluster:snapshot",
    "audit": "audit:audit",
}
"""The module and the function of each command."""
PARTS = {
    "config": (
        "config_files.commands:push",
        "config_files.commands:pull",
        "config_history:history",
        "config_history:diff",
        "config_history:rollback",
    )
}
"""Commands of a group that other modules define."""


def _load(place: str) -> Any:
    module, _, function = place.partition(":")
    return getattr(importlib.import_module(f"coordinator_client.cli.{module}"), function)


class _Commands(UserDict[str, Any]):
    """Imports a command when it is used, as all of them together take longer than most do their work."""

    def __getitem__(self, name: str) -> Any:
        if isinstance(place := self.data[name], str):
            command = _load(place)
            for part in PARTS.get(name, ()):
                command.add_command(_load(part))
            prefer_own(command)
            self.data[name] = command
        return self.data[name]


add_completion_class(Bash)


@click.group(
    cls=ErrorExits,
    commands=_Commands(COMMANDS),
    context_settings={"help_option_names": ["-h", "--help"]},
)
@click.version_option(with_commit(__version__), prog_name="coordctl")
@shared_options
def root() -> None:
    """Works with a Coordinator cluster: keys, configuration, channels, flags, locks, services, users, members.

    Exit codes: 0 success, 1 failed, 2 invalid command line or request, 3 not found, 4 unavailable (nothing was
    changed), 5 outcome unknown (the write may or may not have been applied).
    """
