"""Reads the values of the keys below /services/, for the server and the client library (docs/reference/keys.md).

Any client may write these keys, with any value. An invalid definition defines no instance, an invalid state is read as
`unknown`, an invalid check result is read as `critical`, and an invalid proxy is ignored. No function in this module
raises an exception.
"""

from collections.abc import Mapping
from typing import Any, Protocol, TypedDict

import msgspec

from coordinator_common.services import service_rules as rules
from coordinator_common.validation import json_object

TTL = "ttl"
"""The kind of check whose result the service itself reports."""
ALIAS = "alias"
"""The kind of check that copies the health of another instance, or of a machine (a node in Consul's terms)."""


class Stored(Protocol):
    """Any object that has a stored key's session id and revisions, such as a key-value record or an `Instance`."""

    @property
    def session(self) -> int: ...

    @property
    def create_revision(self) -> int: ...

    @property
    def mod_revision(self) -> int: ...


def parse_object(value: bytes) -> dict[str, Any] | None:
    """Parses `value` as a JSON object, or returns None if that fails. It is a faster form of `json_object`."""
    try:
        parsed = msgspec.json.decode(value)
    except msgspec.DecodeError, ValueError, RecursionError:
        return json_object(value)
    return parsed if isinstance(parsed, dict) else None


# --- definitions ----------------------------------------------------------------------------------


class Details(TypedDict):
    """The fields that an `Instance` has both in the server and in the client library."""

    address: str
    port: int
    metadata: Mapping[str, str]
    ports: Mapping[str, int]
    protocols: Mapping[str, str]
    tags: tuple[str, ...]
    weight: int | None
    zone: str | None
    version: str | None
    interface: str
    create_revision: int
    mod_revision: int
    session: int


def read_definition(
    service: str, id: str, fields: Mapping[str, Any], kv: Stored
) -> tuple[str, str, Details]:
    """Returns the service name and the id with which an instance was registered, and the instance's details.

    `service` and `id` come from the storage key, so they are in the portable form, which has a restricted character
    set. `fields` are parsed from the value of `kv`, and `definition_fault` must have accepted them. The field `full`
    has the original names, tags and metadata where they differ from the portable forms. An invalid part of `full` is
    ignored, so that all releases list the same instances.
    """
    tags, metadata = fields.get("tags"), fields.get("metadata")
    if isinstance(full := fields.get("full"), dict):
        service = rules.registered_name(service, full.get("service"))
        if not rules.id_fault(full.get("id")) and rules.portable_id(full["id"]) == id:
            id = full["id"]
        if not rules.full_tags_fault(full.get("tags")):
            tags = full["tags"]
        if not rules.full_metadata_fault(full.get("metadata")):
            metadata = full["metadata"]
    ports, protocols = split_ports(fields.get("ports") or {})
    details = Details(
        address=fields["address"],
        port=fields["port"],
        metadata=metadata or {},
        ports=ports,
        protocols=protocols,
        tags=tuple(tags or ()),
        weight=fields.get("weight"),
        zone=fields.get("zone"),
        version=fields.get("version"),
        interface=rules.interface_of(fields),
        create_revision=kv.create_revision,
        mod_revision=kv.mod_revision,
        session=kv.session,
    )
    return service, id, details


def split_ports(written: Mapping[str, Any]) -> tuple[dict[str, int], dict[str, str]]:
    """Returns the numbers and the protocols of validated ports, each by name. TCP ports get no protocol entry."""
    ports: dict[str, int] = {}
    protocols: dict[str, str] = {}
    for name, port in written.items():
        ports[name] = port if isinstance(port, int) else port["port"]
        protocol = None if isinstance(port, int) else port.get("protocol")
        if protocol is not None and protocol.lower() != rules.PROTOCOL:
            protocols[name] = protocol
    return ports, protocols


def read_proxies(settings: Mapping[str, Any]) -> dict[str, dict[str, Any]]:
    """Returns the valid definitions of the proxies in the settings of a service, by id."""
    written = settings.get(rules.PROXIES)
    found: dict[str, dict[str, Any]] = {}
    for fields in written[: rules.PROXIES_MAX] if isinstance(written, list) else ():
        if not isinstance(fields, dict) or rules.definition_fault(fields) or not fields["port"]:
            continue
        id = fields.get("id")
        if id is None:
            id = rules.proxy_id(fields["address"], fields["port"])
        if rules.is_id(id):
            found.setdefault(id, fields)
    return found


# --- states, and the results of checks ------------------------------------------------------------


class InstanceState(msgspec.Struct, frozen=True, gc=False):
    """The state of an instance, or of one of its checks."""

    status: str = "passing"
    """One of STATUSES."""
    note: str = ""
    """A sentence that explains the status to people."""
    guarded: bool = False
    """Whether the instance's session has ended, and the cluster's guard (self-preservation) keeps it for a while."""


NOT_REPORTED = InstanceState("critical", "nothing is reported")
INVALID_RESULT = InstanceState("critical", "the result makes no sense")
NO_RESULT = {status: InstanceState(status, "no result yet") for status in rules.RANKS}


class CheckResult(msgspec.Struct, frozen=True, gc=False):
    """The result of a check, as its key stores it."""

    state: InstanceState
    session: int
    mod_revision: int


def parse_state(value: bytes) -> InstanceState:
    """Parses the stored JSON state of an instance or a health check."""
    fields = parse_object(value) or {}
    status, note = fields.get("state"), fields.get("note")
    return InstanceState(
        status if isinstance(status, str) and status in rules.STATUSES else "unknown",
        note[: rules.NOTE_SIZE_MAX] if isinstance(note, str) else "",
        fields.get("guarded") is True,
    )


class StoredValue(Stored, Protocol):
    """A `Stored` object that also has the key's value."""

    @property
    def value(self) -> bytes: ...


def parse_result(kv: StoredValue) -> CheckResult:
    """Parses the stored result of a health check."""
    state = parse_state(kv.value)
    valid = state if state.status in rules.RESULTS else INVALID_RESULT
    return CheckResult(valid, kv.session, kv.mod_revision)


def is_current(definition: Mapping[str, Any], instance: Stored, result: CheckResult) -> bool:
    """Returns whether a result is about this instance, and not about an earlier one with the same id.

    A node stores each check result under the same session as the instance's definition. So a result is about an earlier
    instance if it has another session, or is older than the definition. The result of a TTL check always counts,
    because the program reports it under a separate session. `definition` is the definition of the check.
    """
    return definition.get("kind") == TTL or (
        result.session == instance.session and result.mod_revision >= instance.create_revision
    )


def check_states(
    definitions: Mapping[str, Mapping[str, Any]],
    instance: Stored,
    results: Mapping[str, CheckResult],
) -> dict[str, InstanceState]:
    """Returns the state of each check of an instance."""
    states = {}
    for name, definition in definitions.items():
        result = results.get(name)
        if result is not None and is_current(definition, instance, result):
            states[name] = result.state
        elif definition.get("kind") == TTL:
            states[name] = NOT_REPORTED
        else:
            initial = definition.get("initial")
            known = isinstance(initial, str) and NO_RESULT.get(initial)
            states[name] = known or NO_RESULT["starting"]
    return states


def worst(own: InstanceState, checks: Mapping[str, InstanceState]) -> InstanceState:
    """Returns an instance's overall state, given the state in its state key (`own`) and the states of its checks.

    If `own` is healthy and a check is worse, the worst check decides. Otherwise, the result is `own`.

    If several checks are equally bad, the note comes from the check whose name sorts first.
    """
    if own.status not in rules.RESULTS or not checks:
        return own
    name = max(sorted(checks), key=lambda name: rules.RANKS[checks[name].status])
    check = checks[name]
    if rules.RANKS[check.status] <= rules.RANKS[own.status]:
        return own
    guarded = own.guarded or all(c.guarded for c in checks.values() if c.status == check.status)
    return InstanceState(check.status, note_of_check(name, check.note), guarded)


def note_of_check(name: str, note: str) -> str:
    """Returns the note of an instance whose state is decided by the check with this name and note."""
    return (f"{name}: {note}" if note else name)[: rules.NOTE_SIZE_MAX]
