"""The commands `coordinator import-etcd` and `coordinator export-etcd`."""

from __future__ import annotations

import asyncio
import signal
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import click

from coordinator.net.naming import split_address
from coordinator_client._shared.printing import visible
from coordinator_client._shared.tls import Secured, Tls, secured
from coordinator_client.errors import InvalidArgument

if TYPE_CHECKING:  # loaded by every node, so it should not import gRPC
    from coordinator.tools.migration.mirror import Report

EXIT_FAILED = 1
DEFAULT = "127.0.0.1:2379"
Side = tuple[str, list[str], Secured | None]
"""The source or the target: its name in messages, its endpoints, and its TLS settings."""
TLS_OPTIONS = {
    "--cacert": (
        "ca_file",
        "COORDINATOR_CACERT",
        "Authorities (PEM) that signed the certificates of Coordinator's nodes.",
    ),
    "--cert": ("cert_file", "COORDINATOR_CERT", "Client certificate (PEM) for Coordinator."),
    "--key": ("key_file", "COORDINATOR_KEY", "Private key of this certificate (PEM)."),
    "--etcd-cacert": (
        "etcd_ca_file",
        "ETCDCTL_CACERT",
        "Authorities (PEM) that signed the certificates of the etcd.",
    ),
    "--etcd-cert": ("etcd_cert_file", "ETCDCTL_CERT", "Client certificate (PEM) for the etcd."),
    "--etcd-key": ("etcd_key_file", "ETCDCTL_KEY", "Private key of this certificate (PEM)."),
}
"""The parameter, environment variable and help of each option."""


def side(name: str, option: str, text: str, tls: Tls) -> Side:
    """Returns the source or the target. Raises click.UsageError.

    `text`: addresses or URLs, separated by commas. Connections are encrypted if one of them begins with https, or if
    `tls` is not empty.
    """
    found = []
    encrypted = tls != Tls()
    for each in text.split(","):
        address = each.strip().rstrip("/")
        encrypted = encrypted or address.startswith("https://")
        address = address.removeprefix("http://").removeprefix("https://")
        try:
            split_address(address)
        except ValueError as error:
            raise click.UsageError(f"{option}: {error}") from None
        found.append(address)
    try:
        return name, found, secured(tls) if encrypted else None
    except InvalidArgument as error:
        raise click.UsageError(f"{name}: {error}") from None


def options(command: Callable[..., None]) -> Callable[..., None]:
    """Adds the options that both commands have."""
    for option in (
        *(
            click.option(
                option,
                name,
                metavar="FILE",
                envvar=variable,
                help=f"{help}  [default: ${variable}]",
            )
            for option, (name, variable, help) in reversed(TLS_OPTIONS.items())
        ),
        click.option(
            "--prefix", default="", help="Copy only keys with this prefix.  [default: all keys]"
        ),
        click.option(
            "--once", is_flag=True, help="Copy and compare, without following later changes."
        ),
        click.option(
            "--overwrite",
            is_flag=True,
            help="Replace the keys in the target, and delete those that the source does not have.",
        ),
    ):
        command = option(command)
    return command


@click.command("import-etcd")
@click.option("--from", "source", required=True, help="Endpoints of the etcd, host:port,...")
@click.option(
    "--to", "target", default=DEFAULT, show_default=True, help="Endpoints of Coordinator."
)
@options
def import_etcd(source: str, target: str, **more: Any) -> None:
    """Copies a running etcd into Coordinator. Then applies further changes until it is interrupted.

    At the end, it compares both stores, and exits with 1 if they differ.
    """
    ours, theirs = take_tls(more)
    run(
        side("the etcd", "--from", source, theirs),
        side("coordinator", "--to", target, ours),
        **more,
    )


@click.command("export-etcd")
@click.option(
    "--from", "source", default=DEFAULT, show_default=True, help="Endpoints of Coordinator."
)
@click.option("--to", "target", required=True, help="Endpoints of the etcd, host:port,...")
@options
def export_etcd(source: str, target: str, **more: Any) -> None:
    """Copies Coordinator into a running etcd. Then applies further changes until it is interrupted.

    At the end, it compares both stores, and exits with 1 if they differ.
    """
    ours, theirs = take_tls(more)
    run(
        side("coordinator", "--from", source, ours),
        side("the etcd", "--to", target, theirs),
        **more,
    )


def take_tls(more: dict[str, Any]) -> tuple[Tls, Tls]:
    """Removes the TLS options; returns those for Coordinator and those for etcd."""
    files = [more.pop(name) for name, _, _ in TLS_OPTIONS.values()]
    return Tls(*files[:3]), Tls(*files[3:])


def run(
    source: Side,
    target: Side,
    *,
    prefix: str,
    once: bool,
    overwrite: bool,
) -> None:
    """Runs the copy and prints the result; exits with 1 if the stores differ."""
    from coordinator.tools.migration.store import Compacted, StoreError

    bar: Any = None

    def progress(done: int, total: int) -> None:
        nonlocal bar
        if not sys.stderr.isatty():
            if done == total:
                click.echo(f"copied {done} keys", err=True)
            return
        if bar is None or not done:
            bar = click.progressbar(length=total or 1, label="copying", file=sys.stderr)
        bar.update(done - bar.pos if total else 1)
        if done == total:
            bar.render_finish()

    try:
        report = asyncio.run(_mirror(source, target, prefix.encode(), progress, once, overwrite))
    except (StoreError, Compacted) as error:
        click.echo(f"coordinator: {visible(str(error))}", err=True)
        sys.exit(EXIT_FAILED)
    for difference in report.shown:
        click.echo(visible(str(difference)))
    followed = "" if once else f", followed {report.followed} revisions"
    click.echo(
        f"copied {report.copied} keys{followed}; compared {report.compared} at revision "
        f"{report.revision}: {report.differences or 'no'} differences"
    )
    if report.differences:
        sys.exit(EXIT_FAILED)


async def _mirror(
    source: Side,
    target: Side,
    prefix: bytes,
    progress: Callable[[int, int], None],
    once: bool,
    overwrite: bool,
) -> Report:
    from coordinator.tools.migration.mirror import mirror
    from coordinator.tools.migration.store import Store

    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGINT, signal.SIGTERM):
        loop.add_signal_handler(number, stop.set)
    one, other = Store(*source), Store(*target)
    try:
        return await mirror(
            one, other, prefix, progress, stop=None if once else stop, overwrite=overwrite
        )
    finally:
        await one.close()
        await other.close()
