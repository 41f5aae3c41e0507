"""The TLS options of the commands that connect to both Coordinator and another system."""

import contextlib
import os
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from functools import reduce
from pathlib import Path
from typing import Any

import click

from coordinator.naming import split_address
from coordinator_common.certificates.reloading import as_file
from coordinator_common.certificates.tls import Tls
from coordinator_common.empty_arguments import MayBeEmpty

VARIABLES = {
    "Coordinator": ("COORDINATOR_CACERT", "COORDINATOR_CERT", "COORDINATOR_KEY"),
    "etcd": ("ETCDCTL_CACERT", "ETCDCTL_CERT", "ETCDCTL_KEY"),
    "Consul": ("CONSUL_CACERT", "CONSUL_CLIENT_CERT", "CONSUL_CLIENT_KEY"),
}
"""The environment variables for each system's CA file, certificate and key. Other systems have no such variables."""
FILES = ("cacert", "cert", "key")
SERVER_NAMES = {
    "Coordinator": "COORDINATOR_SERVER_NAME",
    "Consul": "CONSUL_TLS_SERVER_NAME",
    "ZooKeeper": "ZOOKEEPER_SERVER_NAME",
}

Decorator = Callable[[Callable[..., None]], Callable[..., None]]


def prefix_of(system: str) -> str:
    """Returns how the names of a system's TLS options begin."""
    return "--" if system == "Coordinator" else f"--{system.lower()}-"


def together(*options: Decorator) -> Decorator:
    """Returns a decorator that adds several options, which the help lists in this order."""
    return lambda command: reduce(lambda inner, add: add(inner), reversed(options), command)


def tls_options(system: str) -> Decorator:
    """Returns a decorator that adds the TLS options for Coordinator and for the other system."""
    return together(
        *_options_of("Coordinator", "our", "Coordinator's nodes"),
        *_options_of(system, "their", f"the {system} servers"),
    )


def _options_of(system: str, whose: str, servers: str) -> Iterator[Decorator]:
    helps = (
        f"CA certificates (PEM) for verifying {servers}.",
        f"Client certificate (PEM) for {system}.",
        f"Private key (PEM) of the client certificate for {system}.",
    )
    for file, variable, help in zip(FILES, VARIABLES.get(system, [None] * 3), helps, strict=True):
        yield click.option(
            prefix_of(system) + file,
            f"{whose}_{file}",
            type=MayBeEmpty(),
            metavar="FILE",
            envvar=variable,
            help=f"{help}  [default: ${variable}]" if variable else help,
        )


def tls_of(given: Mapping[str, Any]) -> tuple[Tls, Tls]:
    """Returns the TLS files for Coordinator and for the other system, from the parameters of a command."""
    ours, theirs = (Tls(*(given[f"{w}_{file}"] for file in FILES)) for w in ("our", "their"))
    return ours, theirs


def tls_for(system: str, addresses: str, files: Tls) -> Tls | None:
    """Returns the TLS settings for the value of --from or --to, or None for plain connections.

    Files or an https URL turn TLS on. A variable such as CONSUL_HTTP_SSL does not, because it belongs to the address
    in another variable, which may have another port or point to the new cluster. Raises click.UsageError.
    """
    if files == Tls() and "https://" not in addresses:
        return None
    if system == "Consul" and not files.ca_file and (folder := os.environ.get("CONSUL_CAPATH")):
        files = replace(files, ca_file=_joined(Path(folder)))
    name = os.environ.get(SERVER_NAMES.get(system, ""), "").strip()
    with contextlib.suppress(ValueError):
        # Consul's tools accept a port after the name, and ignore it.
        name = split_address(name)[0]
    try:
        name.encode("idna")
    except UnicodeError:
        raise click.UsageError(f"{SERVER_NAMES[system]} is not a host name") from None
    return replace(files, server_name=name or None)


def variables_for_tls(system: str) -> list[str]:
    """Returns the names of the variables in this environment that turn TLS on for a system."""
    return [each for each in VARIABLES.get(system, ()) if os.environ.get(each)]


def _joined(folder: Path) -> Path:
    """Returns a file with all CA certificates below a folder. It lasts until the command ends."""
    try:
        found = [each.read_bytes() for each in sorted(folder.rglob("*")) if each.is_file()]
    except OSError as error:
        raise click.UsageError(f"can't read CONSUL_CAPATH: {error}") from None
    if not (content := b"\n".join(each for each in found if b"BEGIN CERTIFICATE" in each)):
        raise click.UsageError(f"CONSUL_CAPATH: there is no certificate in PEM below {folder}")
    return click.get_current_context().with_resource(as_file(content))
