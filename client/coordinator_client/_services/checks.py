"""Health checks of service instances, and their results; docs/guides/health.md describes them.

The checks are stored in two kinds of keys. An instance's definition is the JSON value that describes the instance.

/services/<service>/instances/<id>         the definition contains the checks, by name, under `checks`
/services/<service>/checks/<id>/<check>    the result of one check
"""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, ClassVar

from coordinator_client.errors import InvalidArgument
from coordinator_common import validation
from coordinator_common.services import check_definitions as rules

INTERVAL_S_MIN = 0.1
INTERVAL_S_MAX = rules.DAY_MS / 1000
TIMEOUT_S_MAX = rules.TIMEOUT_MS_MAX / 1000
DEREGISTER_S_MAX = 30 * INTERVAL_S_MAX


@dataclass(frozen=True, kw_only=True)
class Check:
    """The base class of all health checks. Creating a check raises InvalidArgument if a field is invalid.

    All times are in seconds.
    """

    KIND: ClassVar[str] = ""

    deregister_critical_after_s: float | None = None
    """Seconds that the check may stay critical before the instance is removed. With None, it may stay so forever."""

    def __post_init__(self) -> None:
        if self.deregister_critical_after_s is not None:
            _seconds(
                self.deregister_critical_after_s, "deregister_critical_after_s", DEREGISTER_S_MAX
            )

    def to_json(self) -> dict[str, Any]:
        """Returns the check as JSON for a definition, without fields that have their default value."""
        fields: dict[str, Any] = {"kind": self.KIND}
        for item in dataclasses.fields(self):
            value = getattr(self, item.name)
            default = item.default
            if item.default_factory is not dataclasses.MISSING:
                default = item.default_factory()
            if value == default and item.name not in _ALWAYS:
                continue
            if item.name.endswith("_s"):
                fields[f"{item.name.removesuffix('_s')}_ms"] = round(value * 1000)
            else:
                fields[item.name] = dict(value) if isinstance(value, Mapping) else value
        return fields


_ALWAYS = frozenset({"interval_s", "timeout_s", "url"})
"""The fields that `to_json` writes even if they have their default value, to make definitions easier to read."""


@dataclass(frozen=True, kw_only=True)
class _ActiveCheck(Check):
    """A check that the cluster runs."""

    interval_s: float = 10.0
    """The number of seconds from one run of the check to the next."""
    timeout_s: float = 2.0
    """How long a run of the check may take before it fails. The maximum is one minute."""
    failures_before_critical: int = 2
    """The number of failed runs in a row that make the check critical."""
    successes_before_passing: int = 1
    """The number of successful runs in a row that make the check passing."""
    initial: str = "starting"
    """The check's status before its first run. With `starting`, the instance is unhealthy until a run succeeds."""

    def __post_init__(self) -> None:
        super().__post_init__()
        _seconds(self.interval_s, "interval_s", INTERVAL_S_MAX, INTERVAL_S_MIN)
        _seconds(self.timeout_s, "timeout_s", TIMEOUT_S_MAX)
        fields: dict[str, object] = {"kind": self.KIND}
        for item in dataclasses.fields(self):
            value = getattr(self, item.name)
            if value is None and item.default is not None:
                raise InvalidArgument(f"{item.name} is None; leave it out to get the default")
            if isinstance(value, str):
                validation.text(value, item.name)
            elif isinstance(item.default, bool):
                value = validation.flag(value, item.name)
            fields[item.name] = dict(value) if isinstance(value, Mapping) else value
        try:
            # `parse_check` ignores the durations, because it expects their names to end with `_ms`; they were validated
            # above. The address and ports given here are placeholders.
            rules.parse_check(fields, "localhost", 1, 1)
        except rules.InvalidCheck as error:
            raise InvalidArgument(str(error)) from None


@dataclass(frozen=True)
class HttpCheck(_ActiveCheck):
    """Passes if an HTTP request returns the expected status and body. Redirects are not followed."""

    KIND = "http"

    url: str = "/"
    """The URL to request, `http://…` or `https://…`.

    If only a path is given, it is requested over HTTP from the instance's address and port.
    """
    method: str = "GET"
    headers: Mapping[str, str] = field(default_factory=dict)
    """Further headers of the request, such as `Authorization`. Those who only discover the service can't read it."""
    status: str = "200-299"
    """The expected HTTP status codes and ranges of codes, separated by commas: `200-299,404`."""
    body_contains: str = ""
    """A text that the body must contain. The cluster only reads the start of a long body."""
    tls_verify: bool = True
    """Whether the certificate of an `https` address must be valid.

    A node trusts its system's CAs by default. To use another CA file, set the node's environment variable
    `SSL_CERT_FILE`.
    """


@dataclass(frozen=True, kw_only=True)
class TcpCheck(_ActiveCheck):
    """Passes if a TCP connection can be opened."""

    KIND = "tcp"

    host: str | None = None
    """The host to connect to; None means the instance's address."""
    port: int | None = None
    """The port to connect to; None means the instance's port."""


@dataclass(frozen=True, kw_only=True)
class GrpcCheck(_ActiveCheck):
    """Passes if the gRPC health service (`grpc.health.v1.Health`) returns SERVING."""

    KIND = "grpc"

    service: str = ""
    """The name of the gRPC service to check; empty means the whole server."""
    host: str | None = None
    """The host to connect to; None means the instance's address."""
    port: int | None = None
    """The port to connect to; None means the instance's port."""
    tls: bool = False
    """Whether to use TLS. For a private CA, set `GRPC_DEFAULT_SSL_ROOTS_FILE_PATH` on the nodes."""


@dataclass(frozen=True)
class TtlCheck(Check):
    """Passes as long as the program reports success at least every `ttl_s` seconds; see `Registration.report`."""

    KIND = "ttl"

    ttl_s: float
    """How many seconds a result from `Registration.report` stays valid."""

    def __post_init__(self) -> None:
        super().__post_init__()
        _seconds(self.ttl_s, "ttl_s", INTERVAL_S_MAX, 0.5)


def _seconds(value: float, name: str, most: float, least: float = 0.001) -> None:
    validation.timeout(value, name)
    if not least <= value <= most:
        raise InvalidArgument(f"{name} is {validation.shown(value)}, not {least} to {most} seconds")


def definitions_of(checks: Mapping[str, Check]) -> dict[str, dict[str, Any]]:
    """Returns checks as JSON for an instance's definition; raises InvalidArgument if `checks` is invalid."""
    if not isinstance(checks, Mapping):
        raise InvalidArgument(
            f"checks is {validation.shown(checks)}, not a mapping of names to checks"
        )
    for name, check in checks.items():
        if not isinstance(check, Check) or not check.KIND:
            raise InvalidArgument(
                f"check {name} is {validation.shown(check)}, not a check: pass an HttpCheck, TcpCheck, GrpcCheck or "
                "TtlCheck object"
            )
    return {name: check.to_json() for name, check in checks.items()}
