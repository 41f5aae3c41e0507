"""Registration of instances, for programs that can only send HTTP requests.

Each instance gets a session of its own. The program keeps it alive by repeating the registration, or with keep-alives.
"""

from __future__ import annotations

from typing import Annotated, Any

from msgspec import Meta, Struct

from coordinator.api.registry.messages import (
    STATES,
    check_fields,
    check_message,
    definition_of,
    field_errors,
)
from coordinator.catalog.encoding import definition_key
from coordinator.errors import RequestError, Status
from coordinator.gateways.rest.calls import HttpCall
from coordinator.gateways.rest.endpoints import Endpoint, Reply
from coordinator.gateways.rest.sessions import Alive, TtlSeconds, milliseconds, renew
from coordinator.gateways.rest.values import Id, session_of
from coordinator.rpc import invalid
from coordinator.state.model import KeyValue, session_id, signed_id
from coordinator_client.pb import registry_pb2, session_pb2

UP = "up"
"""Another word for `passing`."""


class Which(Struct, kw_only=True):
    """An instance."""

    service: str
    instance: str


class PortDefinition(Struct, kw_only=True, forbid_unknown_fields=True):
    """A further port."""

    port: int
    protocol: str = ""


class Registration(Struct, kw_only=True, forbid_unknown_fields=True):
    """An instance. docs/reference/keys.md explains its fields, and docs/guides/health.md those of checks."""

    address: str
    port: int
    ttl_s: Annotated[
        TtlSeconds,
        Meta(description="The instance is removed after this time without a keep-alive."),
    ] = 30.0
    ports: dict[str, int | PortDefinition] = {}
    metadata: dict[str, str] = {}
    tags: list[str] = []
    weight: int | None = None
    zone: str = ""
    version: str = ""
    checks: Annotated[dict[str, dict[str, Any]], Meta(description="Health checks, by name.")] = {}
    state: Annotated[
        str | None,
        Meta(
            description="Replaces the present state. Without it, the state that an operator has set stays."
        ),
    ] = None
    note: Annotated[str, Meta(description="The reason for the state.")] = ""


class Registered(Struct, kw_only=True):
    """The result of a registration."""

    revision: int
    session: Annotated[Id, Meta(description="The session that owns the instance.")]
    ttl_s: float


async def register(call: HttpCall, query: Which, body: Registration) -> Reply[Registered]:
    """Registers an instance, or keeps it alive if it is registered like this already.

    A program may therefore just repeat this request, more often than its TTL.
    """
    instance = _message(query, body)
    with field_errors():
        key = definition_key(query.service, query.instance)
        definition = definition_of(instance)
    found = await _find(call, key)
    session = 0 if found is None else await _renew(call, query, found, milliseconds(body.ttl_s))
    revision = 0 if found is None else found.mod_revision
    if not session or found is None or found.value != definition or body.state is not None:
        request = registry_pb2.RegisterRequest(instance=instance, keep_state=body.state is None)
        if session:
            request.session = session
        else:
            request.ttl_ms = milliseconds(body.ttl_s)
        reply = await call.invoke("Registry.Register", request)
        session, revision = reply.session, reply.header.revision
    registered = Registered(revision=revision, session=str(session), ttl_s=body.ttl_s)
    return Reply(registered, 201 if found is None else 200)


def _message(query: Which, body: Registration) -> registry_pb2.Instance:
    """Returns the instance of a request. Raises RequestError."""
    ports = {
        name: registry_pb2.Port(port=_unsigned(f"ports[{name}]", port))
        if isinstance(port, int)
        else registry_pb2.Port(port=_unsigned(f"ports[{name}]", port.port), protocol=port.protocol)
        for name, port in body.ports.items()
    }
    return registry_pb2.Instance(
        service=query.service,
        id=query.instance,
        address=body.address,
        port=_unsigned("port", body.port),
        ports=ports,
        metadata=body.metadata,
        tags=body.tags,
        weight=None if body.weight is None else _unsigned("weight", body.weight),
        zone=body.zone,
        version=body.version,
        state=None if body.state is None else _state(body.state),
        note=body.note,
        checks={name: _check(name, fields) for name, fields in body.checks.items()},
    )


def _unsigned(field: str, number: int) -> int:
    """Returns a number that its message can hold; the catalog checks it further."""
    if not 0 <= number < 1 << 32:
        raise invalid(field, f"{number} is out of range")
    return number


def _check(name: str, fields: dict[str, Any]) -> registry_pb2.Check:
    """Returns a health check, as definitions have it. Raises RequestError for fields that it can't have."""
    check = check_message(fields)
    with field_errors():
        understood = check_fields(name, check)
    for field, value in fields.items():
        if value and understood.get(field) != value:
            raise invalid(f"checks[{name}].{field}", "is unknown, or has the wrong type")
    return check


def _state(word: str) -> registry_pb2.State:
    state = STATES.get("passing" if word == UP else word)
    if state is None:
        raise invalid("state", f"is none of {UP}, {', '.join(STATES)}")
    return state


async def _find(call: HttpCall, key: bytes) -> KeyValue | None:
    """Returns the definition of an instance."""
    if (found := call.node.state.get(key)) is None:
        # This member may not have applied yet what the program wrote through another one.
        await call.read()
        found = call.node.state.get(key)
    return found


async def _renew(call: HttpCall, query: Which, found: KeyValue, ttl_ms: int) -> int:
    """Keeps the session of an instance alive; returns 0 if it needs another one."""
    session = call.node.state.session(found.session)
    own = {"service": query.service, "instance": query.instance}
    if session is None or dict(session.metadata) != own or session.ttl_ms != ttl_ms:
        return 0
    try:
        await renew(call, signed_id(found.session))
    except RequestError as error:
        if error.status is not Status.NOT_FOUND:
            raise
        return 0
    return signed_id(found.session)


async def keep_alive(call: HttpCall, query: Which) -> Alive:
    """Keeps an instance registered for its full TTL. After status 404, it has to be registered again."""
    with field_errors():
        found = await _find(call, definition_key(query.service, query.instance))
    if found is None or not found.session:
        raise RequestError(
            Status.NOT_FOUND,
            "INSTANCE_NOT_FOUND",
            f"service {query.service} has no instance {query.instance} with a session",
        )
    return await renew(call, signed_id(found.session))


class StateChange(Struct, kw_only=True, forbid_unknown_fields=True):
    """The new state of an instance."""

    state: Annotated[
        str,
        Meta(description="`up`, `draining`, `maintenance`, or another of docs/reference/keys.md."),
    ]
    reason: str = ""


class Changed(Struct, kw_only=True):
    """The result of a change."""

    revision: int


async def set_state(call: HttpCall, query: Which, body: StateChange) -> Changed:
    """Sets the state of an instance, for example to take it out of service."""
    request = registry_pb2.SetStateRequest(
        service=query.service, id=query.instance, state=_state(body.state), note=body.reason
    )
    reply = await call.invoke("Registry.SetState", request)
    return Changed(revision=reply.header.revision)


class Deregistration(Struct, kw_only=True):
    """An instance, and who removes it."""

    service: str
    instance: str
    session: (
        Annotated[
            Id,
            Meta(
                description="For the program itself: only remove its own instance, not a successor's."
            ),
        ]
        | None
    ) = None


async def deregister(call: HttpCall, query: Deregistration) -> Changed:
    """Removes an instance."""
    session = 0 if query.session is None else session_of(query.session)
    request = registry_pb2.DeregisterRequest(
        service=query.service, id=query.instance, session=session
    )
    reply = await call.invoke("Registry.Deregister", request)
    own = (("instance", query.instance), ("service", query.service))
    found = call.node.state.session(session_id(reply.session))
    if found is not None and found.metadata == own and not call.node.state.session_keys(found.id):
        # It was opened for this instance alone.
        await call.invoke("Session.Close", session_pb2.SessionCloseRequest(id=reply.session))
    return Changed(revision=reply.header.revision)


ENDPOINTS = (
    Endpoint("PUT", "/services/{service}/{instance}", register, statuses=(200, 201)),
    Endpoint("POST", "/services/{service}/{instance}/keepalive", keep_alive),
    Endpoint("POST", "/services/{service}/{instance}/state", set_state),
    Endpoint("DELETE", "/services/{service}/{instance}", deregister),
)
