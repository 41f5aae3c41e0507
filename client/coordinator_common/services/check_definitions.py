"""Parses and validates the health checks of a service instance (docs/reference/keys.md has the fields).

Any client can store an invalid definition, so each error has a message that is meant for users. The client library
applies the same validation when a program declares a check.
"""

import re
from collections.abc import Callable, Mapping
from typing import Any
from urllib.parse import urlsplit

import msgspec

from coordinator_common.addresses import bracketed
from coordinator_common.pickling import PicklableError
from coordinator_common.services.service_reader import ALIAS
from coordinator_common.services.service_rules import ADDRESS_PATTERN, portable_id

INITIALS = ("starting", "passing", "warning", "critical")
METHODS = ("GET", "HEAD", "OPTIONS", "POST", "PUT")
DAY_MS = 86_400_000
TIMEOUT_MS_MAX = 60_000
COUNT_MAX = 100
HEADERS_MAX = 32
TEXT_SIZE_MAX = 1024
REQUEST_PART_SIZE_MAX = 16_384
"""The limit in characters for the URL of an HTTP check, for its body, and for the value of each header."""
LOOPBACK_HOSTS = ("localhost", "127.0.0.1", "::1")
"""The names by which a checked program usually refers to its own machine."""
ALIAS_INTERVAL_S = 30.0
"""The interval of an alias check.

An alias check copies the health of another instance, and runs whenever that instance changes. The periodic run is only
a retry, in case the check's result could not be written after such a change.
"""

_HEADER_NAME = re.compile(r"[A-Za-z0-9!#$%&'*+.^_`|~-]{1,128}")
_URL = re.compile(r"(https?://[^\s/?#@]+)?(/[\x21-\x22\x24-\x7e]*)?", re.ASCII)
_STATUS = re.compile(r"[1-5]\d\d(-[1-5]\d\d)?(,[1-5]\d\d(-[1-5]\d\d)?){0,15}", re.ASCII)
_FRAMING = frozenset(
    {"connection", "content-length", "expect", "te", "trailer", "transfer-encoding", "upgrade"}
)
"""Headers that control how a request is transferred. A check can't set them."""


class InvalidCheck(ValueError, PicklableError):
    """A field of a check is invalid. The message consists of `field`, `separator` and `fault`."""

    def __init__(self, field: str, fault: str, separator: str = " ") -> None:
        super().__init__(f"{field}{separator}{fault}")
        self.field = field
        self.fault = fault


class HttpTarget(msgspec.Struct, frozen=True):
    """The request that an HTTP check sends, and the conditions that the response must meet for the check to pass."""

    host: str
    port: int
    tls: bool
    path: str
    method: str
    headers: tuple[tuple[str, str], ...]
    status: str
    body_contains: str
    tls_verify: bool
    body: str = ""
    warning_status: int = 0
    """The HTTP status code that gives the result `warning`. 0 means that there is no such code."""
    redirects: bool = False
    """Whether redirects are followed."""
    server_name: str = ""
    """The name that the server's certificate must have. If it is empty, `host` is used."""

    @property
    def authority(self) -> str:
        """The value of the header Host."""
        host = bracketed(self.host)
        return host if self.port == (443 if self.tls else 80) else f"{host}:{self.port}"

    def expects(self, code: int) -> bool:
        """Returns whether an HTTP status code is among the codes that the check accepts as healthy."""
        for part in self.status.split(","):
            first, _, last = part.partition("-")
            if int(first) <= code <= int(last or first):
                return True
        return False


class TcpTarget(msgspec.Struct, frozen=True):
    """The address that a TCP health check connects to."""

    host: str
    port: int
    tls: bool = False
    tls_verify: bool = True
    server_name: str = ""


class GrpcTarget(msgspec.Struct, frozen=True):
    """A server whose health service must report SERVING."""

    host: str
    port: int
    service: str
    tls: bool
    server_name: str = ""


class Alias(msgspec.Struct, frozen=True):
    """The instance or machine whose health an alias check copies."""

    node: str
    id: str
    """The service instance's normalized id. It is empty if the check copies the health of the machine `node` itself."""


Target = HttpTarget | TcpTarget | GrpcTarget


class Check(msgspec.Struct, frozen=True):
    """The parsed and validated definition of a health check."""

    target: Target | None
    """The target that the nodes probe.

    It is None for an alias check, and for a TTL check, whose result the service reports itself.
    """
    interval_s: float
    timeout_s: float
    failures_before_critical: int
    successes_before_passing: int
    deregister_s: float | None
    """How long the check may be critical before the instance is removed; None means that it is never removed."""
    loopback: bool = True
    """Whether the check may connect to a loopback address of the node that runs it."""
    alias: Alias | None = None
    failures_before_warning: int = 0
    """The number of failures after which a passing check becomes `warning`.

    0 means that a failing check goes straight to `critical`.
    """


def parse_check(fields: Mapping[str, Any], address: str, port: int, interval_ms_min: int) -> Check:
    """Parses the fields of a check, and ignores unknown fields. Raises InvalidCheck.

    `address` and `port` belong to the instance. The check probes them unless its fields name another host or port.
    """
    kind = fields.get("kind")
    if kind != ALIAS and (not isinstance(kind, str) or kind not in _TARGETS):
        raise InvalidCheck("kind", f"is none of {', '.join(_TARGETS)}")
    deregister_ms = _number(fields, "deregister_critical_after_ms", None, 1, 30 * DAY_MS)
    deregister_s = None if deregister_ms is None else deregister_ms / 1000
    if kind == ALIAS:
        node, id = _text(fields, "node", "", TEXT_SIZE_MAX), _text(fields, "id", "", TEXT_SIZE_MAX)
        alias = Alias(node, id and portable_id(id))
        return Check(None, ALIAS_INTERVAL_S, 0.0, 1, 1, deregister_s, alias=alias)
    read = _TARGETS[kind]
    if read is None:
        if _number(fields, "ttl_ms", None, 500, DAY_MS) is None:
            raise InvalidCheck("ttl_ms", "is missing")
        return Check(None, 0.0, 0.0, 1, 1, deregister_s)
    default_ms = max(10_000, interval_ms_min)
    interval_ms = _number(fields, "interval_ms", default_ms, interval_ms_min, DAY_MS) or 0
    timeout_ms = _number(fields, "timeout_ms", 2_000, 1, TIMEOUT_MS_MAX) or 0
    _word(fields, "initial", "starting", INITIALS)
    return Check(
        target=read(fields, address, port),
        interval_s=interval_ms / 1000,
        timeout_s=timeout_ms / 1000,
        failures_before_critical=_number(fields, "failures_before_critical", 2, 1, COUNT_MAX) or 0,
        successes_before_passing=_number(fields, "successes_before_passing", 1, 1, COUNT_MAX) or 0,
        deregister_s=deregister_s,
        loopback=_flag(fields, "loopback", True),
        failures_before_warning=_number(fields, "failures_before_warning", 0, 1, COUNT_MAX) or 0,
    )


def _http(fields: Mapping[str, Any], address: str, port: int) -> Target:
    url = _text(fields, "url", "/", REQUEST_PART_SIZE_MAX)
    if not url or not _URL.fullmatch(url):
        raise InvalidCheck("url", "is neither http://…, https://… nor a path")
    tls, host, path = url.startswith("https:"), address, url
    if not url.startswith("/"):
        host, port, path = _split_url(url, 443 if tls else 80)
    status = _text(fields, "status", "200-299", TEXT_SIZE_MAX)
    if not _STATUS.fullmatch(status):
        raise InvalidCheck("status", "is not of the form 200-299,404")
    if any(part[4:] and part[4:] < part[:3] for part in status.split(",")):
        raise InvalidCheck("status", "has a range whose end is before its beginning")
    return HttpTarget(
        host=host,
        port=port,
        tls=tls,
        path=path,
        method=_word(fields, "method", "GET", METHODS),
        headers=_headers(fields.get("headers")),
        status=status,
        body_contains=_text(fields, "body_contains", "", TEXT_SIZE_MAX),
        tls_verify=_flag(fields, "tls_verify", True),
        body=_text(fields, "body", "", REQUEST_PART_SIZE_MAX),
        warning_status=_number(fields, "warning_status", 0, 100, 599) or 0,
        redirects=_flag(fields, "redirects", False),
        server_name=_server_name(fields),
    )


def _split_url(url: str, port: int) -> tuple[str, int, str]:
    """Returns the host, port and path of an absolute URL. `port` is the default port of the URL's scheme."""
    try:
        parts = urlsplit(url)
        host, port = parts.hostname or "", port if parts.port is None else parts.port
    except ValueError:
        raise InvalidCheck("url", "has no host and port that make sense") from None
    if not ADDRESS_PATTERN.fullmatch(host) or not port:
        raise InvalidCheck("url", "has no host and port that make sense")
    return host, port, (parts.path or "/") + (f"?{parts.query}" if parts.query else "")


def _tcp(fields: Mapping[str, Any], address: str, port: int) -> Target:
    tls, verify = _flag(fields, "tls", False), _flag(fields, "tls_verify", True)
    return TcpTarget(*_host_and_port(fields, address, port), tls, verify, _server_name(fields))


def _grpc(fields: Mapping[str, Any], address: str, port: int) -> Target:
    service = _text(fields, "service", "", TEXT_SIZE_MAX)
    tls = _flag(fields, "tls", False)
    return GrpcTarget(*_host_and_port(fields, address, port), service, tls, _server_name(fields))


def _server_name(fields: Mapping[str, Any]) -> str:
    name = _text(fields, "server_name", "", 253)
    if name and not ADDRESS_PATTERN.fullmatch(name):
        raise InvalidCheck("server_name", "is not an IP address or host name")
    return name


_TARGETS: Mapping[str, Callable[[Mapping[str, Any], str, int], Target] | None] = {
    "http": _http,
    "tcp": _tcp,
    "grpc": _grpc,
    "ttl": None,
}


def _host_and_port(fields: Mapping[str, Any], address: str, port: int) -> tuple[str, int]:
    host = _text(fields, "host", address, 253)
    if not ADDRESS_PATTERN.fullmatch(host):
        raise InvalidCheck("host", "is not an IP address or host name")
    return host, _number(fields, "port", port, 1, 65_535) or 0


def _number(
    fields: Mapping[str, Any], name: str, default: int | None, least: int, most: int
) -> int | None:
    value = fields.get(name)
    if value is None:
        return default
    if not isinstance(value, int) or isinstance(value, bool) or not least <= value <= most:
        raise InvalidCheck(name, f"is not a whole number from {least} to {most}")
    return value


def _text(fields: Mapping[str, Any], name: str, default: str, size_max: int) -> str:
    value = fields.get(name)
    if value is None:
        return default
    if not isinstance(value, str) or len(value) > size_max:
        raise InvalidCheck(name, f"is not text of at most {size_max} characters")
    return value


def _word(fields: Mapping[str, Any], name: str, default: str, words: tuple[str, ...]) -> str:
    value = fields.get(name)
    if value is None:
        return default
    if not isinstance(value, str) or value not in words:
        raise InvalidCheck(name, f"is none of {', '.join(words)}")
    return value


def _flag(fields: Mapping[str, Any], name: str, default: bool) -> bool:
    value = fields.get(name)
    if value is None:
        return default
    if not isinstance(value, bool):
        raise InvalidCheck(name, "is neither true nor false")
    return value


def _headers(value: object) -> tuple[tuple[str, str], ...]:
    if value is None:
        return ()
    if not isinstance(value, dict) or len(value) > HEADERS_MAX:
        raise InvalidCheck("headers", f"is not an object of at most {HEADERS_MAX} texts")
    for name, text in value.items():
        if not _HEADER_NAME.fullmatch(name) or name.lower() in _FRAMING:
            raise InvalidCheck("headers", f"has the name {name[:128]!r}, which a check can't send")
        if not isinstance(text, str) or not text.replace("\t", " ").isprintable():
            raise InvalidCheck("headers", f"the value of {name} is not one line of text", ": ")
        if len(text) > REQUEST_PART_SIZE_MAX:
            raise InvalidCheck(
                "headers", f"{name} has more than {REQUEST_PART_SIZE_MAX} characters", ": "
            )
    return tuple(value.items())
