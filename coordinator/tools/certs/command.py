"""The command line `coordinator certs`."""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import click

from coordinator.certificates.names import check_host
from coordinator.errors import ConfigError
from coordinator.naming import check_name
from coordinator.tools.certs.folder import (
    AUTHORITY,
    AUTHORITY_DAYS,
    CERTIFICATE_DAYS,
    CertificateFolder,
    authority_of,
    certificates_in,
    read_file,
)
from coordinator_common.certificates.revoked import serial_number
from coordinator_common.printing import visible
lazy from coordinator.tools.certs import authority as signing
lazy from coordinator.tools.certs import members
lazy from coordinator.tools.certs.authority import Described, Use, create_authority, describe
lazy from coordinator.tools.certs.replacement import Replacement
lazy from coordinator_common.certificates.x509 import why_unreadable
lazy from coordinator_common.contexts import IN_FOLDER

DAYS_MAX = 36_500
COMMON_NAME_BYTES_MAX = 64
"""The maximum size of a certificate's common name (RFC 5280, appendix A.1)."""


def _checked(check: Callable[[str], object]) -> Callable[..., Any]:
    """Returns a click callback that runs `check` on each value, and turns a ValueError into a usage error."""

    def callback(ctx: click.Context, param: click.Parameter, value: Any) -> Any:
        try:
            for word in (value,) if isinstance(value, str) else value:
                check(word)
        except ValueError as error:
            raise click.BadParameter(visible(str(error))) from None
        return value

    return callback


def _check_user(name: str) -> None:
    # The name also becomes part of file names.
    if not name.isprintable() or name != name.strip() or "/" in name:
        raise ValueError(f"{name!r} must consist of printable characters except for slashes")
    _check_length(name)


def _check_service(name: str) -> None:
    check_host(name)
    if name.startswith("*") or name.endswith("."):
        raise ValueError(f"{name!r} is not the name of a service: give it as a HOST")
    _check_length(name)


def _check_length(name: str) -> None:
    if not 1 <= len(name.encode()) <= COMMON_NAME_BYTES_MAX:
        raise ValueError(f"{name!r} must have 1 to {COMMON_NAME_BYTES_MAX} bytes")


def _validity(default: int) -> Callable[[Any], Any]:
    return click.option(
        "--days",
        type=click.IntRange(1, DAYS_MAX),
        default=default,
        show_default=True,
        help="Number of days for which a new certificate is valid.",
    )


in_folder = click.argument("folder", metavar="DIR", type=click.Path(path_type=Path))
force = click.option("--force", is_flag=True, help="Replace existing files.")


@click.group(
    "certs",
    context_settings={"help_option_names": ["-h", "--help"]},
    short_help="Creates a CA and TLS certificates.",
)
def certs() -> None:
    """Creates a certificate authority (CA), and certificates for nodes, users and services.

    Each certificate (.pem) is written to the folder DIR with its private key (.key). Only you can read the key.
    """


@certs.command("ca", short_help="Creates the authority that signs all certificates.")
@in_folder
@_validity(AUTHORITY_DAYS)
@force
def ca_command(folder: Path, days: int, force: bool) -> None:
    """Creates the certificate authority (CA) that signs all other certificates in DIR."""
    _store(CertificateFolder(folder), AUTHORITY, create_authority(days), force)
    click.echo("No node needs this key. It can sign any certificate: keep it in a safe place.")


@certs.command("node")
@in_folder
@click.argument("name", callback=_checked(check_name))
@click.argument("hosts", metavar="HOST...", nargs=-1, required=True, callback=_checked(check_host))
@_validity(CERTIFICATE_DAYS)
@force
def node_command(folder: Path, name: str, hosts: tuple[str, ...], days: int, force: bool) -> None:
    """Creates the certificate of node NAME.

    The node presents the certificate to clients and to other nodes. Each HOST is an IP address or DNS name by which
    clients connect to the node.
    """
    _issue(folder, "node", name, hosts, days, force)


@certs.command("user")
@in_folder
@click.argument("names", metavar="NAME...", nargs=-1, required=True, callback=_checked(_check_user))
@_validity(CERTIFICATE_DAYS)
@force
def user_command(folder: Path, names: tuple[str, ...], days: int, force: bool) -> None:
    """Creates a certificate for each user NAME.

    A user is a person or program that connects to the nodes as a client.
    """
    for name in () if force else names:
        CertificateFolder(folder).refuse_existing(f"user-{name}")
    for name in dict.fromkeys(names):
        _issue(folder, "user", name, (), days, force)


@certs.command("service")
@in_folder
@click.argument("name", callback=_checked(_check_service))
@click.argument("hosts", metavar="[HOST]...", nargs=-1, callback=_checked(check_host))
@_validity(CERTIFICATE_DAYS)
@force
def service_command(
    folder: Path, name: str, hosts: tuple[str, ...], days: int, force: bool
) -> None:
    """Creates the certificate of service NAME.

    Instances of the service present the certificate to their own clients. It is valid for NAME and for each HOST. To
    register with the cluster, an instance also needs a user certificate, like any other client.
    """
    _issue(folder, "service", name, (name, *hosts), days, force)


@certs.command("show", short_help="Shows the names and expiry dates of certificates.")
@click.argument(
    "paths", metavar="DIR|FILE...", nargs=-1, required=True, type=click.Path(path_type=Path)
)
def show_command(paths: tuple[Path, ...]) -> None:
    """Shows the kind, name, hosts and expiry date of certificates.

    For a folder, the command searches the folder and its direct subfolders. There, it shows a certificate NAME.pem only
    if the key file NAME.key is next to it.
    """
    for path in paths:
        files = certificates_in(path) if path.is_dir() else [path]
        if not files:
            raise ConfigError(f"{path} has no certificate beside its key: name the files")
        for file in files:
            found = _describe(file)
            kind = found.use.name.lower() if found.use else "certificate"
            left = found.expires - signing.now()
            validity = f"valid until {found.expires:%Y-%m-%d} ({left.days} days)"
            columns = (
                str(file),
                f"{'authority' if found.is_authority else kind} {found.name}",
                *found.hosts,
                validity if left.days >= 0 else f"EXPIRED on {found.expires:%Y-%m-%d}",
            )
            click.echo(visible("  ".join(columns)))


@certs.command("renew", short_help="Replaces certificates and their keys by new ones.")
@in_folder
@click.argument("names", metavar="[NAME]...", nargs=-1)
@click.option(
    "--add-host",
    "hosts",
    multiple=True,
    metavar="HOST",
    callback=_checked(check_host),
    help="A host name or IP address to add to the renewed certificates of nodes and services; may be repeated.",
)
@_validity(CERTIFICATE_DAYS)
def renew_command(folder: Path, names: tuple[str, ...], hosts: tuple[str, ...], days: int) -> None:
    """Replaces certificates and their keys by new ones, with the same names and hosts.

    DIR is a folder of certificates, or a folder created by `coordinator init`. Without a NAME, all certificates are
    renewed, unless they are revoked or another CA signed them. The old certificates stay valid until they expire.
    """
    described = {file: _describe(file) for file in certificates_in(folder)}
    if unknown := set(names) - {found.name for found in described.values() if found.use}:
        raise ConfigError(f"{folder} has no certificate of {min(unknown)}")
    place = authority_of(folder)
    authority, renewed = place.authority(), False
    for file, found in described.items():
        if found.use is None or (names and found.name not in names):
            continue
        revoked = place.is_revoked(file)
        try:
            authority.serial_number_of(read_file(file))
            if revoked:
                raise ConfigError("it is revoked")
        except ConfigError as error:
            click.echo(visible(f"{file}  not renewed: {error}"))
            continue
        all_hosts = found.hosts + (() if found.use is Use.USER else hosts)
        issued = authority.issue(found.use, found.name, all_hosts, days)
        CertificateFolder(file.parent).store(file.stem, issued, replace=True)
        click.echo(visible(f"{file}  valid until {issued.expires:%Y-%m-%d}"))
        renewed = True
    if not renewed:
        raise ConfigError("nothing was renewed: create new certificates with --force")


def _describe(file: Path) -> Described:
    try:
        return describe(read_file(file))
    except ValueError:
        raise ConfigError(why_unreadable(file, read_file(file))) from None


@certs.command("revoke", short_help="Adds certificates to a revocation list in a file.")
@in_folder
@click.argument("files", metavar="[FILE]...", nargs=-1, type=click.Path(path_type=Path))
@click.option(
    "--serial",
    "serials",
    multiple=True,
    metavar="HEX",
    callback=_checked(serial_number),
    help="Revoke the certificate with this serial number, in hexadecimal as openssl prints it. Use this option if "
    "the certificate's file is lost.",
)
def revoke_command(folder: Path, files: tuple[Path, ...], serials: tuple[str, ...]) -> None:
    """Revokes the certificate in each FILE by adding it to a certificate revocation list (CRL).

    The CRL is written to DIR/revoked.pem. Nodes refuse the listed certificates once you add the CRL to their CA files.
    `coordctl cert revoke` is an alternative that needs no CRL.
    """
    serial_numbers = list(map(serial_number, serials))
    if not files and not serial_numbers:
        raise click.UsageError("name a FILE, or a serial number with --serial")
    changed = CertificateFolder(folder).revoke(files, serial_numbers)
    for file in files:
        click.echo(visible(f"{file}  revoked"))
    for number in serial_numbers:
        click.echo(f"{number:X}  revoked")
    click.echo(visible(f"{changed}  for the files of authorities of all nodes"))


@certs.command("replace-authority", short_help="Replaces the authority of a running cluster.")
@in_folder
@click.argument("step", type=click.Choice(("trust", "switch", "finish")))
@click.option(
    "--context",
    metavar="NAME|DIR/",
    help="The `coordctl` context (saved connection settings) for reaching the cluster. The command uses it to check "
    "that all members have completed the previous step of the CA replacement.  [default: the context that "
    "`coordinator init` created in DIR, or else the cluster that `coordctl` uses]",
)
@click.option(
    "--force",
    is_flag=True,
    help="Run the given step of the CA replacement without checking that all members use the files from the previous "
    "step.",
)
@_validity(CERTIFICATE_DAYS)
def replace_command(folder: Path, step: str, context: str | None, force: bool, days: int) -> None:
    """Replaces the CA of a running cluster in three steps. After each step, install the changed files on all nodes.

    DIR is a folder of certificates, or a folder created by `coordinator init`. `trust` adds a new CA to each ca.pem in
    DIR, `switch` reissues all certificates with the new CA, and `finish` removes the old CA. A step is refused until
    all members use the files from the previous step. Each step may be repeated.
    """
    chosen = context or ""
    if not chosen and ((admin := authority_of(folder).path) / IN_FOLDER).exists():
        chosen = str(admin.absolute())
    replacement = Replacement(folder, dict if force else lambda: members.vitals_of_members(chosen))
    steps = {
        "trust": replacement.trust(),
        "switch": replacement.switch(days),
        "finish": replacement.finish(),
    }
    for line in steps[step]:
        click.echo(visible(line))


def _issue(
    folder: Path, kind: str, name: str, hosts: Sequence[str], days: int, force: bool
) -> None:
    place, file = CertificateFolder(folder), f"{kind}-{name}"
    if not force:
        place.refuse_existing(file)
    issued = place.authority().issue(Use[kind.upper()], name, hosts, days)
    _store(place, file, issued, force)


def _store(place: CertificateFolder, name: str, issued: signing.Issued, force: bool) -> None:
    pair = place.store(name, issued, replace=force)
    click.echo(visible(f"{pair.certificate}  valid until {issued.expires:%Y-%m-%d}"))
    click.echo(visible(f"{pair.key}  its private key"))
