"""Reads and validates a node's settings. Flags override the environment, which overrides the TOML file.

Raises `errors.ConfigError`, whose message names the invalid setting and the valid values.
"""

import os
import tomllib
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from coordinator.errors import ConfigError
from coordinator.naming import is_loopback
from coordinator.settings.core import CORE, Settings
from coordinator.settings.fields import (
    TABLES,
    Listening,
    Section,
    Setting,
    addresses,
    declared,
    parse_address,
)
from coordinator_common.configuration.text import InvalidDocument, decode

ENVIRONMENT_PREFIX = "COORDINATOR_"
PLACES = ("name", "data_dir", "cluster", "join", "cluster_token")
"""The settings that choose a node's folder and cluster. An empty flag or variable never clears them."""


def load(
    flags: Mapping[str, Any],
    environment: Mapping[str, str] = os.environ,
    file: str | None = None,
    *,
    sections: Sequence[type[Section]],
) -> Settings:
    """Returns the validated settings.

    `flags` has the values from the command line, by name. `sections` are the sections of gateways and features.
    """
    known = all_settings(sections)
    given = dict(_from_file(file, known)) if file is not None else {}
    given.update(_from_environment(environment, known))
    given.update({name: value for name, value in flags.items() if value is not None})
    values: dict[str, Any] = {}
    for name, value in given.items():
        if name not in known:
            raise ConfigError(f"there is no setting {name}{_where_it_belongs(name, known)}")
        values[known[name].name] = known[name].parse(name, value)
    settings, *others = (
        kind(**{each.name: values[each.name] for each in declared(kind) if each.name in values})
        for kind in (*CORE, *sections)
    )
    assert isinstance(settings, Settings)
    settings = settings.having(*others)
    for section in settings.sections:
        section.check(settings)
    _check_addresses(settings)
    return settings


def all_settings(sections: Sequence[type[Section]]) -> dict[str, Setting]:
    """Returns the settings of the core and of further sections, by their full names."""
    found: dict[str, Setting] = {}
    for kind in (*CORE, *sections):
        for setting in declared(kind):
            if found.setdefault(setting.name, setting) is not setting:
                raise TypeError(f"the setting {setting.name} is declared twice")
    return {setting.full_name: setting for setting in found.values()}


def _where_it_belongs(name: str, known: Mapping[str, Setting]) -> str:
    """Returns a hint for a setting that is in the wrong table, or an empty string if no setting has that name."""
    for full_name, setting in known.items():
        if setting.name == name.rpartition(".")[2]:
            place = (
                f"below the line [{setting.table}]"
                if setting.table
                else "at the top, above all tables"
            )
            variable = ENVIRONMENT_PREFIX + full_name.replace(".", "_").upper()
            return f": in the file, {setting.name} belongs {place}; its variable is {variable}"
    return ""


def _from_file(file: str, known: Mapping[str, Setting]) -> Iterator[tuple[str, object]]:
    for name, value in _read_file(Path(file)).items():
        if isinstance(value, dict) and name not in known and (value or name in TABLES):
            yield from ((f"{name}.{key}", each) for key, each in value.items())
        elif name not in TABLES:
            yield name, value
        else:
            raise ConfigError(f"{file}: limits and timing are tables")


def _from_environment(
    environment: Mapping[str, str], known: Mapping[str, Setting]
) -> Iterator[tuple[str, object]]:
    for variable, value in environment.items():
        if not variable.startswith(ENVIRONMENT_PREFIX):
            continue
        name, text = variable.removeprefix(ENVIRONMENT_PREFIX).lower(), value.strip()
        table, underscore, rest = name.partition("_")
        # Many tools pass an unset variable as an empty string. So ignore an empty variable, unless the setting's
        # default is empty too, so that a variable can turn off what the file turns on.
        if table in TABLES and underscore:
            if text:
                yield f"{table}.{rest}", text
        elif name in known and (text or not (known[name].default or name in PLACES)):
            yield name, text


def _read_file(path: Path) -> dict[str, Any]:
    try:
        content = path.read_bytes()
    except (OSError, ValueError) as error:
        reason = getattr(error, "strerror", None) or error
        raise ConfigError(f"can't read the configuration file {path}: {reason}") from error
    try:
        return tomllib.loads(decode(content))
    except InvalidDocument as error:
        raise ConfigError(f"the configuration file {path}: {error}") from error
    except tomllib.TOMLDecodeError as error:
        raise ConfigError(f"the configuration file {path} is not TOML: {error}") from error


def _check_addresses(settings: Settings) -> None:
    """Refuses an address that is used twice, or that other machines can reach without protection."""
    seen: dict[str, str] = {}
    for section in settings.sections:
        for name, address, listening in addresses(section):
            host, _ = parse_address(name, address)
            danger = _danger(settings, name, listening)
            own = listening.allowed_by
            allowed = settings.insecure or (own and getattr(section, own))
            if danger and not allowed and not is_loopback(host):
                raise ConfigError(
                    f"{name}: {host} can be reached from other machines, and {danger}, use a loopback address, or "
                    f"allow it with --{own.replace('_', '-') or 'insecure'}"
                )
            if seen.setdefault(address, name) != name:
                raise ConfigError(f"{seen[address]} and {name} are the same")


def _danger(settings: Settings, name: str, listening: Listening) -> str:
    """Returns why it is unsafe to expose an address and how to fix that, or an empty string if it is safe."""
    if listening.tls:
        if not settings.tls_cert_file:
            return (
                "connections are not encrypted; set tls_cert_file, tls_key_file and either tls_client_ca_file or "
                "login_required"
            )
        if not settings.tls_client_ca_file and not settings.login_required:
            return (
                "without tls_client_ca_file anybody may write there; set it, or login_required for clients with "
                "passwords"
            )
        if settings.tls_optional:
            return "with tls_optional anybody may write there; leave it out"
        return ""
    if name == "peer_address":
        if not settings.peer_tls_cert_file:
            return (
                "connections are not encrypted; set peer_tls_cert_file, peer_tls_key_file and "
                "peer_tls_ca_file"
            )
        if settings.peer_tls_optional:
            return "with peer_tls_optional members need no certificate; leave it out"
        return ""
    if name == "http_address" and settings.tls_cert_file and not settings.tls_optional:
        return ""  # With mandatory TLS, this address serves only metrics and health.
    return "connections are not encrypted; leave it out"
