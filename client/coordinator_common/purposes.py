"""The table of purposes: permission presets, such as locks or flags, each with the keys that it needs.

`coordctl role grant` makes its options from the table, and `role get` uses it to show permissions as purposes. When a
call is denied, the error names the purpose that would allow the call.
"""

import shlex
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from coordinator_client.errors import InvalidArgument
from coordinator_common import validation
from coordinator_common.services import service_rules as services

READ, WRITE, READ_WRITE = "read", "write", "read-write"
NAME_LENGTH_MAX = 200

Layout = Mapping[str, str]
"""The settings of the nodes, by name. Only the settings named in `LAYOUT` matter here."""
LAYOUT: Layout = {"zookeeper_prefix": "/zk", "consul_prefix": "/consul/"}
"""The settings that change where keys are stored, with their defaults."""


class Keys(NamedTuple):
    """The single key `key`, or, if `prefix` is true, all keys that begin with `key`."""

    key: bytes
    prefix: bool

    def cover(self, other: Keys) -> bool:
        """Returns whether these keys include all keys of `other`."""
        return other.key.startswith(self.key) if self.prefix else other == self


class Part(NamedTuple):
    """One permission of a purpose."""

    access: str
    pattern: str
    """A key with placeholders for `{name}` and for the settings in `LAYOUT`. It ends with `*` if it is a prefix."""

    @property
    def shared(self) -> bool:
        """Whether this permission's keys don't depend on the option's argument, such as NAME in `--locks NAME`."""
        return "{name}" not in self.pattern

    def keys(self, name: str, layout: Layout) -> Keys:
        """Returns the keys that this part covers if its purpose is granted for `name`."""
        key = self.pattern.removesuffix("*").format_map({**LAYOUT, **layout, "name": name})
        return Keys(key.encode(errors="surrogateescape"), self.pattern.endswith("*"))

    def after_head(self, key: bytes, layout: Layout) -> str | None:
        """Strips the part of the pattern before `{name}` from a key. Returns None if the key lacks that prefix."""
        text = self.pattern.partition("{name}")[0].removesuffix("*")
        head = Part(self.access, text).keys("", layout).key if "{" in text else text.encode()
        return key[len(head) :].decode(errors="surrogateescape") if key.startswith(head) else None


@dataclass(frozen=True)
class Purpose:
    """A permission preset, which is one option of `coordctl role grant`."""

    option: str
    metavar: str
    """The placeholder for the option's argument in the help text. It is empty if the option takes no name."""
    help: str
    parts: tuple[Part, ...]
    in_keys: Callable[[str], str] = str
    """Converts the option's argument to the text that replaces `{name}` in key patterns. Raises InvalidArgument."""

    def grants(self, name: str, layout: Layout = LAYOUT) -> dict[Keys, str]:
        """Returns the permissions that this preset grants for `name`, by key range. Raises InvalidArgument."""
        name, found = self.in_keys(name), dict[Keys, str]()
        for part in self.parts:
            keys = part.keys(name, layout)
            found[keys] = both(found.get(keys, part.access), part.access)
        if self.parts[0] == _OWN_KEYS and (other := _in_the_way(name, layout)):
            raise InvalidArgument(
                f"--{self.option} {name} would include {other}: choose another name"
            )
        return found

    def names_in(self, keys: Keys, layout: Layout) -> Iterator[str]:
        """Yields each name for which this purpose would grant a permission on exactly these keys."""
        for part in self.parts:
            rest = part.after_head(keys.key, layout)
            if rest is not None and not (part.shared and self.metavar):
                name = rest.removesuffix(part.pattern.partition("{name}")[2].removesuffix("*"))
                if part.keys(name, layout) == keys:
                    yield name


def both(one: str, other: str) -> str:
    """Returns the least access that includes both given kinds of access."""
    return one if one == other else READ_WRITE


def _parts(access: str, *patterns: str) -> tuple[Part, ...]:
    return tuple(Part(access, each) for each in patterns)


def _named(*roots: str) -> tuple[Part, ...]:
    """Returns read-write permissions for the key `/ROOT/NAME` and the prefix `/ROOT/NAME.`, for each of `roots`."""
    return _parts(READ_WRITE, *(f"/{root}/{{name}}{end}" for root in roots for end in ("", ".*")))


def _folders(*roots: str) -> tuple[Part, ...]:
    """Returns read-write permissions for the prefixes `/ROOT/NAME/` and `/ROOT/NAME.`, for each of `roots`."""
    return _parts(READ_WRITE, *(f"/{root}/{{name}}{end}" for root in roots for end in ("/*", ".*")))


def _service(name: str) -> str:
    if fault := services.service_fault(name):
        raise InvalidArgument(f"service name {fault}")
    return services.portable_service(name)


def _word(name: str) -> str:
    return validation.name(name, "permission")


def _label(name: str) -> str:
    if not services.SERVICE_PATTERN.fullmatch(name):
        raise InvalidArgument(
            f"{validation.shown(name)} is not a name of 1 to 63 lower-case letters, digits and inner dashes"
        )
    return name


def _application(name: str) -> str:
    if name in ("application", services.NODES):
        raise InvalidArgument(f"{name} is shared by all applications: choose another name")
    return _label(name)


def _path(path: str) -> str:
    if not (name := path.strip("/")):
        raise InvalidArgument("the path is empty; for all keys, grant their prefix")
    return name


def _folder(path: str) -> str:
    if not path:
        raise InvalidArgument("the path is empty; for all keys, give /")
    return path.rstrip("/")


_SERVICE = services.ROOT + "{name}/"
_NODES = f"{services.ROOT}{services.NODES}/"
_OWN_KEYS = Part(READ_WRITE, "/{name}/*")

REGISTER = Purpose(
    "register",
    "SERVICE",
    "Permission to register instances of this service.",
    _parts(
        READ_WRITE,
        *(
            f"{_SERVICE}{each}/*"
            for each in (services.DEFINITIONS, services.STATES, services.CHECKS)
        ),
    ),
    _service,
)
MACHINE = Purpose(
    "machine",
    "NODE",
    "Permission to set the address, health checks and maintenance mode of the named machine. These settings affect "
    "all services on that machine.",
    _parts(
        READ_WRITE,
        services.MACHINES + "{name}",
        f"{_NODES}{services.DEFINITIONS}/{{name}}",
        f"{_NODES}{services.STATES}/{{name}}",
        f"{_NODES}{services.CHECKS}/{{name}}/*",
    ),
    lambda name: services.portable_id(name.lower()),
)
DISCOVER = Purpose(
    "discover",
    "SERVICE",
    "Permission to find the instances of this service.",
    _parts(READ, f"{_SERVICE}*"),
    _service,
)
DISCOVER_ALL = Purpose(
    "discover-all",
    "",
    "Permission to find the instances of all services.",
    _parts(READ, f"{services.ROOT}*"),
)
CONFIG = Purpose(
    "config",
    "PATH",
    "Permission to read the keys below this path.",
    _parts(READ, "{name}/*"),
    _folder,
)
LOCKS = Purpose(
    "locks",
    "NAME",
    "Permission to use the locks, elections, semaphores, barriers and counters whose name is NAME, or starts with "
    "NAME followed by a dot.",
    (
        *_folders("locks", "elections", "semaphores", "double-barriers"),
        *_named("barriers", "counters"),
    ),
    _word,
)
QUEUES = Purpose(
    "queues",
    "NAME",
    "Permission to use the queues whose name is NAME, or starts with NAME followed by a dot.",
    _folders("queues", "priority-queues"),
    _word,
)
TOPICS = Purpose(
    "topics",
    "NAME",
    "Permission to publish and subscribe to the topics and channels whose name is NAME, or starts with NAME followed "
    "by a dot.",
    (*_folders("topics"), *_named("channels")),
    _word,
)
_FLAG_KEYS = ("/flags/{name}", "/flags/{name}.*", "/flags/{name}/*")
_FLAG_REPORTS = _parts(
    READ_WRITE, *(each.replace("/flags/", "/flags-evaluated/") for each in _FLAG_KEYS)
)
_CONFIG_REPORTS = _parts(
    READ_WRITE, "/system/config/faults/{name}/*", "/system/config/programs/{name}/*"
)
FLAGS = Purpose(
    "flags",
    "NAME",
    "Permission to evaluate and change the feature flags whose name is NAME or starts with `NAME.` or `NAME/`.",
    (*_parts(READ_WRITE, *_FLAG_KEYS), *_FLAG_REPORTS),
    _word,
)
SETTINGS = Purpose(
    "settings",
    "APPLICATION",
    "Permission to read and change this application's configuration, to read the configuration that all applications "
    "share, and to report which version of the configuration a program uses.",
    (
        Part(READ_WRITE, "/config/{name}/*"),
        *_parts(READ, "/config/application/*", "/system/schemas/config/{name}/*"),
        *_CONFIG_REPORTS,
    ),
    _word,
)
ZNODES = Purpose(
    "znodes",
    "PATH",
    "Permission to read and write this znode and all znodes below it.",
    _parts(READ_WRITE, "{zookeeper_prefix}/{name}", "{zookeeper_prefix}/{name}/*"),
    _path,
)
CONSUL_KEYS = Purpose(
    "consul-keys",
    "PATH",
    "Permission to read and write the keys below this path in Consul's key-value store.",
    _parts(READ_WRITE, "{consul_prefix}{name}/*"),
    _path,
)
_OF_AN_APPLICATION = (
    REGISTER,
    DISCOVER,
    LOCKS,
    QUEUES,
    TOPICS,
    FLAGS,
    SETTINGS,
    ZNODES,
    CONSUL_KEYS,
)
APP = Purpose(
    "app",
    "NAME",
    "All permissions that the owners of an application need: access to the keys below /NAME/, and to the key "
    "/services/NAME/settings, which configures the service (its proxies, for example). This option also implies "
    f"{', '.join(f'--{each.option}' for each in _OF_AN_APPLICATION)}, each with NAME as its value.",
    (
        _OWN_KEYS,
        Part(READ_WRITE, _SERVICE + services.SETTINGS),
        *(part for each in _OF_AN_APPLICATION for part in each.parts),
    ),
    _application,
)
RUN = Purpose(
    "run",
    "APP",
    "All permissions that a running program needs. This is --app without the right to change the application's "
    "configuration, its feature flags, or the settings of its service.",
    tuple(
        part._replace(access=READ) if part.pattern in ("/config/{name}/*", *_FLAG_KEYS) else part
        for part in APP.parts
        if part.pattern != _SERVICE + services.SETTINGS
    ),
    _application,
)
PURPOSES = (APP, RUN, MACHINE, *_OF_AN_APPLICATION, DISCOVER_ALL, CONFIG)
"""All purposes. A purpose comes before the purposes that it contains."""

_SUGGESTED = {
    READ: (LOCKS, QUEUES, DISCOVER),
    WRITE: (LOCKS, QUEUES, REGISTER, MACHINE, TOPICS, FLAGS, SETTINGS),
}
"""The purposes that a permission error may suggest granting, by the kind of access that was denied.

If a read was denied, the error suggests no purpose that also grants write access. Locks and queues are exceptions,
because they can't be used without writing. For a program's reports on settings and flags, it suggests only `RUN`.
"""


def _in_the_way(name: str, layout: Layout) -> str:
    """Checks whether an application's prefix /NAME/ would cover the keys of a built-in feature, as /locks/ does.

    Returns a description of those keys, or an empty string if there are none.
    """
    own = _OWN_KEYS.keys(name, layout)
    for part in (part for each in _OF_AN_APPLICATION for part in each.parts):
        root = Part(READ, part.pattern.partition("{name}")[0]).keys("", layout).key
        if root.startswith(own.key):
            return f"all keys below {root.decode(errors='replace')}"
    return ""


def grant_for(access: str, keys: Keys) -> str:
    """Returns the arguments of `coordctl role grant` that allow an access to these keys.

    The result is empty if the key is unfit for a suggested command: if it is very long, is not printable UTF-8, or
    begins with `-` like an option.
    """
    text = keys.key.decode(errors="replace")
    if len(text) > NAME_LENGTH_MAX or not text.isprintable() or "\ufffd" in text or text[:1] == "-":
        return ""
    reports = any(part.after_head(keys.key, LAYOUT) for part in (*_FLAG_REPORTS, *_CONFIG_REPORTS))
    for purpose in (RUN,) if reports else _SUGGESTED[READ if access == READ else WRITE]:
        for part in purpose.parts:
            name = (part.after_head(keys.key, LAYOUT) or "").partition("/")[0].removesuffix(".")
            name = name.partition(".")[0] if reports else name
            try:
                granted = purpose.grants(name) if name else {}
            except InvalidArgument:
                continue
            if any(
                own.cover(keys) and each in (access, READ_WRITE) for own, each in granted.items()
            ):
                return f"--{purpose.option} {shlex.quote(name)}"
    if access == READ and keys in DISCOVER_ALL.grants(""):
        return f"--{DISCOVER_ALL.option}"
    return f"{access} {shlex.quote(text)}{' --prefix' * keys.prefix}"


def missing_right(right: str, access: str, keys: Keys) -> str:
    """Says that a user lacks a right, such as "read /a", and which command grants it, if the keys can be typed."""
    grant = grant_for(access, keys)
    consent = "" if keys.key else " --yes"
    how = f"; `coordctl role grant ROLE {grant}{consent}` gives it" if grant else ""
    return f"this needs the right to {right}{how}"
