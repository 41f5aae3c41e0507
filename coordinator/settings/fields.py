"""Declares settings. Each is a field of a *section*, a frozen dataclass defined beside the code that uses it:

    @dataclass(frozen=True)
    class EchoSettings(Section):
        echo_address: str = address("Address for echo clients. The gateway is off by default.", local_port=9)
        echo_connections_max: int = limit(100, "Maximum number of echo connections.", descriptors=True)

The flag, the environment variable, the entry in the file, the validation, the port in local clusters and the row in the
manual all come from this declaration. Names are unique over all sections, and end with their unit.
"""

from __future__ import annotations

import dataclasses
import ipaddress
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any

from coordinator.errors import ConfigError
from coordinator.naming import is_wildcard, split_address

if TYPE_CHECKING:
    from coordinator.settings.core import Settings

TABLES = ("limits", "timing")
"""The tables of the TOML file. The settings in these tables have no command-line flags."""
NETWORKS_MAX = 256

_BOOLEANS = dict.fromkeys(("true", "1", "yes", "on"), True) | dict.fromkeys(
    ("false", "0", "no", "off", ""), False
)


@dataclass(frozen=True)
class Section:
    """The settings of one part of a node."""

    def check(self, settings: Settings) -> None:
        """Raises ConfigError if the settings don't fit together. Each single value has already been validated."""


@dataclass(frozen=True)
class Listening:
    """The properties of the server that listens at a declared address."""

    tls: bool
    """Whether the node's client TLS settings, such as `tls_cert_file`, apply to this server.

    If they do not, a non-loopback address requires `insecure` or `allowed_by`. See `load._danger` for the exceptions to
    this rule.
    """
    local_port: int | None
    """The index of this port among a node's ten ports in a local cluster, or None if local clusters don't open it."""
    allowed_by: str = ""
    """The name of a boolean setting in the same section that acts like `insecure`, but only for this address."""


@dataclass(frozen=True)
class Setting:
    """The declaration of one setting."""

    help: str
    parse: Callable[[str, object], object]
    """Takes the setting's full name and the user's input; returns the value, or raises ConfigError."""
    metavar: str = "TEXT"
    table: str = ""
    """The TOML table that contains the setting (one of `TABLES`). It is empty for a top-level setting."""
    listening: Listening | None = None
    """The properties of the server, if the setting is an address on which the node listens. Otherwise None."""
    descriptors: bool = False
    """Whether each item that this limit counts, such as a connection, needs a file descriptor."""
    internal: bool = False
    """Whether the setting is only meant for tests and tuning. The manual lists such settings separately."""
    capped_by: tuple[str, ...] = ()
    """The names of the settings that cap this setting. Raising it above any of their values has no effect."""
    name: str = ""
    default: object = None

    @property
    def full_name(self) -> str:
        """The name with its table, such as `limits.watches_max`."""
        return f"{self.table}.{self.name}" if self.table else self.name

    @property
    def flag(self) -> str:
        """The option of `coordinator serve`, or an empty string if the setting has no flag."""
        return "" if self.table else f"--{self.name.replace('_', '-')}"

    @property
    def default_text(self) -> str:
        """The default as users would write it."""
        if isinstance(self.default, bool):
            return str(self.default).lower()
        return str(self.default) if self.default != () else ""


def declared(section: type[Section]) -> Iterator[Setting]:
    """Yields the settings of a section. Raises TypeError if a field is not declared by a function of this module."""
    for field in dataclasses.fields(section):
        if Setting in field.metadata:
            setting: Setting = field.metadata[Setting]
            yield dataclasses.replace(setting, name=field.name, default=field.default)
        elif Section not in field.metadata:
            raise TypeError(f"{section.__name__}.{field.name} is not declared as a setting")


def addresses(section: Section) -> Iterator[tuple[str, str, Listening]]:
    """Yields the name, value and declaration of each non-empty listening address in a section."""
    for setting in declared(type(section)):
        if setting.listening is not None and (value := getattr(section, setting.name)):
            yield setting.name, value, setting.listening


def is_served(section: Section) -> bool:
    """Returns whether a section is enabled: it declares no listening address, or it has a non-empty address."""
    return any(addresses(section)) or not any(each.listening for each in declared(type(section)))


def declare[ValueT](default: ValueT, setting: Setting, *, secret: bool = False) -> ValueT:
    """Declares a setting with a parser of its own. A `secret` setting is left out of `repr`."""
    return dataclasses.field(default=default, repr=not secret, metadata={Setting: setting})


def text(default: str, help: str, *, metavar: str = "TEXT", secret: bool = False) -> str:
    """Declares a string setting."""
    return declare(default, Setting(help, _text, metavar), secret=secret)


def file(help: str) -> str:
    """Declares the path of a file, which is empty by default."""
    return text("", help, metavar="FILE")


def switch(help: str) -> bool:
    """Declares a boolean setting that is off by default."""
    return declare(False, Setting(help, _boolean))


def choice(words: tuple[str, ...], help: str, synonyms: Mapping[str, str] | None = None) -> str:
    """Declares a setting whose value is one of `words`, ignoring case. The first word is the default."""
    return declare(
        words[0], Setting(help, partial(_choice, words, synonyms or {}), "|".join(words))
    )


def address(
    help: str,
    default: str = "",
    *,
    tls: bool = True,
    local_port: int | None = None,
    allowed_by: str = "",
) -> str:
    """Declares a `host:port` on which the node listens.

    Users may leave the address empty if it has no `default`. See `Listening` for the keyword arguments.
    """

    def parse(name: str, value: object) -> str:
        found = _text(name, value)
        if found or default:
            parse_address(name, found)
        return found

    listening = Listening(tls, local_port, allowed_by)
    return declare(default, Setting(help, parse, "HOST:PORT", listening=listening))


def items(
    example: str,
    help: str,
    check: Callable[[str, str], object] | None = None,
    most: int | None = None,
) -> tuple[str, ...]:
    """Declares a list setting that is empty by default.

    `check` is called with the name of the setting and each item. It raises ConfigError if the item is invalid.
    """

    def parse(name: str, value: object) -> tuple[str, ...]:
        parts = value.split(",") if isinstance(value, str) else value
        if not isinstance(parts, list) or not all(isinstance(part, str) for part in parts):
            raise ConfigError(f"{name} must be text like {example},{example}, or a list")
        found = tuple(dict.fromkeys(filter(None, (part.strip() for part in parts))))
        if most is not None and len(found) > most:
            raise ConfigError(f"{name}: more than {most} items")
        if check is not None:
            for item in found:
                check(name, item)
        return found

    return declare((), Setting(help, parse, f"{example},..."))


def remote_address(help: str) -> str:
    """Declares a `host:port` that others connect to, which is empty by default."""

    def parse(name: str, value: object) -> str:
        found = _text(name, value)
        if found and is_wildcard(parse_address(name, found)[0]):
            raise ConfigError(
                f"{name}: nobody can connect to {found}; give this machine's name or address"
            )
        return found

    return declare("", Setting(help, parse, "HOST:PORT"))


def networks(help: str) -> tuple[str, ...]:
    """Declares a list of IP networks."""
    return items("10.0.0.0/8", help, _check_network, NETWORKS_MAX)


def limit(
    default: int,
    help: str,
    *,
    least: int = 1,
    most: int | None = None,
    descriptors: bool = False,
    internal: bool = False,
    capped_by: tuple[str, ...] = (),
    table: str = "limits",
) -> int:
    """Declares a number in the table `limits`; see `Setting` for `descriptors`, `internal` and `capped_by`."""
    parse = partial(_number, least, most)
    setting = Setting(
        help, parse, table=table, descriptors=descriptors, internal=internal, capped_by=capped_by
    )
    return declare(default, setting)


timing = partial(limit, table="timing")
"""Declares a timeout or a period, in the table `timing`."""


def parse_address(name: str, address: str) -> tuple[str, int]:
    """Splits `host:port` or `[IPv6]:port` into host and port. Raises a ConfigError that names the setting."""
    try:
        return split_address(address)
    except ValueError as error:
        raise ConfigError(f"{name}: {error}") from None


def _text(name: str, value: object) -> str:
    if not isinstance(value, str):
        raise ConfigError(f"{name} must be text, not {value!r}")
    return value


def _boolean(name: str, value: object) -> bool:
    if isinstance(value, bool):
        return value
    if isinstance(value, str) and (word := value.strip().lower()) in _BOOLEANS:
        return _BOOLEANS[word]
    raise ConfigError(f"{name} must be true or false, not {value!r}")


def _choice(words: tuple[str, ...], synonyms: Mapping[str, str], name: str, value: object) -> str:
    word = value.strip().lower() if isinstance(value, str) else ""
    word = synonyms.get(word, word)
    if word not in words:
        raise ConfigError(f"{name} must be one of {', '.join(words)}, not {value!r}")
    return word


def _number(least: int, most: int | None, name: str, value: Any) -> int:
    try:
        number = None if isinstance(value, bool | float) else int(value)
    except TypeError, ValueError:
        number = None
    if number is not None and number >= least and (most is None or number <= most):
        return number
    if most is not None:
        wanted = f"a whole number between {least} and {most}"
    else:
        wanted = "a positive whole number" if least == 1 else f"a whole number from {least}"
    raise ConfigError(f"{name} must be {wanted}, not {value!r}")


def _check_network(name: str, network: str) -> None:
    try:
        ipaddress.ip_network(network)
    except ValueError:
        raise ConfigError(
            f"{name}: {network!r} is not a network like 10.0.0.0/8 or fd00::/8"
        ) from None
