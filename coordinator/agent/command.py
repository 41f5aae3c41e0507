"""The command `coordinator agent`. Options that Consul has are spelled with one dash, too."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import click

from coordinator_client._shared.quick_imports import quick_imports

_UNUSED = ("colorama", "cryptography", "greenlet", "rich")
"""structlog would import these, which takes memory."""

_SETTINGS = {
    "data-dir": ("data_dir", "DIR", "Where the agent keeps its id, and what is registered through its API."),
    "node": ("node_name", "NAME", "The name of the host; by default, its host name."),
    "datacenter": ("datacenter", "NAME", "Join only a cluster with this `consul_datacenter`."),
    "advertise": ("advertise_addr", "IP", "The address of the host; by default, the one that reaches the nodes."),
    "bind": ("bind_addr", "IP", "The same, if -advertise is not given."),
    "client": ("client_addr", "IP", "Where the API and DNS are served; by default, at 127.0.0.1."),
    "log-level": ("log_level", "LEVEL", "debug, info, warn or error."),
}  # fmt: skip
"""Options that replace a setting of the files."""


def _option(name: str, **options: Any) -> Callable[[Callable[..., None]], Callable[..., None]]:
    return click.option(f"--{name}", f"-{name}", **options)


def _setting_options(command: Callable[..., None]) -> Callable[..., None]:
    for name, (_, metavar, help) in reversed(_SETTINGS.items()):
        command = _option(name, metavar=metavar, help=help)(command)
    return command


@click.command("agent")
@click.option(
    "--nodes",
    default="",
    metavar="HOST:PORT,...",
    envvar="COORDINATOR_AGENT_NODES",
    help="The `consul_address` of each node, also from COORDINATOR_AGENT_NODES; by default, the hosts in retry_join, "
    "at port 8500.",
)
@_option("config-dir", multiple=True, metavar="DIR", help="A folder with .json and .hcl files.")
@_option("config-file", multiple=True, metavar="FILE", help="Such a file; read after the folders.")
@_option("hcl", multiple=True, metavar="TEXT", help="Further settings.")
@_setting_options
@_option("retry-join", multiple=True, metavar="HOST", help="The host of a node.")
@_option("node-meta", multiple=True, metavar="KEY:VALUE", help="Metadata of the host.")
@_option("http-port", type=int, metavar="PORT", help="Of the API; by default 8500, -1: none.")
@_option("dns-port", type=int, metavar="PORT", help="Of DNS; by default 8600, -1: none.")
@_option("enable-local-script-checks", is_flag=True, help="Run the script checks in the files.")
@click.option(
    "--ttl",
    type=click.FloatRange(1, 3600),
    default=10,
    show_default=True,
    metavar="SECONDS",
    help="The host counts as failed after this time without a heartbeat.",
)
@click.option("--insecure", is_flag=True, help="Talk to nodes on other machines without TLS.")
@click.option(
    "--validate", is_flag=True, help="Only check the configuration, and the files that it names."
)
def agent(nodes: str, ttl: float, insecure: bool, validate: bool, **given: Any) -> None:
    """Takes the place of `consul agent` on a host: serves Consul's API and DNS, and runs the host's checks.

    SIGHUP reloads the files. docs/clients/consul-agent.md describes it.
    """
    settings = {setting: given[name.replace("-", "_")] for name, (setting, *_) in _SETTINGS.items()}
    ports = {name: given[f"{name}_port"] for name in ("http", "dns")}
    settings |= {
        "retry_join": list(given["retry_join"]),
        "node_meta": {
            pair.partition(":")[0]: pair.partition(":")[2] for pair in given["node_meta"]
        },
        "ports": {name: port for name, port in ports.items() if port is not None},
        "enable_local_script_checks": given["enable_local_script_checks"],
    }
    with quick_imports(without=_UNUSED):
        from coordinator.agent import assembly, files

    def read() -> list[files.Source]:
        return [
            *files.read_all([*given["config_dir"], *given["config_file"]]),
            *(files.parse("-hcl", text.encode(), hcl=True) for text in given["hcl"]),
            files.Source("options", "", {name: each for name, each in settings.items() if each}),
        ]

    plan = assembly.Plan(read, assembly.Link(nodes, insecure, ttl))
    if validate:
        registry, ignored = plan.config.registry, " ".join(plan.config.ignored) or "none"
        click.echo(f"Services: {' '.join(sorted(registry.services)) or 'none'}")
        click.echo(f"Checks: {' '.join(sorted(registry.checks)) or 'none'}")
        click.echo(f"Settings without effect: {ignored}")
        if missing := plan.config.missing_programs():
            click.echo(f"Warning: missing or not executable: {' '.join(missing)}", err=True)
    else:
        plan.run()
