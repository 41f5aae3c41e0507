"""The command group `coordctl`."""

from __future__ import annotations

import click

from coordinator_client._version import __version__
from coordinator_client.cli import (
    accounts,
    audit,
    channels,
    cluster,
    config,
    config_history,
    contexts,
    flags,
    health,
    keys,
    quotas,
    services,
    sessions,
    tokens,
    webhooks,
)
from coordinator_client.cli.config_files.commands import pull, push
from coordinator_client.cli.options import ErrorExits, prefer_own, shared_options


@click.group(cls=ErrorExits, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(__version__, prog_name="coordctl")
@shared_options
def root() -> None:
    """Works with a Coordinator cluster: keys, configuration, channels, flags, sessions, services, users, members.

    Exit codes: 0 success, 1 failed, 2 invalid command line or request, 3 not found, 4 unavailable (nothing was
    changed), 5 outcome unknown (the write may or may not have been applied).
    """


config.config.add_command(push)
config.config.add_command(pull)

for command in (config_history.history, config_history.diff, config_history.rollback):
    config.config.add_command(command)

for command in (
    keys.put,
    keys.get,
    keys.ls,
    keys.delete,
    keys.watch,
    keys.history,
    keys.txn,
    config.config,
    channels.publish,
    channels.subscribe,
    channels.list_channels,
    flags.flag,
    webhooks.webhook,
    sessions.session,
    services.register,
    services.services,
    services.proxies,
    services.drain,
    services.maintenance,
    services.deregister,
    contexts.context,
    accounts.login,
    accounts.logout,
    accounts.user,
    accounts.role,
    tokens.token,
    accounts.auth,
    quotas.quota,
    quotas.top,
    health.status,
    health.doctor,
    cluster.members,
    cluster.member,
    cluster.move_leader,
    cluster.upgrade,
    cluster.snapshot,
    audit.audit,
):
    prefer_own(command)
    root.add_command(command)
