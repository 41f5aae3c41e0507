"""The commands `coordinator init`, `setup` and `systemd`. They raise ConfigError, which `coordinator.cli` prints."""

import os
import shlex
import sys
from functools import partial
from pathlib import Path

import click

from coordinator.certificates.names import check_host
from coordinator.errors import ConfigError
from coordinator.server import logs
from coordinator.settings.core import parse_cluster
from coordinator.tools.certs.folder import ADMIN
from coordinator.tools.recovery.cluster_setting import StaleSetting
from coordinator.tools.recovery.command import (
    ACCEPT_LOST_USERS,
    CLONE,
    REPLACE,
    REVISION_BUMP,
    echo_lines,
    given_command,
)
from coordinator.tools.setup.folders import (
    CLIENT_PORT,
    Machine,
    installation,
    look_up,
    machines_of,
    write_folders,
)
from coordinator.tools.setup.membership import Setup
from coordinator.tools.setup.systemd import Service, read_archive, read_folder

ALLOW_OUTAGE = click.option(
    "--allow-outage",
    is_flag=True,
    help="Continue even if the cluster loses its majority while this node is stopped, or if the node may be unable "
    "to reconnect to the cluster.",
)


_dir = partial(
    click.option,
    "--dir",
    "folder",
    type=click.Path(path_type=Path),
    default="setup",
    show_default=True,
)
setup_dir = _dir(help="The folder that `coordinator init` wrote.")


@click.command("init", short_help="Prepares a cluster with TLS and authentication.")
@click.argument("hosts", metavar="[NAME=]HOST...", nargs=-1, required=True)
@_dir(help="The folder to create for the cluster's certificates and settings.")
@click.option(
    "--alias",
    "aliases",
    multiple=True,
    metavar="HOST",
    help="Another DNS name or IP address by which clients reach the nodes, such as that of a load balancer. It is "
    "added to every node's certificate. May be repeated.",
)
@click.option(
    "--tls-client-cert-optional/--tls-client-cert-required",
    "certificate_optional",
    default=True,
    help="Let clients without a certificate log in with a password or a token, or refuse their connections.  "
    "[default: optional]",
)
def init(
    hosts: tuple[str, ...], folder: Path, aliases: tuple[str, ...], certificate_optional: bool
) -> None:
    """Prepares a cluster with TLS and authentication, with a node on each HOST.

    Writes a folder for each machine, with that machine's certificate, settings and systemd unit. Another folder is
    written for the administrator. The command connects to no machine, overwrites nothing, and prints the remaining
    steps. Nodes are named n1, n2 and so on, unless you name them with NAME=HOST.
    """
    machines = machines_of(hosts)
    try:
        for alias in aliases:
            check_host(alias)
    except ValueError as error:
        raise ConfigError(f"--alias: {error}") from None
    notes = look_up(machines)
    write_folders(folder, machines, aliases, certificate_optional=certificate_optional)
    admin = shlex.quote(str(folder / ADMIN))
    lines = [f"Wrote {folder}. Keep it in a safe place: {admin}/ca.key can sign any certificate."]
    if len(machines) % 2 == 0:
        lines.append(f"{len(machines)} nodes tolerate no more failures than {len(machines) - 1}.")
    lines += [*notes, "", "Start each node:"]
    lines += [installation(folder, machine) for machine in machines]
    lines += ["", "Then use the cluster:", f"  coordctl --context {admin} status"]
    lines += [
        "",
        "Describe your teams in a file, with `run: APP` for programs and `app: APP` for their owners:",
        "  roles: {shop: {run: shop}, shop-owners: {app: shop}}",
        "  users: {shop: [shop], ann: [shop-owners]}",
        "Apply it, and make a certificate for each program:",
        f"  coordctl --context {admin} access apply access.yaml",
        f"  coordinator certs user {admin} shop",
    ]
    echo_lines([*lines, "", *_dashboard_steps(folder / ADMIN, machines[0], certificate_optional)])


def _dashboard_steps(admin: Path, machine: Machine, certificate_optional: bool) -> list[str]:
    """Returns the lines that say how a browser gets into the dashboard."""
    certificate, key, bundle, authority = (
        shlex.quote(str(admin / name))
        for name in ("user-root.pem", "user-root.key", "user-root.p12", "ca.pem")
    )
    where = f"The dashboard is at https://{machine.address(CLIENT_PORT)}/."
    if certificate_optional:
        context = shlex.quote(str(admin))
        return [
            f"{where} Import {authority} into the browser as an authority for websites,",
            "and log in with a password. To add yourself as an administrator:",
            f"  coordctl --context {context} user add NAME",
            f"  coordctl --context {context} user grant NAME root",
        ]
    return [
        f"{where} A browser gets in with a user's certificate:",
        f"  openssl pkcs12 -export -in {certificate} -inkey {key} -out {bundle}",
        f"Import {bundle} into the browser as your own certificate, and {authority} as an authority for websites.",
    ]


@click.group("setup", short_help="Resizes a cluster created by `coordinator init`.")
def setup() -> None:
    """Adds and removes members of a running cluster that `coordinator init` created.

    Each subcommand connects to the cluster with the administrator's certificate, to change or read the member list. It
    writes the new member list into all settings files and `coordctl` contexts in the folder that `coordinator init`
    wrote. It then prints the commands that install the changed files on the machines. A command may be repeated, even
    after an interruption.
    """


@setup.command("add", short_help="Adds members, and writes their folders.")
@click.argument("hosts", metavar="[NAME=]HOST...", nargs=-1, required=True)
@setup_dir
def add(hosts: tuple[str, ...], folder: Path) -> None:
    """Adds a member for each HOST, and writes a folder with the files to install on that host.

    The folder for each HOST contains a new certificate, and settings based on an existing node's settings.
    """
    echo_lines(Setup(folder).add(hosts))


@setup.command("remove")
@click.argument("names", metavar="NAME...", nargs=-1, required=True)
@setup_dir
def remove(names: tuple[str, ...], folder: Path) -> None:
    """Removes members from the cluster permanently.

    The removed nodes stop running. The command also deletes their subfolders in --dir.
    """
    echo_lines(Setup(folder).remove(names))


@setup.command("update", short_help="Writes the current members into the setup folder.")
@setup_dir
def update(folder: Path) -> None:
    """Writes the cluster's current member list into the folder that `coordinator init` wrote.

    Run this command after you have changed the members without `coordinator setup`, such as with `coordctl member`.
    """
    echo_lines(Setup(folder).update())


@click.group("systemd")
def systemd() -> None:
    """Runs this machine's node as a systemd service. Run these commands as the system's root user.

    `install`, `restore` and `switch` validate their input before they change anything. They then make either all of
    their changes or none, even if they are killed. If the command starts the node and the node does not become ready,
    the command puts back the files that it replaced.
    """
    # Log only errors: the checks run server code, whose warnings would duplicate the command's own messages.
    logs.configure("error", "text")


@systemd.command("install", short_help="Installs and starts this machine's node.")
@click.argument("folder", metavar="DIR", type=click.Path(readable=False, allow_dash=True))
@click.option(
    "--rejoin",
    is_flag=True,
    help="Start the node with an empty data folder, and join the running cluster. Existing data is moved aside, not "
    "deleted. Use this after `coordinator setup add` or `coordctl member replace`.",
)
@click.option(
    "--force",
    is_flag=True,
    help="If the node is already installed, replace not only its certificate, but also its CA file, settings and "
    "systemd unit. The node is restarted if its settings or its unit change. Installed revocation lists are kept.",
)
@ALLOW_OUTAGE
def install(folder: str, rejoin: bool, force: bool, allow_outage: bool) -> None:
    """Installs and starts the node from the folder that `coordinator init` wrote for this machine.

    DIR is the folder that `coordinator init` wrote for this machine, or - to read a tar archive of that folder from
    standard input. The command creates the user `coordinator`, and writes to /etc/coordinator and /etc/systemd/system.
    If the node is already installed, the command replaces only the node's certificate and its member list (the setting
    `cluster`). The member list is replaced only if the list in DIR names the cluster's current members. Neither change
    restarts the node.
    """
    files = read_archive(sys.stdin.buffer) if folder == "-" else read_folder(Path(folder))
    echo_lines(Service().install(files, rejoin=rejoin, force=force, allow_outage=allow_outage))


@systemd.command("switch", short_help="Restarts the installed node with another version.")
@click.argument("environment", metavar="[DIR]", required=False)
@ALLOW_OUTAGE
def switch(environment: str | None, allow_outage: bool) -> None:
    """Restarts the installed node with the Coordinator version in the virtual environment DIR.

    Without DIR, the node gets the version that runs this command. The data format stays unchanged until `coordctl
    upgrade finalize`. Until then you can switch back: run this command from the newer version, and give the older
    version's environment as DIR. The symbolic links `coordinator` and `coordctl` in /usr/local/bin are updated too.
    """
    python = os.path.abspath(f"{environment}/bin/python") if environment else sys.executable
    echo_lines(Service().switch(Path(python), allow_outage=allow_outage))


@systemd.command("restore", short_help="Restarts the installed node with the data of a snapshot.")
@click.argument("snapshot", metavar="FILE")
@click.option(
    "--cluster",
    metavar="NAME=HOST:PORT,...",
    help="The members of the new cluster. They are also written to the setting `cluster` of the installed node. This "
    "option is required if that setting lists an outdated set of members.  [default: the members in that setting]",
)
@REVISION_BUMP
@CLONE
@REPLACE
@ACCEPT_LOST_USERS
def restore(snapshot: str, cluster: str | None, bump_revision: int, **choices: bool) -> None:
    """Restarts the installed node with the data of a snapshot FILE. If FILE is `-`, standard input is read.

    Run this command on every machine, with the same FILE; the nodes then form a new cluster. The earlier data folder is
    kept beside the new one. If the snapshot's cluster still runs, and this node is none of its members, the command
    needs --clone or --replace.
    """
    source = sys.stdin.buffer if snapshot == "-" else Path(snapshot)
    try:
        members = parse_cluster("--cluster", cluster or "")
        echo_lines(Service().restore(source, bump_revision, members, **choices))
    except StaleSetting as stale:
        raise stale.advising(given_command("coordinator systemd restore", snapshot)) from None


@systemd.command("uninstall", short_help="Takes a removed node off this machine.")
def uninstall() -> None:
    """Uninstalls this machine's node, which must already have been removed from its cluster.

    The command stops the node's systemd service, and deletes its unit, settings and certificates. The data folder is
    renamed, and backups are kept.
    """
    echo_lines(Service().uninstall())
