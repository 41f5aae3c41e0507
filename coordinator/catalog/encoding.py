"""Encodes the keys and values of instances, checked by the same rules by which they are parsed."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping

import msgspec

from coordinator.catalog.instances import (
    CHECKS,
    DEFINITIONS,
    ROOT,
    STATES,
    parse_state,
)
from coordinator.errors import invalid
from coordinator_client._shared import service_rules as rules


class FieldError(Exception):
    """A field of an instance is invalid."""

    def __init__(self, field: str, message: str) -> None:
        super().__init__(f"{field}: {message}")
        self.field = field
        self.message = message


def definition_key(service: str, id: str) -> bytes:
    """Returns the key of an instance's definition. Raises FieldError."""
    return _key(service, DEFINITIONS, id)


def state_key(service: str, id: str) -> bytes:
    """Returns the key of an instance's state. Raises FieldError."""
    return _key(service, STATES, id)


def definitions_prefix(service: str) -> bytes:
    """Returns the prefix of the definitions of a service. Raises FieldError."""
    check_service(service)
    return ROOT + f"{service}/{DEFINITIONS}/".encode()


def checks_prefix(service: str, id: str) -> bytes:
    """Returns the prefix of the keys with the results of an instance's health checks. Raises FieldError."""
    check_service(service)
    _check_id(id)
    return ROOT + f"{service}/{CHECKS}/{id}/".encode()


def encode_definition(service: str, id: str, fields: Mapping[str, object]) -> bytes:
    """Returns the value of a definition; fields that are None are left out. Raises FieldError."""
    check_service(service)
    _check_id(id)
    present = {name: value for name, value in fields.items() if value is not None}
    fault = rules.definition_fault(present)
    if fault is None and (unusable := rules.caller_fault(str(present["address"]))) is not None:
        fault = "address", unusable
    if fault is not None:
        raise FieldError(*fault)
    return _encode({"id": id, "service": service, **present})


def encode_state(status: str, note: str, *, guarded: bool = False) -> bytes:
    """Returns the value of a state key. Raises FieldError."""
    fields: dict[str, object] = {"state": status}
    fields |= {"note": note} if note else {}
    fields |= {"guarded": True} if guarded else {}
    if status not in rules.STATUSES:
        raise FieldError("state", f"{status!r} is no state")
    if len(note) > rules.NOTE_SIZE_MAX:
        raise FieldError("note", f"is longer than {rules.NOTE_SIZE_MAX} characters")
    return _encode(fields)


def state_kept(found: bytes, own: bytes) -> bytes:
    """Returns the value of the state key for an instance that registers again with `keep_state`.

    `found`: the present value; `own`: the one that the instance registers with. The present state is kept, as an
    operator may have set it. But if the instance is guarded, the cluster has set it, unless it is a status that only
    operators set.
    """
    state = parse_state(found)
    if not state.guarded:
        return found
    return (
        encode_state(state.status, state.note) if state.status in rules.OPERATORS_STATUSES else own
    )


def check_service(service: str) -> None:
    """Raises FieldError if this is not a valid name of a service."""
    if (fault := rules.service_fault(service)) is not None:
        raise FieldError("service", fault)


def _check_id(id: str) -> None:
    if (fault := rules.id_fault(id)) is not None:
        raise FieldError("id", fault)


def _key(service: str, kind: str, id: str) -> bytes:
    check_service(service)
    _check_id(id)
    return ROOT + f"{service}/{kind}/{id}".encode()


def _encode(fields: Mapping[str, object]) -> bytes:
    return msgspec.json.encode(fields)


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
