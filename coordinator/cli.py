"""The command `coordinator`: runs a node, and works on the data folders of stopped nodes."""

import errno
import importlib
import os
import signal
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from coordinator.errors import ConfigError, DamageError, FatalError, HistoryForked, NotYet
from coordinator.server.gateways import GATEWAYS, SECTIONS
from coordinator.settings.core import Settings
from coordinator.settings.load import PLACES, all_settings, load
from coordinator.version import BUILD
from coordinator_common.command_help import GroupByTask
from coordinator_common.command_hints import GroupWithHints
from coordinator_common.empty_arguments import Guarded, MayBeEmpty
from coordinator_common.printing import visible
from coordinator_common.quick_imports import drop_annotations, quick_imports
from coordinator_common.standard_streams import drop_output, open_missing

# grpcio reads this variable when it is imported. Its own log messages would only repeat our errors.
os.environ.setdefault("GRPC_VERBOSITY", "NONE")

EXIT_FAILED = 1
EXIT_USAGE = 2
SWITCH_INTERVAL_S = 0.0005
"""The interpreter's thread switch interval, a tenth of Python's default.

It limits how long the event loop waits for the GIL while another thread encodes a snapshot.
"""

UNUSED_EXTRAS = ("colorama", "cryptography", "greenlet", "rich")
"""Optional packages that PySyncObj and structlog would import for features that a node does not use.

A node with TLS may still import cryptography later.
"""
_CORE = (
    "access api audit catalog certificates consensus metrics net node serving shares state ways_out"
)
UNANNOTATED = (
    *("aiohttp.", "attr.", "hpack.", "multidict.", "prometheus_client.", "structlog.", "yarl."),
    *(f"coordinator.{each}." for each in _CORE.split()),
    "coordinator_common.http2.",
)
"""The packages whose functions lose their annotations in a node, which saves about 5 MiB.

They must hold no HTTP endpoints and no jobs for worker processes, because the annotations of those are read.
"""

COMMANDS = {
    "agent": "coordinator.agent.command:agent",
    "bridge-consul": "coordinator.tools.bridge.command:bridge_consul",
    "bridge-eureka": "coordinator.tools.bridge.command:bridge_eureka",
    "certs": "coordinator.tools.certs.command:certs",
    "cluster": "coordinator.tools.localcluster.command:cluster",
    "export-consul": "coordinator.tools.migration.command:export_consul",
    "export-etcd": "coordinator.tools.migration.command:export_etcd",
    "export-zookeeper": "coordinator.tools.migration.command:export_zookeeper",
    "force-new-cluster": "coordinator.tools.recovery.command:force_command",
    "import-consul": "coordinator.tools.migration.command:import_consul",
    "import-etcd": "coordinator.tools.migration.command:import_etcd",
    "import-zookeeper": "coordinator.tools.migration.command:import_zookeeper",
    "init": "coordinator.tools.setup.command:init",
    "inspect": "coordinator.tools.recovery.command:inspect_command",
    "regain-root": "coordinator.tools.recovery.regain_root:regain_root",
    "restore": "coordinator.tools.recovery.command:restore_command",
    "salvage": "coordinator.tools.recovery.command:salvage_command",
    "setup": "coordinator.tools.setup.command:setup",
    "systemd": "coordinator.tools.setup.command:systemd",
}
"""Commands that are imported when they are used, because most of them take long to import."""
TASKS = {
    "Running nodes": ("serve", "cluster"),
    "Deploying": ("init", "systemd", "setup", "certs"),
    "Recovery": ("inspect", "restore", "salvage", "force-new-cluster", "regain-root"),
    "Moving from etcd and ZooKeeper": (
        "import-etcd",
        "export-etcd",
        "import-zookeeper",
        "export-zookeeper",
    ),
    "Moving from Consul and Eureka": (
        "import-consul",
        "export-consul",
        "bridge-consul",
        "bridge-eureka",
        "agent",
    ),
}
"""The commands under each heading of the help."""


class Program(Guarded, GroupByTask, GroupWithHints):
    """The command group. It prints errors as one line, and exits with the matching code."""

    tasks = TASKS
    reading = ("certs show", "cluster logs", "cluster status", "inspect")

    def list_commands(self, ctx: click.Context) -> list[str]:
        return sorted([*super().list_commands(ctx), *COMMANDS])

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in COMMANDS:
            return super().get_command(ctx, cmd_name)
        module, _, name = COMMANDS[cmd_name].partition(":")
        with quick_imports():
            command: click.Command = getattr(importlib.import_module(module), name)
        return command

    def invoke(self, ctx: click.Context) -> Any:
        try:
            return super().invoke(ctx)
        except ConfigError as error:
            click.echo(f"coordinator: {visible(str(error))}", err=True)
            sys.exit(EXIT_FAILED if isinstance(error, NotYet) else EXIT_USAGE)
        except FatalError as error:
            stopped = "this node must stop: " if ctx.invoked_subcommand == "serve" else ""
            click.echo(f"coordinator: {stopped}{visible(str(error))}", err=True)
            sys.exit(EXIT_FAILED)

    def main(self, *arguments: Any, **options: Any) -> Any:
        try:
            return super().main(*arguments, **options)
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
            drop_output()
            click.echo(f"coordinator: can't print the result: {error.strerror}", err=True)
            sys.exit(EXIT_FAILED)


@click.group(cls=Program, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(BUILD, message="coordinator, version %(version)s (plain Python)")
def main() -> None:
    """Runs a node of a Coordinator cluster, and inspects, restores and migrates its data."""
    open_missing()
    if os.getpid() == 1:
        # SIGTERM has no default action in the first process of a container.
        signal.signal(signal.SIGTERM, lambda number, _: os._exit(128 + number))
    if sys.platform == "linux":
        # Unblock SIGTERM, which the container image's entry point blocks until this process can handle it.
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGTERM})


def _setting_flags(command: Callable[..., None]) -> Callable[..., None]:
    """Adds an option for each setting that has a flag. Values are validated later, like those from other sources."""
    for setting in reversed(all_settings(SECTIONS).values()):
        if setting.flag:
            is_flag = isinstance(setting.default, bool)
            default = f"  [default: {setting.default_text}]" if setting.default else ""
            command = click.option(
                setting.flag,
                is_flag=is_flag,
                type=None if is_flag or setting.name in PLACES else MayBeEmpty(),
                default=None,
                metavar=None if is_flag else setting.metavar,
                help=setting.help + default,
            )(command)
    return command


@main.command("serve")
@click.option("--config", "file", metavar="FILE", help="TOML file with settings.")
@_setting_flags
@click.option(
    "--force-new-cluster",
    is_flag=True,
    help="Make this node, the last surviving member, the only member of a new cluster. The flag works only once: it "
    "is ignored if this node was started with it before, or if `coordinator force-new-cluster` has already "
    "converted the data folder. It is also ignored at the first start after a restore.",
)
def serve_command(file: str | None, force_new_cluster: bool, **flags: Any) -> None:
    """Runs one node until it is interrupted.

    Without options, the node forms a single-node cluster and listens on loopback. Settings also come from the TOML file
    and from environment variables, such as COORDINATOR_NAME and COORDINATOR_DATA_DIR. docs/reference/settings.md lists
    them all.

    SIGHUP reloads the certificates. docs/reference/signals.md lists the other signals.
    """
    settings = load(flags, file=file, sections=SECTIONS)
    # Imported late, because it takes long, and errors in the settings should appear at once.
    with quick_imports(without=UNUSED_EXTRAS):
        from coordinator.server import logs

        drop_annotations(UNANNOTATED)
    logs.configure(settings.log_level, settings.log_format)
    try:
        if force_new_cluster:
            from coordinator.tools.recovery.force_flag import force_once

            force_once(settings)
        _run(settings)
    except (DamageError, HistoryForked) as error:
        from coordinator.tools.recovery.advice import advised

        raise advised(error, Path(settings.data_dir), settings) from error


def _run(settings: Settings) -> None:
    with quick_imports(without=UNUSED_EXTRAS):
        import asyncio

        import uvloop

        from coordinator.net.outbound.tls import import_aiohttp_without_authorities

        import_aiohttp_without_authorities()
        from coordinator.server.server import serve

        drop_annotations(UNANNOTATED)
        for gateway in GATEWAYS:
            if gateway.is_on(settings):
                gateway.load()
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    try:
        uvloop.run(serve(settings))
    except asyncio.CancelledError:
        sys.exit(EXIT_FAILED)
