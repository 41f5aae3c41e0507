"""The commands that copy from and to etcd, ZooKeeper and Consul."""

from __future__ import annotations

import contextlib
import os
import re
import sys
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

import click

from coordinator.net.naming import split_address
from coordinator.tools.cluster_identity import SAME
from coordinator.tools.migration.report import Report
from coordinator.tools.migration.systems import StoreError, Systems
from coordinator.tools.migration.transfer import Options, Transfer
from coordinator.tools.tls_options import Command, tls_of, tls_options
from coordinator_client.errors import InvalidArgument
from coordinator_common.tls import Secured, Tls, secured

EXIT_FAILED = 1
DEFAULT = "127.0.0.1:2379"


class Side(NamedTuple):
    """The source or the target."""

    name: str
    """For messages."""
    endpoints: list[str]
    encryption: Secured | None
    files: Tls | None
    """Both are None without TLS."""
    chroot: str = ""
    """ZooKeeper's."""


def side(name: str, option: str, text: str, tls: Tls, *, chroots: bool = False) -> Side:
    """Returns the source or the target. Raises click.UsageError.

    `text`: addresses or URLs, separated by commas. Connections are encrypted if one of them begins with https, or if
    `tls` is not empty. `chroots`: a path may follow them, as in ZooKeeper's connection strings.
    """
    found, chroot = [], ""
    if chroots and (match := re.fullmatch(r"((?:https?://|[^/]|/\s*,)++)(/.*)", text, re.DOTALL)):
        text, chroot = match[1], match[2].strip()
        if re.search(r",[^/]*:\d", chroot):
            raise click.UsageError(f"{option}: give the chroot once, after the last address")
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
        encryption = secured(tls) if encrypted else None
        return Side(name, found, encryption, tls if encrypted else None, chroot)
    except InvalidArgument as error:
        raise click.UsageError(f"{name}: {error}") from None


def options(system: str, *own: Callable[[Command], Command]) -> Callable[[Command], Command]:
    """Returns what adds the options that all commands have, and the `own` ones of a system."""

    def add(command: Command) -> Command:
        added: tuple[Callable[[Command], Command], ...] = (
            tls_options(system),
            *reversed(own),
            click.option(
                "--once", is_flag=True, help="Copy and compare, without following later changes."
            ),
            click.option(
                "--overwrite",
                is_flag=True,
                help="Replace the keys in the target, and delete those that the source does not have. Without it, "
                "only this run's own copies are changed and deleted.",
            ),
            click.option(
                "--allow-deletions",
                type=click.IntRange(min=0),
                default=0,
                metavar="COUNT",
                help="Confirm a mass deletion of up to this many items in the target.",
            ),
            click.option(
                "--dry-run",
                is_flag=True,
                help="List what would be copied, changed, deleted and left out, and change nothing.",
            ),
        )
        for option in added:
            command = option(command)
        return command

    return add


PREFIX = click.option(
    "--prefix", default="", help="Copy only keys with this prefix.  [default: all keys]"
)
USER = click.option(
    "--user",
    envvar="COORDINATOR_USER",
    metavar="NAME",
    help="With authentication on, a user with the role root, whose password is in $COORDINATOR_PASSWORD.  "
    "[default: $COORDINATOR_USER, or that of the certificate]",
)
ETCD = options(
    "etcd",
    PREFIX,
    USER,
    click.option(
        "--etcd-user",
        envvar="ETCDCTL_USER",
        metavar="NAME:PASSWORD",
        help="A user of the etcd; the password may be in $ETCDCTL_PASSWORD instead.  [default: $ETCDCTL_USER]",
    ),
)
ZOOKEEPER_SERVERS = "Servers of the ZooKeeper, host:port,...[/chroot]"
ZOOKEEPER_NODES = "The `zookeeper_address` of nodes, host:port,...[/chroot]"
ZOOKEEPER = options(
    "ZooKeeper",
    click.option(
        "--path", default="/", show_default=True, help="Copy only this subtree of the chroots."
    ),
    USER,
    click.option(
        "--zookeeper-digest",
        "digests",
        multiple=True,
        metavar="NAME:PASSWORD",
        envvar="ZOOKEEPER_DIGEST",
        help="An identity that the ACLs of the ZooKeeper allow everything; may be repeated.  "
        "[default: $ZOOKEEPER_DIGEST]",
    ),
)
CONSUL = options(
    "Consul",
    PREFIX,
    click.option(
        "--token",
        default="",
        envvar="COORDINATOR_TOKEN",
        help="With authentication on, a token from `coordctl token`.  [default: $COORDINATOR_TOKEN]",
    ),
    click.option(
        "--consul-token",
        default="",
        envvar="CONSUL_HTTP_TOKEN",
        help="A token that may read all keys, nodes and services, and its own policies.  "
        "[default: $CONSUL_HTTP_TOKEN]",
    ),
    click.option(
        "--token-reads-all",
        "vouched",
        is_flag=True,
        help="Trust that nothing is hidden from a token whose rights can't be checked.",
    ),
)


@click.command("import-etcd")
@click.option("--from", "theirs", required=True, help="Endpoints of the etcd, host:port,...")
@click.option("--to", "ours", default=DEFAULT, show_default=True, help="Endpoints of Coordinator.")
@ETCD
def import_etcd(**given: Any) -> None:
    """Copies a running etcd into Coordinator. Then applies further changes until it is interrupted.

    At the end, it compares both stores, and exits with 1 if they differ or something was left out.
    """
    run(etcd, "etcd", given, importing=True)


@click.command("export-etcd")
@click.option(
    "--from", "ours", default=DEFAULT, show_default=True, help="Endpoints of Coordinator."
)
@click.option("--to", "theirs", required=True, help="Endpoints of the etcd, host:port,...")
@ETCD
def export_etcd(**given: Any) -> None:
    """Copies Coordinator into a running etcd. Then applies further changes until it is interrupted.

    At the end, it compares both stores, and exits with 1 if they differ or something was left out.
    """
    run(etcd, "etcd", given, importing=False)


@click.command("import-zookeeper")
@click.option("--from", "theirs", required=True, help=ZOOKEEPER_SERVERS)
@click.option("--to", "ours", required=True, help=ZOOKEEPER_NODES)
@ZOOKEEPER
def import_zookeeper(**given: Any) -> None:
    """Copies a running ZooKeeper into Coordinator. Then applies further changes until it is interrupted.

    At the end, it compares both trees, and exits with 1 if they differ or something was left out. Copies of ephemeral
    znodes end with it.
    """
    run(zookeeper, "ZooKeeper", given, importing=True)


@click.command("export-zookeeper")
@click.option("--from", "ours", required=True, help=ZOOKEEPER_NODES)
@click.option("--to", "theirs", required=True, help=ZOOKEEPER_SERVERS)
@ZOOKEEPER
def export_zookeeper(**given: Any) -> None:
    """Copies the znodes into a running ZooKeeper. Then applies further changes until it is interrupted.

    At the end, it compares both trees, and exits with 1 if they differ or something was left out. ZooKeeper sets
    versions and times itself.
    """
    run(zookeeper, "ZooKeeper", given, importing=False)


@click.command("import-consul")
@click.option("--from", "theirs", required=True, help="HTTP addresses of the Consul, host:port,...")
@click.option("--to", "ours", required=True, help="The `consul_address` of nodes, host:port,...")
@click.option("--keys-only", is_flag=True, help="Copy no services.")
@CONSUL
def import_consul(**given: Any) -> None:
    """Copies the keys and services of a running Consul. Then applies further changes until it is interrupted.

    At the end, it compares both, and exits with 1 if they differ or something was left out. Sessions, locks and the
    service mesh are not copied.
    """
    run(consul, "Consul", given, importing=True)


@click.command("export-consul", short_help="Copies Consul's keys back into a running Consul.")
@click.option("--from", "ours", required=True, help="The `consul_address` of nodes, host:port,...")
@click.option("--to", "theirs", required=True, help="HTTP addresses of the Consul, host:port,...")
@CONSUL
def export_consul(**given: Any) -> None:
    """Copies the keys of Consul's clients into a running Consul. Then applies further changes until it is interrupted.

    At the end, it compares both, and exits with 1 if they differ or something was left out.
    """
    run(consul, "Consul", given | {"keys_only": True}, importing=False)


Opener = Callable[[Side, Side, dict[str, Any], bool], contextlib.AbstractContextManager[Systems]]
"""Connects to Coordinator and to the other system, with the given options. The last argument: whether it imports."""


def run(opener: Opener, system: str, given: dict[str, Any], *, importing: bool) -> None:
    """Runs a command; exits with 1 unless the copy is complete."""
    our_tls, their_tls = tls_of(given)
    our_option, their_option = ("--to", "--from") if importing else ("--from", "--to")
    chroots = opener is zookeeper
    theirs = side(f"the {system}", their_option, given["theirs"], their_tls, chroots=chroots)
    ours = side("coordinator", our_option, given["ours"], our_tls, chroots=chroots)
    wanted = Options(given["once"], given["overwrite"], given["dry_run"], given["allow_deletions"])
    report = Report()
    try:
        with opener(ours, theirs, given, importing) as systems:
            complete = Transfer(systems, wanted, report).run()
    except StoreError as error:
        report.status(f"coordinator: {error}")
        complete = False
    if not complete:
        sys.exit(EXIT_FAILED)


def login(user: str | None, variable: str) -> tuple[str, str] | None:
    """Returns a user with its password, which follows a colon or is in an environment variable."""
    name, colon, password = (user or "").partition(":")
    return (name, password if colon else os.environ.get(variable, "")) if name else None


@contextlib.contextmanager
def etcd(ours: Side, theirs: Side, given: dict[str, Any], importing: bool) -> Iterator[Systems]:
    from coordinator.tools.migration.etcd import Stores
    from coordinator.tools.migration.etcd_store import Store

    new = Store(*ours[:3], login(given["user"], "COORDINATOR_PASSWORD"))
    old = Store(*theirs[:3], login(given["etcd_user"], "ETCDCTL_PASSWORD"))
    source, target = (old, new) if importing else (new, old)
    stores = Stores(source, target, os.fsencode(given["prefix"]), importing=importing)
    with contextlib.closing(stores):
        stores.check_clusters()
        yield stores


@contextlib.contextmanager
def zookeeper(
    ours: Side, theirs: Side, given: dict[str, Any], importing: bool
) -> Iterator[Systems]:
    from coordinator.gateways.zookeeper.protocol import IMPORT_SCHEME
    from coordinator.tools.migration.ensemble import BUILT_IN, connected, is_within
    from coordinator.tools.migration.ensemble_identity import Servers
    from coordinator.tools.migration.znode_export import Exporter
    from coordinator.tools.migration.znode_import import Restorer
    from coordinator.tools.migration.znodes import Trees

    def root_of(side: Side) -> str:
        names = [name for name in f"{side.chroot}/{given['path']}".split("/") if name]
        path = "/" + "/".join(names)
        if is_within(path, BUILT_IN) or {".", ".."} & set(names):
            raise click.UsageError(
                f"{'the chroot' if side.chroot else '--path'}: {path!r} can't be copied"
            )
        return path

    our_root, their_root = root_of(ours), root_of(theirs)
    user = login(given["user"], "COORDINATOR_PASSWORD")
    our_auth = [("digest", ":".join(user)) if user else (IMPORT_SCHEME, "")]
    their_auth = [("digest", each) for each in given["digests"]]
    their_servers, our_servers = (
        Servers(each.name, each.endpoints, each.files, auth).of_one_cluster(Report().warn)
        for each, auth in ((theirs, their_auth), (ours, our_auth))
    )
    how = {"follows": not (given["once"] or given["dry_run"]), "overwrites": given["overwrite"]}
    with connected(*their_servers) as old, connected(*our_servers) as new:
        if importing:
            trees = Trees(old, new, Restorer(new), (their_root, our_root), **how)
        else:
            trees = Trees(new, old, Exporter(old), (our_root, their_root), **how)
        overlap = is_within(our_root, their_root) or is_within(their_root, our_root)
        if overlap and our_servers.is_same(their_servers):
            raise StoreError(SAME)
        yield trees


@contextlib.contextmanager
def consul(ours: Side, theirs: Side, given: dict[str, Any], importing: bool) -> Iterator[Systems]:
    from coordinator.tools.migration.consul import Consuls
    from coordinator.tools.migration.consul_api import Api

    def api(side: Side, secret: str) -> Api:
        if not (secret.isascii() and secret.strip().isprintable()):
            raise click.UsageError(f"the token for {side.name} has characters that no token has")
        context = None if side.encryption is None else side.encryption.context.get()
        if context is not None:
            context.set_alpn_protocols(["http/1.1"])
        return Api(side.name, side.endpoints, context, secret.strip())

    new, old = api(ours, given["token"]), api(theirs, given["consul_token"])
    source, target = (old, new) if importing else (new, old)
    services, vouched = not given["keys_only"], given["vouched"]
    consuls = Consuls(source, target, given["prefix"], services=services, vouched=vouched)
    with contextlib.closing(consuls):
        consuls.check_clusters()
        yield consuls
