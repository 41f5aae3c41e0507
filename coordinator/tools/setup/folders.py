"""Writes the files for a new cluster: a folder for each machine, and a folder for the administrator."""

import json
import os
import shlex
import shutil
import socket
import tempfile
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import cache
from importlib import resources
from pathlib import Path

from coordinator.certificates.names import check_host
from coordinator.errors import ConfigError
from coordinator.naming import check_name, is_loopback, is_wildcard
from coordinator.tools.certs.authority import Authority, Use, create_authority
from coordinator.tools.certs.folder import (
    ADMIN,
    AUTHORITY,
    AUTHORITY_DAYS,
    CERTIFICATE_DAYS,
    CertificateFolder,
)
from coordinator.tools.setup.change import UNIT
from coordinator_common.addresses import join_port
from coordinator_common.files import private
from coordinator_common.names import NAMES, NoAddress

SETTINGS = "coordinator.toml"
TRUSTED = "ca.pem"
CONTEXT = "context.json"
SETTINGS_DIR = "/etc/coordinator"
STATE_DIR = "/var/lib/coordinator"
BACKUP_DIR = "/var/backups/coordinator"
CLIENT_PORT, PEER_PORT, HTTP_PORT = 2379, 2380, 2381
MACHINES_MAX = 9
LOOKUP_S = 7.0
"""How long the lookup of a host may take. That outlasts one silent name server."""


@dataclass(frozen=True)
class Machine:
    """A machine, and the name of its node."""

    name: str
    host: str

    def address(self, port: int) -> str:
        """Returns `host:port`."""
        return join_port(self.host, port)

    @property
    def families(self) -> set[int]:
        """The families of the host's addresses; empty if this machine can't resolve its name."""
        return _families(self.host)

    @property
    def everywhere(self) -> str:
        """The wildcard address for listening on all of the machine's interfaces. `[::]` includes IPv4."""
        return "[::]" if socket.AF_INET6 in self.families else "0.0.0.0"


@cache
def _families(host: str) -> set[int]:
    try:
        found = NAMES.resolve(host, 0, LOOKUP_S)
    except NoAddress:
        return set()
    # /etc/hosts often gives a machine's own name a loopback address, which says nothing about its network.
    return {each.family for each in found if is_loopback(host) or not each.loopback}


def look_up(machines: Sequence[Machine]) -> list[str]:
    """Resolves all hosts at once. Returns a line for the operator if that fails for some."""
    with ThreadPoolExecutor(MACHINES_MAX) as pool:
        unknown = ", ".join(
            filter(None, pool.map(lambda m: "" if m.families else m.host, machines))
        )
    note = (
        f"This machine finds no network address for {unknown}. If a host has only IPv6, replace any 0.0.0.0 by [::] "
        f"in its {SETTINGS}."
    )
    return [note] if unknown else []


def installation(folder: Path, machine: Machine, *options: str) -> str:
    """Returns the line with the command that installs a machine's folder."""
    install = " ".join(("coordinator systemd install", *options, "-"))
    return (
        f"  tar -cC {shlex.quote(str(folder / machine.name))} . | ssh root@{machine.host} {install}"
    )


def machines_of(arguments: Sequence[str]) -> list[Machine]:
    """Returns the machines for arguments like HOST or NAME=HOST. Raises ConfigError."""
    if len(arguments) > MACHINES_MAX:
        raise ConfigError(f"give at most {MACHINES_MAX} hosts; three or five are usual")
    machines: list[Machine] = []
    for number, argument in enumerate(arguments, 1):
        name, equals, host = argument.rpartition("=")
        machine = Machine(name if equals else f"n{number}", host.strip("[]").lower())
        try:
            check_name(machine.name)
            check_host(machine.host)
        except ValueError as error:
            raise ConfigError(str(error)) from None
        if is_wildcard(machine.host) or machine.host.startswith("*"):
            raise ConfigError(f"nobody can connect to {host}: give the machine's name or address")
        if machine.name.lower() == ADMIN:
            raise ConfigError(f"{ADMIN} is the administrator's folder: give the node another name")
        if any(m.host == machine.host or m.name.lower() == machine.name.lower() for m in machines):
            raise ConfigError(
                f"{argument} repeats a host or a name; for several nodes on one machine, use "
                "`coordinator cluster start`"
            )
        machines.append(machine)
    return machines


def write_folders(
    folder: Path,
    machines: Sequence[Machine],
    aliases: Sequence[str],
    *,
    certificate_optional: bool = True,
) -> None:
    """Creates `folder` atomically. Raises ConfigError.

    `aliases` are extra hosts for every node's certificate. `certificate_optional` sets `tls_client_cert_optional`.
    """
    try:
        if os.path.lexists(folder) and (not folder.is_dir() or any(folder.iterdir())):
            raise ConfigError(
                f"{folder} exists and may hold the keys of a cluster: name another folder with --dir"
            )
        folder = folder.resolve()
        if folder == Path.cwd():
            raise ConfigError("the current folder can't be replaced: name a new one with --dir")
        folder.parent.mkdir(parents=True, exist_ok=True)
        draft = Path(tempfile.mkdtemp(prefix=f".{folder.name}.", dir=folder.parent))
        try:
            _fill(draft, machines, aliases, certificate_optional)
            # The rename fails if files have been put into `folder` in the meantime.
            private.put_folder_in_place(draft, folder)
        finally:
            shutil.rmtree(draft, ignore_errors=True)
    except OSError as error:
        raise ConfigError(f"can't create {folder}: {error.strerror}") from None


def _fill(
    folder: Path, machines: Sequence[Machine], aliases: Sequence[str], certificate_optional: bool
) -> None:
    admin = CertificateFolder(folder / ADMIN)
    created = create_authority(AUTHORITY_DAYS)
    trusted = admin.store(AUTHORITY, created).certificate
    authority = Authority(created.certificate, created.key)
    root = admin.store("user-root", authority.issue(Use.USER, "root", (), CERTIFICATE_DAYS))
    context = {
        "endpoints": ",".join(machine.address(CLIENT_PORT) for machine in machines),
        "ca_file": trusted.name,
        "cert_file": root.certificate.name,
        "key_file": root.key.name,
    }
    (admin.path / CONTEXT).write_text(json.dumps(context, indent=2) + "\n")
    for machine in machines:
        own = CertificateFolder(folder / machine.name)
        issued = authority.issue(Use.NODE, machine.name, (machine.host, *aliases), CERTIFICATE_DAYS)
        own.store(f"node-{machine.name}", issued)
        shutil.copy(trusted, own.path)
        (own.path / SETTINGS).write_text(_settings(machine, machines, certificate_optional))
        (own.path / UNIT).write_text(resources.files(__package__).joinpath(UNIT).read_text())


def _settings(machine: Machine, machines: Sequence[Machine], certificate_optional: bool) -> str:
    everywhere, own = machine.everywhere, f"{SETTINGS_DIR}/node-{machine.name}"
    cluster = ",".join(f"{each.name}={each.address(PEER_PORT)}" for each in machines)
    # The peer port is open to IPv6 only if a member needs that.
    needs_ipv6 = any(each.families == {socket.AF_INET6} for each in machines)
    for_peers = everywhere if needs_ipv6 else "0.0.0.0"
    optional = "tls_client_cert_optional = true\n" if certificate_optional else ""
    return f"""\
name = "{machine.name}"
cluster = "{cluster}"
data_dir = "{STATE_DIR}/data"
backup_dir = "{BACKUP_DIR}"

client_address = "{everywhere}:{CLIENT_PORT}"
peer_address = "{for_peers}:{PEER_PORT}"
# Only metrics and health, without TLS.
http_address = "{everywhere}:{HTTP_PORT}"

tls_cert_file = "{own}.pem"
tls_key_file = "{own}.key"
tls_client_ca_file = "{SETTINGS_DIR}/ca.pem"
peer_tls_cert_file = "{own}.pem"
peer_tls_key_file = "{own}.key"
peer_tls_ca_file = "{SETTINGS_DIR}/ca.pem"
auth_from_start = true
{optional}
# An upgrade can be undone until `coordctl upgrade finalize`.
hold_format = true
"""
