"""The command `coordinator`: runs a node, and works on the data folders of stopped nodes."""

from __future__ import annotations

import errno
import importlib.util
import os
import sys
from pathlib import Path
from typing import Any

import click

from coordinator import __version__
from coordinator.config import Config
from coordinator.errors import ConfigError, FatalError
from coordinator.settings import load
from coordinator_client.printing import visible
from coordinator_client.quick_imports import quick_imports
from coordinator_client.standard_streams import drop_output, open_missing

# grpc reads this when it is imported. Its own log messages would only repeat our errors.
os.environ.setdefault("GRPC_VERBOSITY", "NONE")

EXIT_FAILED = 1
EXIT_USAGE = 2
SWITCH_INTERVAL_S = 0.0005
"""How long a thread that encodes a snapshot may block the event loop: a tenth of Python's default."""

UNUSED_EXTRAS = ("cryptography", "rich")
"""PySyncObj and structlog import these if they can, for their own encryption and tracebacks. A node uses neither
feature; with TLS, it imports cryptography later.
"""

COMMANDS = {
    "certs": "coordinator.certificates.command:certs",
    "cluster": "coordinator.localcluster.command:cluster",
    "export-etcd": "coordinator.migration.command:export_etcd",
    "force-new-cluster": "coordinator.recovery.command:force_command",
    "import-etcd": "coordinator.migration.command:import_etcd",
    "inspect": "coordinator.recovery.command:inspect_command",
    "restore": "coordinator.recovery.command:restore_command",
}
"""Commands that are imported when they are used, because most of them take long to import."""


class Program(click.Group):
    """The command group. It prints errors as one line, and exits with the matching code."""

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
            sys.exit(EXIT_USAGE)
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


def _show_version(context: click.Context, _: click.Parameter, wanted: bool) -> None:
    if not wanted or context.resilient_parsing:
        return
    module = importlib.util.find_spec("coordinator.state.keyspace")
    plain = module is None or str(module.origin).endswith(".py")
    click.echo(f"coordinator, version {__version__} ({'plain Python' if plain else 'compiled'})")
    context.exit()


@click.group(cls=Program, context_settings={"help_option_names": ["-h", "--help"]})
@click.option(
    "--version",
    is_flag=True,
    expose_value=False,
    is_eager=True,
    callback=_show_version,
    help="Show the version, and whether the node runs compiled modules.",
)
def main() -> None:
    """Runs a node of a Coordinator cluster, and inspects, restores and migrates its data."""
    open_missing()


@main.command("serve")
@click.option("--config", "file", metavar="FILE", help="TOML file with settings.")
@click.option("--name", help="Name of this node.  [default: n1]")
@click.option("--data-dir", help="Folder for journal and snapshots.  [default: coordinator-data]")
@click.option(
    "--client-address",
    help="host:port where the node listens for clients.  [default: 127.0.0.1:2379]",
)
@click.option(
    "--peer-address",
    help="host:port where the node listens for other nodes.  [default: 127.0.0.1:2380]",
)
@click.option(
    "--cluster",
    help="The first nodes with their peer addresses, name=host:port,...  [default: a cluster of one]",
)
@click.option(
    "--join",
    help="Instead of --cluster: client addresses of a running cluster to which this node was added.",
)
@click.option(
    "--join-secret",
    help="What `coordctl member add` printed, if the cluster has users.  [default: none]",
)
@click.option(
    "--cluster-token",
    help="Separates clusters whose nodes have the same names; must be the same on all the first "
    "nodes.  [default: coordinator]",
)
@click.option(
    "--tls-cert-file",
    help="Certificate of this node (PEM). With a certificate and key, clients must use TLS.",
)
@click.option("--tls-key-file", help="Private key of the certificate (PEM).")
@click.option(
    "--tls-client-ca-file",
    help="Certificate authorities (PEM); clients need a certificate signed by one of them.",
)
@click.option(
    "--tls-join-ca-file",
    help="Certificate authorities (PEM) of the nodes at --join.  [default: those of "
    "--tls-client-ca-file, or the public ones]",
)
@click.option(
    "--tls-optional",
    is_flag=True,
    default=None,
    help="Also accept clients without TLS, while a running cluster changes to it.",
)
@click.option(
    "--peer-tls-cert-file",
    help="Certificate of this node for other nodes (PEM). With it, nodes must use TLS.",
)
@click.option("--peer-tls-key-file", help="Private key of that certificate (PEM).")
@click.option(
    "--peer-tls-ca-file",
    help="Certificate authorities (PEM) that sign the certificates of the nodes.",
)
@click.option(
    "--peer-tls-optional",
    is_flag=True,
    default=None,
    help="Also connect to nodes without TLS, while a running cluster changes to it.",
)
@click.option("--grpc-host", help="The gRPC server: front or grpcio.  [default: front]")
@click.option("--http-address", help="A further host:port for HTTP.  [default: none]")
@click.option(
    "--http-names",
    help="Further host names by which browsers may reach this node, name,...  [default: none]",
)
@click.option(
    "--flag-origins",
    help="Sites whose pages may evaluate feature flags, https://shop.example,... or *.  [default: none]",
)
@click.option("--redis-address", help="host:port for Redis clients.  [default: none]")
@click.option("--dns-address", help="host:port for DNS, over UDP and TCP.  [default: none]")
@click.option("--dns-domain", help="DNS domain of the services.  [default: coordinator.]")
@click.option(
    "--dns-forwarders",
    help="Resolvers for names outside of the domain, address:port,...  [default: none]",
)
@click.option(
    "--checks-allowed-networks",
    help="Networks that health checks may connect to, 10.0.0.0/8,...  [default: all]",
)
@click.option(
    "--webhook-networks",
    help="Networks that webhooks may connect to, 10.0.0.0/8,...  [default: none]",
)
@click.option(
    "--refresh-networks",
    help="Networks in which Spring programs are told of new configuration, 10.0.0.0/8,...  [default: none]",
)
@click.option(
    "--login-required",
    is_flag=True,
    default=None,
    help="Only serve clients on this machine until users are set up.",
)
@click.option(
    "--insecure",
    is_flag=True,
    default=None,
    help="Allow addresses that other machines can reach, without encryption or authentication.",
)
@click.option("--audit-log-file", help="File of the audit log.  [default: audit.log in --data-dir]")
@click.option("--log-level", help="debug, info, warning or error.  [default: info]")
@click.option("--log-format", help="text or json.  [default: text]")
@click.option(
    "--force-new-cluster",
    is_flag=True,
    help="Make this node, the last surviving member, the only member of a new cluster. Works once.",
)
def serve_command(file: str | None, force_new_cluster: bool, **flags: Any) -> None:
    """Runs one node until it is interrupted.

    Without options, it is a cluster of one that listens on loopback. Settings also come from the TOML file and from
    environment variables, such as COORDINATOR_NAME and COORDINATOR_DATA_DIR. docs/reference/settings.md lists them all.
    """
    config = load(flags, file=file)
    # Imported late, because it takes long, and errors in the settings should appear at once.
    with quick_imports(without=UNUSED_EXTRAS):
        from coordinator import logs
    logs.configure(config.log_level, config.log_format)
    if force_new_cluster:
        _force_once(config)
    with quick_imports(without=UNUSED_EXTRAS):
        import asyncio

        import uvloop

        from coordinator.server import serve
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    try:
        uvloop.run(serve(config))
    except asyncio.CancelledError:
        sys.exit(EXIT_FAILED)


def _force_once(config: Config) -> None:
    """Converts the data folder to a new cluster, unless that was done before. Raises ConfigError or FatalError."""
    import structlog

    from coordinator.recovery import new_cluster
    from coordinator.recovery.render import new_cluster_lines

    log, folder = structlog.get_logger(), Path(config.data_dir)
    if new_cluster.was_forced(folder):
        log.warning(
            "this data folder was already converted to a new cluster, so --force-new-cluster has no effect; "
            "to convert it again, use the command force-new-cluster",
            data_dir=config.data_dir,
        )
        return
    reborn = new_cluster.force_new_cluster(folder, config.peer_address, name=config.name)
    for line in new_cluster_lines(reborn, config.data_dir):
        log.warning(line)
