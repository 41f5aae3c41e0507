"""The TLS options of the commands that connect to both Coordinator and another system."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

import click

from coordinator_common.tls import Tls

VARIABLES = {
    "Coordinator": ("COORDINATOR_CACERT", "COORDINATOR_CERT", "COORDINATOR_KEY"),
    "etcd": ("ETCDCTL_CACERT", "ETCDCTL_CERT", "ETCDCTL_KEY"),
    "Consul": ("CONSUL_CACERT", "CONSUL_CLIENT_CERT", "CONSUL_CLIENT_KEY"),
}
"""The environment variables for each system's CA file, certificate and key. Other systems have no such variables."""
FILES = ("cacert", "cert", "key")

Command = Callable[..., None]


def tls_options(system: str) -> Callable[[Command], Command]:
    """Returns a decorator that adds the TLS options for Coordinator and for the other system."""
    sides = (
        ("Coordinator", "", "our", "Coordinator", "Coordinator's nodes"),
        (system, f"{system.lower()}-", "their", system, f"the {system} servers"),
    )

    def add(command: Command) -> Command:
        for name, prefix, whose, it, servers in reversed(sides):
            helps = (
                f"CA certificates (PEM) for verifying {servers}.",
                f"Client certificate (PEM) for {it}.",
                f"Private key (PEM) of the client certificate for {it}.",
            )
            options = zip(FILES, VARIABLES.get(name, (None, None, None)), helps, strict=True)
            for file, variable, help in reversed(list(options)):
                command = click.option(
                    f"--{prefix}{file}",
                    f"{whose}_{file}",
                    metavar="FILE",
                    envvar=variable,
                    help=f"{help}  [default: ${variable}]" if variable else help,
                )(command)
        return command

    return add


def tls_of(given: Mapping[str, Any]) -> tuple[Tls, Tls]:
    """Returns the TLS files for Coordinator and for the other system, from the parameters of a command."""
    ours, theirs = (Tls(*(given[f"{w}_{file}"] for file in FILES)) for w in ("our", "their"))
    return ours, theirs
