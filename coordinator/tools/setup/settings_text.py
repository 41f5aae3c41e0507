"""Edits a node's settings file as text, so that comments and all else are kept. All functions raise ConfigError."""

import json
import re
import socket
import tomllib
from typing import Any

from coordinator.errors import ConfigError
from coordinator.settings.core import Member, cluster_text, parse_cluster
from coordinator.tools.setup.folders import Machine
from coordinator_common.addresses import split_port
from coordinator_common.configuration.text import InvalidDocument, decode


def cluster_in(content: bytes) -> tuple[Member, ...]:
    """Returns the setting `cluster`."""
    return parse_cluster("cluster", _values(content).get("cluster", ""))


def with_cluster(content: bytes, cluster: tuple[Member, ...]) -> bytes:
    """Returns the content of a settings file, with its setting `cluster` changed to the given members."""
    if set(cluster_in(content)) == set(cluster):
        return content
    if _values(content).get("join") and not _values(content).get("rejoin"):
        # Without `rejoin`, the settings `join` and `cluster` exclude each other.
        content = _with(content, "join", "")
    return _with(content, "cluster", cluster_text(cluster))


def for_machine(content: bytes, before: Machine, after: Machine) -> bytes:
    """Adapts the settings of machine `before` to `after`, by replacing the name, certificate paths and addresses."""
    for name, value in _values(content).items():
        if not isinstance(value, str) or name == "cluster":
            continue
        new = value.replace(f"/node-{before.name}.", f"/node-{after.name}.")
        host, port = split_port(value)
        if name.endswith("_address") and port.isdigit():
            if host.strip("[]").lower() == before.host:
                new = after.address(int(port))
            elif host == "0.0.0.0" and after.families == {socket.AF_INET6}:
                # A wildcard may be the operator's choice, so it stays unless it can't work.
                new = f"{after.everywhere}:{port}"
        if new != value:
            content = _with(content, name, new)
    return _with(content, "name", after.name)


def _with(content: bytes, name: str, value: str) -> bytes:
    wanted, text = _values(content) | {name: value}, decode(content)
    line = f"{name} = {json.dumps(value, ensure_ascii=False)}"
    simple = rf"""^[ \t]*{name}[ \t]*=[ \t]*("[^"\n]*"|'[^'\n]*'|\[[^\]]*\]|\{{[^}}\n]*\}})"""
    text, found = re.subn(simple, lambda _: line, text, count=1, flags=re.MULTILINE)
    edited = (text if found else f"{line}\n{text}").encode()
    try:
        if _values(edited) == wanted:
            return edited
    except ConfigError:
        pass
    raise ConfigError(
        f'the setting {name} can\'t be updated: write it in one line, as {name} = "..."'
    )


def _values(content: bytes) -> dict[str, Any]:
    try:
        return tomllib.loads(decode(content))
    except (InvalidDocument, tomllib.TOMLDecodeError) as error:
        raise ConfigError(f"the settings are not TOML: {error}") from None
