"""The commands that copy from etcd, ZooKeeper and Consul, and to etcd."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from collections.abc import Callable
from functools import partial
from typing import Any, NoReturn

import click

from coordinator.net.naming import split_address
from coordinator.tools.migration.report import Report, StoreError, stop_on_signals
from coordinator_client._shared.printing import visible
from coordinator_client._shared.tls import Secured, Tls, secured
from coordinator_client.errors import InvalidArgument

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
}
"""The parameter, environment variable and help of each option."""
THEIR_VARIABLES = {
    "etcd": ("ETCDCTL_CACERT", "ETCDCTL_CERT", "ETCDCTL_KEY"),
    "ZooKeeper": ("", "", ""),
    "Consul": ("CONSUL_CACERT", "CONSUL_CLIENT_CERT", "CONSUL_CLIENT_KEY"),
}
Command = Callable[..., None]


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


def options(system: str, part: Callable[[Command], Command]) -> Callable[[Command], Command]:
    """Returns what adds the options that all commands have. `part`: the option that selects what is copied."""
    name, (ca, cert, key) = system.lower(), THEIR_VARIABLES[system]
    files = TLS_OPTIONS | {
        f"--{name}-cacert": (
            "their_ca_file",
            ca,
            f"Authorities (PEM) that signed the certificates of the {system}.",
        ),
        f"--{name}-cert": ("their_cert_file", cert, f"Client certificate (PEM) for the {system}."),
        f"--{name}-key": ("their_key_file", key, "Private key of this certificate (PEM)."),
    }

    def add(command: Command) -> Command:
        added: tuple[Callable[[Command], Command], ...] = (
            *(
                click.option(
                    option,
                    parameter,
                    metavar="FILE",
                    envvar=variable or None,
                    help=f"{help}  [default: ${variable}]" if variable else help,
                )
                for option, (parameter, variable, help) in reversed(files.items())
            ),
            part,
            click.option(
                "--once", is_flag=True, help="Copy and compare, without following later changes."
            ),
            click.option(
                "--overwrite",
                is_flag=True,
                help="Replace the keys in the target, and delete those that the source does not have.",
            ),
        )
        for option in added:
            command = option(command)
        return command

    return add


PREFIX = click.option(
    "--prefix", default="", help="Copy only keys with this prefix.  [default: all keys]"
)


@click.command("import-etcd")
@click.option("--from", "source", required=True, help="Endpoints of the etcd, host:port,...")
@click.option(
    "--to", "target", default=DEFAULT, show_default=True, help="Endpoints of Coordinator."
)
@options("etcd", PREFIX)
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
@options("etcd", PREFIX)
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


@click.command("import-zookeeper")
@click.option("--from", "source", required=True, help="Servers of the ZooKeeper, host:port,...")
@click.option(
    "--to", "target", required=True, help="The `zookeeper_address` of nodes, host:port,..."
)
@click.option(
    "--zookeeper-digest",
    "digests",
    multiple=True,
    metavar="NAME:PASSWORD",
    envvar="ZOOKEEPER_DIGEST",
    help="An identity that may read the znodes and their ACLs; may be repeated.  [default: $ZOOKEEPER_DIGEST]",
)
@click.option(
    "--user",
    envvar="COORDINATOR_USER",
    metavar="NAME",
    help="With authentication on, a user with the role root, whose password is in $COORDINATOR_PASSWORD.  "
    "[default: $COORDINATOR_USER, or that of the certificate]",
)
@options(
    "ZooKeeper",
    click.option("--path", default="/", show_default=True, help="Copy only this subtree."),
)
def import_zookeeper(
    source: str, target: str, digests: tuple[str, ...], user: str | None, path: str, **more: Any
) -> None:
    """Copies a running ZooKeeper into Coordinator. Then applies further changes until it is interrupted.

    At the end, it compares both trees, and exits with 1 if they differ. Copies of ephemeral znodes end with it.
    """
    from coordinator.gateways.zookeeper.protocol import IMPORT_SCHEME
    from coordinator.tools.migration.znodes import BUILT_IN, Ensemble, mirror

    path = "/" + path.strip("/")
    if f"{path}/".startswith(f"{BUILT_IN}/") or {".", ".."} & set(path.split("/")):
        raise click.UsageError(f"--path: {path} can't be copied")

    def ensemble(name: str, option: str, text: str, tls: Tls, *auth: tuple[str, str]) -> Ensemble:
        _, endpoints, encrypted = side(name, option, text, tls)
        return Ensemble(name, endpoints, None if encrypted is None else tls, auth)

    ours, theirs = take_tls(more)
    log_in = [("digest", f"{user}:{os.environ.get('COORDINATOR_PASSWORD', '')}")] if user else []
    one = ensemble("the ZooKeeper", "--from", source, theirs, *(("digest", d) for d in digests))
    other = ensemble("coordinator", "--to", target, ours, *log_in or [(IMPORT_SCHEME, "")])
    run_in_rounds(partial(mirror, one, other, path), "znodes", **more)


@click.command("import-consul")
@click.option("--from", "source", required=True, help="HTTP addresses of the Consul, host:port,...")
@click.option("--to", "target", required=True, help="The `consul_address` of nodes, host:port,...")
@click.option(
    "--consul-token",
    default="",
    envvar="CONSUL_HTTP_TOKEN",
    help="A token that may read all keys, nodes and services.  [default: $CONSUL_HTTP_TOKEN]",
)
@click.option(
    "--token",
    default="",
    envvar="COORDINATOR_TOKEN",
    help="With authentication on, a token from `coordctl token`.  [default: $COORDINATOR_TOKEN]",
)
@options("Consul", PREFIX)
def import_consul(
    source: str, target: str, consul_token: str, token: str, prefix: str, **more: Any
) -> None:
    """Copies the keys and services of a running Consul. Then applies further changes until it is interrupted.

    At the end, it compares both, and exits with 1 if they differ. Sessions, locks and the service mesh are not copied.
    """
    from coordinator.tools.migration.consul import Api, mirror

    def api(name: str, option: str, text: str, tls: Tls, secret: str) -> Api:
        _, endpoints, encrypted = side(name, option, text, tls)
        if not (secret.isascii() and secret.strip().isprintable()):
            raise click.UsageError(f"the token for {name} has characters that no token has")
        context = None if encrypted is None else encrypted.context.get()
        if context is not None:
            context.set_alpn_protocols(["http/1.1"])
        return Api(name, endpoints, context, secret.strip())

    ours, theirs = take_tls(more)
    one = api("the Consul", "--from", source, theirs, consul_token)
    other = api("coordinator", "--to", target, ours, token)
    run_in_rounds(partial(mirror, one, other, prefix), "keys and instances", **more)


def take_tls(more: dict[str, Any]) -> tuple[Tls, Tls]:
    """Removes the TLS options; returns those for Coordinator and those for the other system."""
    names = [name for name, _, _ in TLS_OPTIONS.values()]
    return Tls(*map(more.pop, names)), Tls(*(more.pop(f"their_{name}") for name in names))


def run_in_rounds(
    mirror: Callable[..., Report], things: str, *, once: bool, overwrite: bool
) -> None:
    """Runs the copy of a source without revisions, and prints the result."""
    try:
        report = mirror(
            lambda count: click.echo(f"copied {count} {things}", err=True),
            stop=None if once else stop_on_signals(),
            overwrite=overwrite,
        )
    except StoreError as error:
        fail(error)
    followed = "" if once else f", followed {report.followed} changes"
    finish(report, f"copied {report.copied} {things}{followed}; compared {report.compared}")


def fail(error: Exception) -> NoReturn:
    click.echo(f"coordinator: {visible(str(error))}", err=True)
    sys.exit(EXIT_FAILED)


def finish(report: Report, summary: str) -> None:
    """Prints the differences and a summary; exits with 1 if there are any."""
    for difference in report.shown:
        click.echo(visible(str(difference)))
    click.echo(f"{summary}: {report.differences or 'no'} differences")
    if report.differences:
        sys.exit(EXIT_FAILED)


def run(
    source: Side,
    target: Side,
    *,
    prefix: str,
    once: bool,
    overwrite: bool,
) -> None:
    """Runs the copy and prints the result; exits with 1 if the stores differ."""
    from coordinator.tools.migration.store import Compacted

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
        fail(error)
    followed = "" if once else f", followed {report.followed} revisions"
    compared = f"compared {report.compared} at revision {report.revision}"
    finish(report, f"copied {report.copied} keys{followed}; {compared}")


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
