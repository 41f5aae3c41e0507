"""Converts between the messages of `coordinator.v1.Registry` and the definitions and instances of the catalog."""

from collections.abc import Mapping
from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from coordinator.catalog.declared_checks import KINDS, kind_of
from coordinator.catalog.encoding import FieldError
from coordinator.catalog.instances import PROTOCOL, Instance
from coordinator.catalog.reading.audience import BALANCERS, Audience
from coordinator.catalog.reading.listing import InstanceFilter
from coordinator.catalog.reading.subscriptions import Change
from coordinator.catalog.writing.registration import Port, Registration
from coordinator.net.rpc import CLIENT
from coordinator.node.interface import Node
from coordinator.state.model import signed_id
from coordinator_client.pb import common_pb2, registry_pb2

STATUSES: dict[registry_pb2.State, str] = {
    registry_pb2.STATE_STARTING: "starting",
    registry_pb2.STATE_PASSING: "passing",
    registry_pb2.STATE_WARNING: "warning",
    registry_pb2.STATE_CRITICAL: "critical",
    registry_pb2.STATE_DRAINING: "draining",
    registry_pb2.STATE_MAINTENANCE: "maintenance",
    registry_pb2.STATE_UNKNOWN: "unknown",
}
"""Maps each instance state of the protobuf API to the status string that the key-value store holds."""

STATES = {status: state for state, status in STATUSES.items()}


def status_of(state: registry_pb2.State, default: str = "") -> str:
    """Returns the status string for a state, or `default` if the state is unspecified.

    Raises FieldError for an unknown state, and for an unspecified state without a default.
    """
    status = STATUSES.get(state) or (default if state == 0 else "")
    if not status:
        raise FieldError("state", f"{state} is no state" if state else "is missing")
    return status


def filter_of(
    request: registry_pb2.RegistryListRequest | registry_pb2.RegistryWatchRequest,
) -> InstanceFilter:
    """Returns the filter with which a List or Watch request selects instances."""
    audience = audience_of(request) if request.healthy or request.proxies else BALANCERS
    return InstanceFilter(request.healthy, request.tag, request.zone, audience=audience)


def audience_of(
    request: registry_pb2.RegistryListRequest
    | registry_pb2.RegistryWatchRequest
    | registry_pb2.FollowRequest,
) -> Audience:
    """Returns the request's `Audience`.

    It decides whether the client is given a service's instances, or the proxies in front of them.
    """
    return Audience.of(CLIENT.get(), request.proxies if request.HasField("proxies") else None)


def registration_of(instance: registry_pb2.Instance) -> Registration:
    """Converts a protobuf `Instance` to a `Registration`. Raises FieldError."""
    return Registration(
        service=instance.service,
        id=instance.id,
        address=instance.address,
        port=instance.port,
        ports={name: Port(port.port, port.protocol) for name, port in instance.ports.items()},
        metadata=instance.metadata,
        tags=instance.tags,
        weight=instance.weight if instance.HasField("weight") else None,
        zone=instance.zone,
        version=instance.version,
        checks={name: check_fields(name, check) for name, check in instance.checks.items()},
        status=status_of(instance.state, "passing"),
        note=instance.note,
    )


def instance_message(instance: Instance) -> registry_pb2.Instance:
    """Converts an instance to its protobuf message."""
    protocols = instance.protocols
    return registry_pb2.Instance(
        service=instance.service,
        id=instance.full_id,
        address=instance.address,
        port=instance.port,
        ports={
            name: registry_pb2.Port(port=port, protocol=protocols.get(name, PROTOCOL))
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


def change_message(node: Node, change: Change, was: bool, now: bool) -> registry_pb2.Change | None:
    """Converts a change of an instance to the protobuf message for a watching client; see `listing.Seen`.

    `was` and `now` say whether the instance matched the client's filter before and after the change. An instance that
    begins to match the client's filter is reported as added, and an instance that no longer matches is reported as
    removed. Returns None if the client sees no change.
    """
    pb = registry_pb2.Change
    if now:
        assert change.after is not None
        kind = pb.CHANGED if was else pb.ADDED
        return pb(type=kind, instance=instance_message(change.after.shown_to(node)))
    if was:
        cause = common_pb2.Cause.Name(int(change.cause))
        return pb(
            type=pb.REMOVED, instance=instance_message(change.instance.shown_to(node)), cause=cause
        )
    return None


# --- health checks --------------------------------------------------------------------------------
#
# The fields of the messages are named as in an instance's JSON definition (docs/reference/keys.md). Unset fields are
# left out.


def check_fields(name: str, check: registry_pb2.Check) -> dict[str, Any]:
    """Converts a check to its fields in a JSON definition. Raises FieldError for an invalid name or a missing kind."""
    kind = kind_of(name, check.WhichOneof("kind"))
    fields: dict[str, Any] = {"kind": kind}
    for message in (getattr(check, kind), check):
        for field, value in message.ListFields():
            if field.name not in KINDS:
                fields[field.name] = _plain(field, value)
    return fields


def _plain(field: FieldDescriptor, value: Any) -> Any:
    if field.enum_type is not None:
        # An unknown state becomes its number, which the validation then refuses.
        return STATUSES.get(value, str(value))
    return dict(value) if field.message_type is not None else value


def check_message(fields: Mapping[str, Any]) -> registry_pb2.Check:
    """Converts a check from an instance's definition to its protobuf message.

    Clients may write any JSON as a definition, so values that fit no field are left out.
    """
    message = registry_pb2.Check()
    kind = fields.get("kind")
    if isinstance(kind, str) and kind in KINDS:
        target = getattr(message, kind)
        target.SetInParent()
        _fill(target, fields)
    _fill(message, fields)
    return message


def _fill(message: Message, fields: Mapping[str, Any]) -> None:
    for field in message.DESCRIPTOR.fields:
        value = fields.get(field.name)
        if value is None or field.name in KINDS:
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
