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
"""The environment variables for the files of the systems that have any."""
FILES = ("cacert", "cert", "key")

Command = Callable[..., None]


def tls_options(system: str) -> Callable[[Command], Command]:
    """Returns what adds the options for Coordinator, and those for another system."""
    sides = (
        ("Coordinator", "", "our", "Coordinator", "Coordinator's nodes"),
        (system, f"{system.lower()}-", "their", f"the {system}", f"the {system}"),
    )

    def add(command: Command) -> Command:
        for name, prefix, whose, it, servers in reversed(sides):
            helps = (
                f"Authorities (PEM) that signed the certificates of {servers}.",
                f"Client certificate (PEM) for {it}.",
                "Private key of this certificate (PEM).",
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
    """Returns the files for Coordinator and those for the other system, from the parameters of a command."""
    ours, theirs = (Tls(*(given[f"{w}_{file}"] for file in FILES)) for w in ("our", "their"))
    return ours, theirs
