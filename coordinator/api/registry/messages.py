"""Converts between the messages of `coordinator.v1.Registry` and the definitions and instances of the catalog."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping
from typing import Any, Protocol

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from coordinator.catalog.encoding import FieldError, check_service, encode_definition
from coordinator.catalog.health import TTL
from coordinator.catalog.instances import Instance
from coordinator.catalog.subscriptions import Change
from coordinator.checks.definitions import InvalidCheck, parse_check
from coordinator.config import Limits
from coordinator.rpc import invalid
from coordinator.state.model import signed_id
from coordinator_client.pb import common_pb2, registry_pb2
from coordinator_client.service_rules import is_label

STATUSES: dict[registry_pb2.State, str] = {
    registry_pb2.STATE_STARTING: "starting",
    registry_pb2.STATE_PASSING: "passing",
    registry_pb2.STATE_WARNING: "warning",
    registry_pb2.STATE_CRITICAL: "critical",
    registry_pb2.STATE_DRAINING: "draining",
    registry_pb2.STATE_MAINTENANCE: "maintenance",
    registry_pb2.STATE_UNKNOWN: "unknown",
}
"""The word for each state, as it is stored in keys."""

STATES = {status: state for state, status in STATUSES.items()}

_TCP = "tcp"


class FilteredRequest(Protocol):
    """A request with the fields that select instances."""

    service: str
    healthy: bool
    tag: str
    zone: str


class InstanceFilter:
    """Selects the instances that match a request. Filters with the same `identity` select the same instances."""

    __slots__ = ("_healthy", "_tag", "_zone", "identity")

    def __init__(self, request: FilteredRequest) -> None:
        self._healthy, self._tag, self._zone = request.healthy, request.tag, request.zone
        self.identity = (self._healthy, self._tag, self._zone)

    def __call__(self, instance: Instance | None) -> bool:
        """Returns whether the instance exists and matches."""
        return (
            instance is not None
            and (not self._healthy or instance.healthy)
            and (not self._tag or self._tag in instance.tags)
            and (not self._zone or self._zone == instance.zone)
        )


@contextlib.contextmanager
def field_errors(prefix: str = "") -> Iterator[None]:
    """Converts a FieldError to the RequestError that names the field."""
    try:
        yield
    except FieldError as error:
        raise invalid(prefix + error.field, error.message) from None


def check_service_field(service: str) -> None:
    """Raises RequestError if the name of a service is invalid; it may be empty."""
    if service:
        with field_errors():
            check_service(service)


def status_of(state: registry_pb2.State, default: str = "") -> str:
    """Returns the word for a state, or the default if it is unspecified.

    Raises FieldError for an unknown state, and for an unspecified one without a default.
    """
    status = STATUSES.get(state) or (default if state == 0 else "")
    if not status:
        raise FieldError("state", f"{state} is no state" if state else "is missing")
    return status


def definition_of(instance: registry_pb2.Instance) -> bytes:
    """Returns the definition of an instance, as its key stores it. Raises FieldError."""
    return encode_definition(
        instance.service,
        instance.id,
        {
            "address": instance.address,
            "port": instance.port,
            "metadata": dict(instance.metadata),
            "ports": {name: _port(port) for name, port in instance.ports.items()} or None,
            "tags": list(instance.tags) or None,
            "weight": instance.weight if instance.HasField("weight") else None,
            "zone": instance.zone or None,
            "version": instance.version or None,
            "checks": {name: check_fields(name, check) for name, check in instance.checks.items()}
            or None,
        },
    )


def _port(port: registry_pb2.Port) -> object:
    if port.protocol in ("", _TCP):
        return port.port
    return {"port": port.port, "protocol": port.protocol}


def instance_message(instance: Instance) -> registry_pb2.Instance:
    """Returns the message of an instance."""
    protocols = instance.protocols
    return registry_pb2.Instance(
        service=instance.service,
        id=instance.id,
        address=instance.address,
        port=instance.port,
        ports={
            name: registry_pb2.Port(port=port, protocol=protocols.get(name, _TCP))
            for name, port in instance.ports.items()
        },
        metadata=instance.metadata,
        tags=instance.tags,
        weight=instance.weight,
        zone=instance.zone or "",
        version=instance.version or "",
        state=STATES[instance.state.status],
        note=instance.state.note,
        healthy=instance.healthy,
        guarded=instance.state.guarded,
        create_revision=instance.create_revision,
        mod_revision=instance.mod_revision,
        session=signed_id(instance.session),
        checks={name: check_message(c) for name, c in instance.check_definitions.items()},
        check_results={
            name: registry_pb2.CheckResult(state=STATES[result.status], note=result.note)
            for name, result in instance.checks.items()
        },
    )


def change_message(change: Change, matches: InstanceFilter) -> registry_pb2.Change | None:
    """Returns a change as a client with this filter sees it.

    An instance that begins to match is added for this client, and one that no longer matches is removed. None: the
    client sees no change.
    """
    pb = registry_pb2.Change
    was, now = matches(change.before), matches(change.after)
    if now:
        assert change.after is not None
        kind = pb.CHANGED if was else pb.ADDED
        return pb(type=kind, instance=instance_message(change.after))
    if was:
        cause = common_pb2.Cause.Name(int(change.cause))
        return pb(type=pb.REMOVED, instance=instance_message(change.instance), cause=cause)
    return None


# --- health checks --------------------------------------------------------------------------------
#
# The fields of the messages are named as in a definition (docs/guides/health.md). Fields that are not set are left out.

_TTL_FIELDS = frozenset({"kind", "ttl_ms", "deregister_critical_after_ms"})
_KINDS = {
    field.name: frozenset(
        f.name for f in getattr(registry_pb2.Check(), field.name).DESCRIPTOR.fields
    )
    for field in registry_pb2.Check.DESCRIPTOR.oneofs_by_name["kind"].fields
}
"""The fields that only one kind of check has, by kind."""


def _path(name: str, field: str = "") -> str:
    """Returns the path of a check or its field within the instance, for errors."""
    return f"checks[{name}].{field}" if field else f"checks[{name}]"


def check_fields(name: str, check: registry_pb2.Check) -> dict[str, Any]:
    """Returns a check as a definition stores it. Raises FieldError for an invalid name or a missing kind."""
    if not is_label(name):
        # The name becomes part of every other error about the check, so it is checked first, and shortened here.
        raise FieldError(
            "checks", f"the name {name[:140]!r} is not 1 to 128 of A-Z, a-z, 0-9, '.', '_' and '-'"
        )
    kind = check.WhichOneof("kind")
    if kind is None:
        raise FieldError(_path(name), f"has no kind, which is one of {', '.join(_KINDS)}")
    fields: dict[str, Any] = {"kind": kind}
    for message in (getattr(check, kind), check):
        for field, value in message.ListFields():
            if field.name not in _KINDS:
                fields[field.name] = _plain(field, value)
    return fields


def _plain(field: FieldDescriptor, value: Any) -> Any:
    if field.enum_type is not None:
        # An unknown state becomes its number, which the validation then refuses.
        return STATUSES.get(value, str(value))
    return dict(value) if field.message_type is not None else value


def validate_checks(
    checks: Mapping[str, registry_pb2.Check], address: str, port: int, limits: Limits
) -> None:
    """Raises FieldError if a check is invalid. `address` and `port`: those of the instance."""
    for name, check in checks.items():
        fields = check_fields(name, check)
        if fields["kind"] == TTL and (other := min(fields.keys() - _TTL_FIELDS, default="")):
            raise FieldError(_path(name, other), "is not for checks of the kind ttl")
        try:
            parse_check(fields, address, port, limits)
        except InvalidCheck as error:
            # The message begins with the name of the field.
            field, _, message = str(error).partition(" ")
            field = field.rstrip(":")
            path = f"{fields['kind']}.{field}" if field in _KINDS[fields["kind"]] else field
            raise FieldError(_path(name, path), message) from None


def check_message(fields: Mapping[str, Any]) -> registry_pb2.Check:
    """Returns the message of a check in a definition.

    Clients may write any JSON as a definition, so values that fit no field are left out.
    """
    message = registry_pb2.Check()
    kind = fields.get("kind")
    if isinstance(kind, str) and kind in _KINDS:
        target = getattr(message, kind)
        target.SetInParent()
        _fill(target, fields)
    _fill(message, fields)
    return message


def _fill(message: Message, fields: Mapping[str, Any]) -> None:
    for field in message.DESCRIPTOR.fields:
        value = fields.get(field.name)
        if value is None or field.name in _KINDS:
            continue
        if field.enum_type is not None:
            if isinstance(value, str) and value in STATES:
                setattr(message, field.name, STATES[value])
        elif field.message_type is not None:
            texts = value.items() if isinstance(value, dict) else ()
            getattr(message, field.name).update({k: v for k, v in texts if isinstance(v, str)})
        elif _fits(field.type, value):
            setattr(message, field.name, value)


def _fits(type: int, value: object) -> bool:
    if type == FieldDescriptor.TYPE_STRING:
        return isinstance(value, str)
    if type == FieldDescriptor.TYPE_BOOL:
        return isinstance(value, bool)
    most = 2**32 - 1 if type == FieldDescriptor.TYPE_UINT32 else 2**63 - 1
    return isinstance(value, int) and not isinstance(value, bool) and 0 <= value <= most
