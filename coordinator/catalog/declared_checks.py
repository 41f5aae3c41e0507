"""Validates the health checks that a registration declares, and converts them to their stored form."""

from collections.abc import Callable, Mapping
from typing import Any

from coordinator.catalog.encoding import FieldError
from coordinator.catalog.health import ALIAS, TTL
from coordinator.settings.core import Limits
from coordinator_common.services import service_rules as rules
from coordinator_common.services.check_definitions import InvalidCheck, parse_check

Fits = Callable[[object], bool]


def _text(value: object) -> bool:
    return isinstance(value, str)


def _texts(value: object) -> bool:
    return isinstance(value, dict) and all(map(_text, value.values()))


def _flag(value: object) -> bool:
    return isinstance(value, bool)


def _status(value: object) -> bool:
    return isinstance(value, str) and value in rules.STATUSES


def _below(bits: int) -> Fits:
    return lambda value: type(value) is int and 0 <= value < 1 << bits


KINDS: Mapping[str, Mapping[str, Fits]] = {
    "http": {
        "url": _text,
        "method": _text,
        "headers": _texts,
        "status": _text,
        "body_contains": _text,
        "tls_verify": _flag,
    },
    "tcp": {"host": _text, "port": _below(32)},
    "grpc": {"host": _text, "port": _below(32), "service": _text, "tls": _flag},
    TTL: {"ttl_ms": _below(63)},
}
"""For each kind of check, the fields that are specific to that kind, each with a function that tests its type."""

COMMON: Mapping[str, Fits] = {
    "interval_ms": _below(63),
    "timeout_ms": _below(63),
    "failures_before_critical": _below(32),
    "successes_before_passing": _below(32),
    "initial": _status,
    "deregister_critical_after_ms": _below(63),
}

_TTL_FIELDS = frozenset({"kind", "ttl_ms", "deregister_critical_after_ms"})


def _path(name: str, field: str = "") -> str:
    """Returns the path by which error messages name a check or one of its fields, such as `checks[web].url`."""
    return f"checks[{name}].{field}" if field else f"checks[{name}]"


def kind_of(name: str, kind: object) -> str:
    """Returns the kind of a check. Raises FieldError for an invalid name or a missing kind."""
    if not rules.is_label(name):
        # Every other error message about the check quotes its name in full. So the name is validated first, and this
        # message quotes only the beginning of an invalid name, which may be very long.
        raise FieldError(
            "checks", f"the name {name[:140]!r} is not 1 to 128 of A-Z, a-z, 0-9, '.', '_' and '-'"
        )
    if not isinstance(kind, str) or kind not in KINDS:
        raise FieldError(_path(name), f"has no kind, which is one of {', '.join(KINDS)}")
    return kind


def stored_check(name: str, fields: Mapping[str, Any]) -> dict[str, Any]:
    """Converts a check from JSON to its stored form, which has the fields in a fixed order and no empty fields.

    Raises FieldError for a field that the check can't have.
    """
    kind = kind_of(name, fields.get("kind"))
    known = {**KINDS[kind], **COMMON}
    for field, value in fields.items():
        if value and field != "kind" and not (field in known and known[field](value)):
            raise FieldError(_path(name, field), "is unknown, or has the wrong type")
    stored: dict[str, Any] = {"kind": kind}
    for field in known:
        value = fields.get(field)
        # False values are normally left out. But `tls_verify` is true by default, so its value False must be stored.
        if value or (field == "tls_verify" and value is False):
            stored[field] = value
    return stored


def validate_checks(
    checks: Mapping[str, Mapping[str, Any]], address: str, port: int, limits: Limits
) -> None:
    """Raises FieldError if a check is invalid. `address` and `port` are the instance's address and port."""
    for name, fields in checks.items():
        # An alias check takes its status from another instance or a machine. Only Consul's clients can declare such a
        # check, so KINDS, which lists the kinds of Coordinator's own APIs, has no entry for it.
        kind = ALIAS if fields.get("kind") == ALIAS else kind_of(name, fields.get("kind"))
        if kind == TTL and (other := min(fields.keys() - _TTL_FIELDS, default="")):
            raise FieldError(_path(name, other), "is not for checks of the kind ttl")
        try:
            parse_check(fields, address, port, limits.check_interval_ms_min)
        except InvalidCheck as error:
            path = f"{kind}.{error.field}" if error.field in KINDS.get(kind, ()) else error.field
            raise FieldError(_path(name, path), error.fault) from None
