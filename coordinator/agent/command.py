"""The command `coordinator agent`. Consul's options are also accepted with a single dash, as Consul spells them."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import click

from coordinator.agent.known_settings import flags
from coordinator_common.habits import for_flag
from coordinator_common.quick_imports import quick_imports

_UNUSED = ("colorama", "cryptography", "greenlet", "rich")
"""structlog would import these, which takes memory."""

_SHOWN = {
    "data-dir": ("DIR", "Where the agent keeps its id, and what is registered through its API."),
    "node": ("NAME", "The name of the host; by default, its host name."),
    "datacenter": ("NAME", "Join only a cluster with this `consul_datacenter`."),
    "advertise": ("IP", "The address of the host; by default, the one that reaches the nodes."),
    "bind": ("IP", "The same, if -advertise is not given."),
    "client": ("IP", "Where the API and DNS are served; by default, at 127.0.0.1."),
    "log-level": ("LEVEL", "debug, info, warn or error."),
    "retry-join": ("HOST", "The host of a node."),
    "node-meta": ("KEY:VALUE", "Metadata of the host."),
    "http-port": ("PORT", "Of the API; by default 8500, -1: none."),
    "dns-port": ("PORT", "Of DNS; by default 8600, -1: none."),
    "enable-local-script-checks": ("[BOOL]", "Run the script checks in the files."),
}
"""The flags that the help shows, of those that stand for a setting."""
_KINDS: dict[type, dict[str, Any]] = {
    str: {},
    int: {"type": int},
    list: {"multiple": True},
    # As in Go, `=false` may follow.
    bool: {"type": bool, "is_flag": False, "flag_value": True},
}


def _option(name: str, **options: Any) -> Callable[[Callable[..., None]], Callable[..., None]]:
    return click.option(f"--{name}", f"-{name}", **options)


def _setting_options(command: Callable[..., None]) -> Callable[..., None]:
    known = flags()
    for name in reversed(_SHOWN | known):
        metavar, help = _SHOWN.get(name, ("", ""))
        options = _KINDS[known[name][1]]
        command = _option(name, metavar=metavar, help=help, hidden=not help, **options)(command)
    return command


def _settings_in(given: dict[str, Any]) -> dict[str, Any]:
    """Returns the flags as the content of a file."""
    found: dict[str, Any] = {}
    for flag, (setting, kind) in flags().items():
        value = given[flag.replace("-", "_")]
        if value not in (None, "", ()):
            block, _, name = setting.rpartition(".")
            if name == "node_meta":
                value = dict(pair.partition(":")[::2] for pair in value)
            elif kind is list:
                value = list(value)
            place = found.setdefault(block, {}) if block else found
            place[name] = value
    return found


@click.command("agent", short_help="Takes the place of `consul agent` on a host.")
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
@_option("config-format", type=click.Choice(["hcl", "json"]), hidden=True)
@_option("hcl", multiple=True, metavar="TEXT", help="Further settings.")
@_setting_options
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

    SIGHUP reloads the files. docs/clients/consul-agent.md describes it. docs/reference/agent-settings.md lists
    Consul's further flags.
    """
    for flag in ("dev", "server"):
        if given[flag]:
            raise click.UsageError(str(for_flag(flag, ["agent"])))
    settings, paths = _settings_in(given), [*given["config_dir"], *given["config_file"]]
    with quick_imports(without=_UNUSED):
        from coordinator.agent import assembly, files

    def read() -> list[files.Source]:
        return [
            *files.read_all(paths, given["config_format"]),
            *(files.parse("-hcl", text.encode(), hcl=True) for text in given["hcl"]),
            files.Source("options", "", settings),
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
        plan.run(paths)
