"""The commands that copy from and to etcd, ZooKeeper and Consul."""

import contextlib
import os
import re
import sys
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, NamedTuple

import click

from coordinator.naming import split_address
from coordinator.tools.cluster_identity import SAME
from coordinator.tools.connection_faults import GRPC, HTTP, JUTE, Probe, Wire
from coordinator.tools.consul_login import CONSUL_NODES, TOKEN, consul_headers, token_headers
from coordinator.tools.migration.report import Report
from coordinator.tools.migration.systems import StoreError, Systems
from coordinator.tools.migration.transfer import Options, Transfer
from coordinator.tools.tls_options import Decorator, tls_for, tls_of, tls_options, together
from coordinator_client.errors import InvalidArgument
from coordinator_common.certificates.tls import Secured, Tls, secured
from coordinator_common.empty_arguments import MayBeEmpty
lazy from coordinator.gateways.zookeeper.protocol import IMPORT_SCHEME
lazy from coordinator.tools.migration.consul import Consuls
lazy from coordinator.tools.migration.consul_api import Api
lazy from coordinator.tools.migration.ensemble import BUILT_IN, connected, is_within
lazy from coordinator.tools.migration.ensemble_identity import Servers
lazy from coordinator.tools.migration.etcd import Stores
lazy from coordinator.tools.migration.etcd_store import Store
lazy from coordinator.tools.migration.znode_export import Exporter
lazy from coordinator.tools.migration.znode_import import Restorer
lazy from coordinator.tools.migration.znodes import Trees

EXIT_FAILED = 1
DEFAULT = "127.0.0.1:2379"


class Side(NamedTuple):
    """The connection settings of the source or the target."""

    system: str
    endpoints: list[str]
    encryption: Secured | None
    files: Tls | None
    """`encryption` and `files` are None without TLS."""
    chroot: str = ""
    """The chroot path from a ZooKeeper connection string, if any."""

    @property
    def name(self) -> str:
        """The name by which messages refer to this side."""
        return "coordinator" if self.system == "Coordinator" else f"the {self.system}"

    def diagnose(self, wire: Wire) -> None:
        """Says why the first connection has failed. Raises StoreError if waiting would help at no endpoint."""
        faults = Probe(self.system, wire, self.files).faults(self.endpoints)
        if sum(each.lasting for each in faults) == len(self.endpoints):
            raise StoreError(". ".join(each.text for each in faults))
        for each in faults:
            Report().status(each.text)


def side(system: str, option: str, text: str, tls: Tls, *, chroots: bool = False) -> Side:
    """Parses the value of --from or --to. Raises click.UsageError.

    `text` holds addresses or URLs, separated by commas. With `chroots`, a path may follow the addresses, as in
    ZooKeeper's connection strings.
    """
    found, chroot = [], ""
    if chroots and (match := re.fullmatch(r"((?:https?://|[^/]|/\s*,)++)(/.*)", text, re.DOTALL)):
        text, chroot = match[1], match[2].strip()
        if re.search(r",[^/]*:\d", chroot):
            raise click.UsageError(f"{option}: give the chroot once, after the last address")
    files = tls_for(system, text, tls)
    for each in text.split(","):
        address = each.strip().rstrip("/")
        address = address.removeprefix("http://").removeprefix("https://")
        try:
            split_address(address)
        except ValueError as error:
            raise click.UsageError(f"{option}: {error}") from None
        found.append(address)
    parsed = Side(system, found, None, files, chroot)
    try:
        return parsed._replace(encryption=secured(files)) if files else parsed
    except InvalidArgument as error:
        raise click.UsageError(f"{parsed.name}: {error}") from None


def options(system: str, *own: Decorator) -> Decorator:
    """Returns a decorator that adds the options common to all commands, and the system-specific options `own`."""

    return together(
        click.option(
            "--dry-run",
            is_flag=True,
            help="List what would be copied, changed, deleted and left out, and change nothing.",
        ),
        click.option(
            "--allow-deletions",
            type=click.IntRange(min=0),
            default=0,
            metavar="COUNT",
            help="Don't ask for confirmation if at most COUNT items are to be deleted from the target because the "
            "source lacks them. By default, the command asks before it deletes more than 100 items of one "
            "kind, such as keys. It also asks if no item of a kind would be left, or if it would delete "
            "more than half of the items of a kind (and more than 10 items). "
            "This guards against a source that is empty by mistake, or is "
            "the wrong cluster.",
        ),
        click.option(
            "--overwrite",
            is_flag=True,
            help="Replace existing keys in the target, and delete keys that the source does not have. Without "
            "this option, the command refuses to start if the target already has keys in the copied range, "
            "and it never changes keys that other clients create there later.",
        ),
        click.option(
            "--once",
            is_flag=True,
            help="Copy the data once, compare source and target, and exit. Without this option, the command "
            "keeps copying later changes.",
        ),
        *own,
        tls_options(system),
    )


PREFIX = click.option(
    "--prefix", default="", help="Copy only keys with this prefix.  [default: all keys]"
)
USER = click.option(
    "--user",
    type=MayBeEmpty(),
    envvar="COORDINATOR_USER",
    metavar="NAME",
    help="A Coordinator user with the role root, if authentication is on. The password is read from "
    "$COORDINATOR_PASSWORD.  [default: $COORDINATOR_USER, or the user in the client certificate]",
)
ETCD = options(
    "etcd",
    PREFIX,
    USER,
    click.option(
        "--etcd-user",
        type=MayBeEmpty(),
        envvar="ETCDCTL_USER",
        metavar="NAME:PASSWORD",
        help="User name and password for etcd. The password may be in $ETCDCTL_PASSWORD instead.  [default: "
        "$ETCDCTL_USER]",
    ),
)
ZOOKEEPER_SERVERS = (
    "Addresses of the ZooKeeper servers, separated by commas. A chroot path may follow, as in "
    "a:2181,b:2181/app."
)
ZOOKEEPER_NODES = (
    "The addresses at which one or more Coordinator nodes serve ZooKeeper clients (their setting "
    "`zookeeper_address`), separated by commas. A chroot path may follow, as in a:2181,b:2181/app."
)
ZOOKEEPER = options(
    "ZooKeeper",
    click.option(
        "--path",
        default="/",
        show_default=True,
        help="Copy only the subtree at this path. The path is relative to the chroot, if --from or --to has "
        "one.",
    ),
    USER,
    click.option(
        "--zookeeper-digest",
        "digests",
        type=MayBeEmpty(),
        multiple=True,
        metavar="NAME:PASSWORD",
        envvar="ZOOKEEPER_DIGEST",
        help="User name and password for ZooKeeper's digest authentication. The znodes' ACLs must grant this user "
        "all permissions. May be repeated.  [default: $ZOOKEEPER_DIGEST]",
    ),
)
CONSUL = options(
    "Consul",
    PREFIX,
    TOKEN,
    click.option(
        "--consul-token",
        type=MayBeEmpty(),
        envvar="CONSUL_HTTP_TOKEN",
        help="A Consul ACL token that may read all keys, sessions, nodes and services. It must also be able to read "
        "its own policies, so that the command can verify these rights. For export-consul, it also needs the right to "
        "write keys.  [default: $CONSUL_HTTP_TOKEN, or the content of $CONSUL_HTTP_TOKEN_FILE]",
    ),
    click.option(
        "--token-reads-all",
        "vouched",
        is_flag=True,
        help="Assume that the Consul token can read all data, even if the command can't verify its ACL rules.",
    ),
)


@click.command("import-etcd")
@click.option("--from", "theirs", required=True, help="Endpoints of etcd, as host:port,...")
@click.option("--to", "ours", default=DEFAULT, show_default=True, help="Endpoints of Coordinator.")
@ETCD
def import_etcd(**given: Any) -> None:
    """Copies a running etcd into Coordinator. Then applies further changes until it is interrupted.

    When you interrupt the command, or after the copy with --once, it compares source and target. It exits with 1 if
    they differ or some data was not copied.
    """
    run(etcd, "etcd", given, importing=True)


@click.command("export-etcd")
@click.option(
    "--from", "ours", default=DEFAULT, show_default=True, help="Endpoints of Coordinator."
)
@click.option("--to", "theirs", required=True, help="Endpoints of etcd, as host:port,...")
@ETCD
def export_etcd(**given: Any) -> None:
    """Copies Coordinator's data into a running etcd. Then keeps copying new changes until you interrupt the command.

    When you interrupt the command, or after the copy with --once, it compares source and target. It exits with 1 if
    they differ or some data was not copied.
    """
    run(etcd, "etcd", given, importing=False)


@click.command("import-zookeeper")
@click.option("--from", "theirs", required=True, help=ZOOKEEPER_SERVERS)
@click.option("--to", "ours", required=True, help=ZOOKEEPER_NODES)
@ZOOKEEPER
def import_zookeeper(**given: Any) -> None:
    """Copies a running ZooKeeper into Coordinator. Then applies further changes until it is interrupted.

    When you interrupt the command, or after the copy with --once, it compares source and target. It exits with 1 if
    they differ or some data was not copied. Copies of ephemeral znodes are deleted when the command exits.
    """
    run(zookeeper, "ZooKeeper", given, importing=True)


@click.command("export-zookeeper")
@click.option("--from", "ours", required=True, help=ZOOKEEPER_NODES)
@click.option("--to", "theirs", required=True, help=ZOOKEEPER_SERVERS)
@ZOOKEEPER
def export_zookeeper(**given: Any) -> None:
    """Copies Coordinator's znodes into a running ZooKeeper. Then keeps copying changes until you stop the command.

    When you interrupt the command, or after the copy with --once, it compares source and target. It exits with 1 if
    they differ or some data was not copied. Versions and timestamps are not preserved, because ZooKeeper assigns its
    own.
    """
    run(zookeeper, "ZooKeeper", given, importing=False)


@click.command("import-consul")
@click.option("--from", "theirs", required=True, help="HTTP addresses of Consul, as host:port,...")
@click.option("--to", "ours", required=True, help=CONSUL_NODES)
@click.option("--keys-only", is_flag=True, help="Copy only keys, and no services.")
@click.option(
    "--freeze-health",
    "freezes",
    is_flag=True,
    help="Also copy the instances that have checks, which include all instances of agents. Nobody runs the checks of "
    "a copy: once the command has ended, it keeps its last status until you deregister it.",
)
@CONSUL
def import_consul(**given: Any) -> None:
    """Copies the keys and services of a running Consul. Then applies further changes until it is interrupted.

    When you interrupt the command, or after the copy with --once, it compares source and target. It exits with 1 if
    they differ or some data was not copied. Sessions, locks and the service mesh are not copied. Nor, by default, are
    instances with checks: bridge-consul mirrors those.
    """
    if given["keys_only"] and given["freezes"]:
        raise click.UsageError("--freeze-health copies instances, so leave it or --keys-only out")
    run(consul, "Consul", given, importing=True)


@click.command("export-consul", short_help="Copies Consul's keys back into a running Consul.")
@click.option("--from", "ours", required=True, help=CONSUL_NODES)
@click.option("--to", "theirs", required=True, help="HTTP addresses of Consul, as host:port,...")
@CONSUL
def export_consul(**given: Any) -> None:
    """Copies the keys that Coordinator serves through its Consul API into a running Consul.

    After the initial copy, the command keeps copying changes to Consul until it is interrupted.

    When you interrupt the command, or after the copy with --once, it compares source and target. It exits with 1 if
    they differ or some data was not copied.
    """
    run(consul, "Consul", given | {"keys_only": True, "freezes": False}, importing=False)


Opener = Callable[[Side, Side, dict[str, Any], bool], contextlib.AbstractContextManager[Systems]]
"""A function that connects to Coordinator and the other system. Its last argument is True for an import."""


def run(opener: Opener, system: str, given: dict[str, Any], *, importing: bool) -> None:
    """Runs a command; exits with 1 unless the copy is complete."""
    our_tls, their_tls = tls_of(given)
    our_option, their_option = ("--to", "--from") if importing else ("--from", "--to")
    chroots = opener is zookeeper
    theirs = side(system, their_option, given["theirs"], their_tls, chroots=chroots)
    ours = side("Coordinator", our_option, given["ours"], our_tls, chroots=chroots)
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
    """Returns the name and password in `NAME[:PASSWORD]`, or None if there is no name.

    Without a colon, the password is read from the environment variable `variable`.
    """
    name, colon, password = (user or "").partition(":")
    return (name, password if colon else os.environ.get(variable, "")) if name else None


@contextlib.contextmanager
def etcd(ours: Side, theirs: Side, given: dict[str, Any], importing: bool) -> Iterator[Systems]:
    def store(side: Side, user: tuple[str, str] | None) -> Store:
        diagnose = partial(side.diagnose, GRPC)
        return Store(side.name, side.endpoints, side.encryption, user, diagnose)

    new = store(ours, login(given["user"], "COORDINATOR_PASSWORD"))
    old = store(theirs, login(given["etcd_user"], "ETCDCTL_PASSWORD"))
    source, target = (old, new) if importing else (new, old)
    stores = Stores(source, target, os.fsencode(given["prefix"]), importing=importing)
    with contextlib.closing(stores):
        stores.check_clusters()
        yield stores


@contextlib.contextmanager
def zookeeper(
    ours: Side, theirs: Side, given: dict[str, Any], importing: bool
) -> Iterator[Systems]:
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
        Servers(each.name, each.endpoints, each.files, auth).of_one_cluster(
            Report().warn, partial(each.diagnose, JUTE)
        )
        for each, auth in ((theirs, their_auth), (ours, our_auth))
    )
    how = {"follows": not (given["once"] or given["dry_run"]), "overwrites": given["overwrite"]}
    with connected(*their_servers) as old, connected(*our_servers) as new:
        if importing:
            trees = Trees(old, new, Restorer(new, Report().warn), (their_root, our_root), **how)
        else:
            trees = Trees(new, old, Exporter(old), (our_root, their_root), **how)
        overlap = is_within(our_root, their_root) or is_within(their_root, our_root)
        if overlap and our_servers.is_same(their_servers):
            raise StoreError(SAME)
        yield trees


@contextlib.contextmanager
def consul(ours: Side, theirs: Side, given: dict[str, Any], importing: bool) -> Iterator[Systems]:
    def api(side: Side, headers: dict[str, str]) -> Api:
        context = None if side.encryption is None else side.encryption.context.get()
        if context is not None:
            context.set_alpn_protocols(["http/1.1"])
        name = side.files.server_name if side.files else None
        diagnose = partial(side.diagnose, HTTP)
        return Api(side.name, side.endpoints, context, headers, name, diagnose)

    new = api(ours, token_headers(given["token"]))
    old = api(theirs, consul_headers(given["consul_token"]))
    source, target = (old, new) if importing else (new, old)
    how = {name: given[name] for name in ("vouched", "freezes")}
    consuls = Consuls(source, target, given["prefix"], services=not given["keys_only"], **how)
    with contextlib.closing(consuls):
        consuls.check_clusters()
        yield consuls
