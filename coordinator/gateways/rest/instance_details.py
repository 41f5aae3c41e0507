"""The HTTP endpoint that shows everything known about one instance, even after the instance was removed."""

from collections.abc import Mapping
from typing import Annotated, Any

from msgspec import UNSET, Meta, Struct, UnsetType

from coordinator.access.user_catalog import keys_of
from coordinator.catalog import instances
from coordinator.catalog.encoding import (
    check_service_field,
    checks_prefix,
    definition_key,
    field_errors,
)
from coordinator.catalog.health import is_current
from coordinator.catalog.reading import past
from coordinator.catalog.writing.instance_sessions import metadata_of, session_with
from coordinator.errors import RequestError, Status
from coordinator.gateways.rest import decision_previews as previews
from coordinator.gateways.rest.instances import Which
from coordinator.gateways.rest.last_healthy import impact_of
from coordinator.gateways.rest.services import Explanation, Instance, check_id, describe
from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.catalog_reads import CheckState, catch_up
from coordinator.http_framework.conditions import ETag
from coordinator.http_framework.endpoints import Endpoint
from coordinator.http_framework.values import ChangeRevision, ChangeTime, signature
from coordinator.node.interface import Node
from coordinator.state.commands import Range
from coordinator_common.addresses import join_port
from coordinator_common.services.check_definitions import HttpTarget, InvalidCheck, parse_check

CHANGES_SHOWN = 50


class CheckDetails(Struct, kw_only=True):
    """A health check of an instance."""

    name: Annotated[str, Meta(description="The name under which the check is stored.")]
    id: Annotated[
        str,
        Meta(
            description="The id with which the check was registered. It differs from `name` only for checks that "
            "were registered through Consul's API."
        ),
    ]
    kind: Annotated[str, Meta(description="The kind of check, such as `http`.")]
    target: (
        Annotated[str, Meta(description="The URL or address that the check connects to.")]
        | UnsetType
    ) = UNSET
    interval_s: Annotated[float | UnsetType, Meta(description="The time between two probes.")] = (
        UNSET
    )
    state: CheckState
    output: Annotated[
        str,
        Meta(
            description="The check's last reported output. For a check that the cluster runs itself, the output is "
            "recorded at each change of state. If the output changes but the state does not, the new output is "
            "recorded with a delay, so this field may show an earlier output."
        ),
    ]
    time: (
        Annotated[str, Meta(description="The time at which `output` was recorded.")] | UnsetType
    ) = UNSET


class InstanceChange(Struct, kw_only=True):
    """An event in the history of an instance."""

    kind: Annotated[past.Kind, Meta(description="What happened.")]
    revision: ChangeRevision
    time: ChangeTime | UnsetType = UNSET
    author: Annotated[str | UnsetType, Meta(description="The user who made the change.")] = UNSET
    cause: Annotated[str, Meta(description="Why the instance was removed.")] | UnsetType = UNSET
    explanation: Explanation | UnsetType = UNSET
    fields: (
        Annotated[
            list[str], Meta(description="The names of the instance's fields that were changed.")
        ]
        | UnsetType
    ) = UNSET
    check: Annotated[str | UnsetType, Meta(description="The name of the check that changed.")] = (
        UNSET
    )
    check_id: Annotated[
        str | UnsetType, Meta(description="The id with which that check was registered.")
    ] = UNSET
    state: Annotated[
        str | UnsetType, Meta(description="The new state of the instance or check.")
    ] = UNSET
    note: Annotated[str | UnsetType, Meta(description="The text that explains the state.")] = UNSET


class InstanceDetails(Struct, kw_only=True):
    """An instance with its health checks and its recent changes.

    A removed instance is shown as it was last registered, in the state `removed` and without checks.
    """

    instance: Annotated[Instance, Meta(description="The registration and its state.")]
    key: Annotated[str, Meta(description="The key that stores the instance's definition.")]
    machine: Annotated[
        str | None, Meta(description="The address of the machine that the instance runs on.")
    ]
    interface: Annotated[
        str | None,
        Meta(
            description="The API through which the instance was registered: `native`, `http`, `consul`, `eureka`, "
            "`zookeeper` or `etcd`. For `native` and `http`, the field becomes null once the instance's session has "
            "ended, because only the session records which of the two was used."
        ),
    ]
    last_healthy: Annotated[
        bool, Meta(description="Whether this is the only healthy instance of its service.")
    ]
    drain_lasts: previews.Lasts
    maintenance_lasts: previews.Lasts
    resumed: Annotated[
        previews.Resumption | UnsetType,
        Meta(
            description="What resuming the instance would do. Present while it is draining or in maintenance."
        ),
    ] = UNSET
    etag: ETag
    checks: Annotated[
        list[CheckDetails], Meta(description="The health checks, with their latest results.")
    ]
    changes: Annotated[
        list[InstanceChange],
        Meta(
            description="The instance's last 50 changes, newest first. Changes before the last compaction are "
            "not included."
        ),
    ]


class InstanceReader:
    """The HTTP endpoint that returns the details of one service instance."""

    def __init__(self, system: Node) -> None:
        """`system` must have the right to see the session of every instance."""
        self._system = system
        self.endpoints = (Endpoint("GET", "/services/{service}/{instance}", self.read_instance),)

    async def read_instance(self, call: HttpCall, query: Which) -> InstanceDetails:
        """Returns an instance with its health checks and its recent changes.

        A removed instance can still be read until compaction discards its history.
        """
        node, catalog = call.node, call.caller.catalog
        service, id = check_service_field(query.service), instances.portable_id(query.instance)
        with field_errors():
            key = definition_key(service, query.instance)
        node.require(Range(keys_of(service)))
        await catch_up(call)
        live = catalog.instance(service, id)
        found = live or past.last_definition(node, service, id)
        if found is None:
            raise RequestError(
                Status.NOT_FOUND,
                "INSTANCE_NOT_FOUND",
                f"service {query.service} has no instance {query.instance}, nor does history have one",
            )
        described = describe(call, found, None if live is None else node.may_use_session)
        if live is None:
            described.state, described.healthy = "removed", False
        impact = await impact_of(call, [] if live is None else [live])
        return InstanceDetails(
            instance=described,
            key=key.decode(),
            machine=found.machine or None,
            interface=interface_of(self._system, found),
            last_healthy=bool(impact.stranded),
            drain_lasts=previews.lasts(node, recorded=False),
            maintenance_lasts=previews.maintenance_lasts(node, found),
            resumed=UNSET if live is None else previews.resumption(node, self._system, live),
            etag=impact.etag,
            checks=[_check(call, found.shown_to(node), name) for name in found.checks],
            changes=[
                _change(node, found, each)
                for each in await past.changes_of(node, found, CHANGES_SHOWN, node.user)
            ],
        )


def interface_of(system: Node, found: instances.Instance) -> str | None:
    """Returns the API that registered an instance, as in `InstanceDetails.interface`.

    `system` must have the right to see every session.
    """
    if found.interface:
        return found.interface
    # The native API and the HTTP API write the same definition. Tell them apart by the session's metadata: the HTTP API
    # opens a session for the instance and labels it, whereas a native client brings its own session.
    if found.session and session_with(system, metadata_of(found.service, found.id), found.session):
        return "http"
    lost = found.session and system.state.session(found.session) is None
    return None if lost or found.state.guarded else "native"


def _check(call: HttpCall, instance: instances.Instance, name: str) -> CheckDetails:
    fields, result = instance.check_definitions[name], instance.checks[name]
    found = CheckDetails(
        name=name,
        id=check_id(instance, name),
        kind=str(fields.get("kind", "")),
        state=result.status,
        output=result.note,
    )
    found.target, found.interval_s = _probe(call, instance, fields)
    stored = call.caller.catalog.result(instance.service, instance.id, name)
    if stored is not None and is_current(fields, instance, stored):
        kv = call.node.state.get(checks_prefix(instance.service, instance.id) + name.encode())
        found.time = signature(None if kv is None else kv.stamp)[1]
    return found


def _probe(
    call: HttpCall, instance: instances.Instance, fields: Mapping[str, Any]
) -> tuple[str | UnsetType, float | UnsetType]:
    """Returns the URL or address that a check connects to, and the check's interval in seconds."""
    try:
        check = parse_check(
            fields, instance.address, instance.port, call.node.limits.check_interval_ms_min
        )
    except InvalidCheck:
        # The check's result already reports that its definition is invalid.
        return UNSET, UNSET
    if (target := check.target) is None:
        return UNSET, UNSET
    if isinstance(target, HttpTarget):
        scheme = "https" if target.tls else "http"
        return f"{scheme}://{target.authority}{target.path}", check.interval_s
    return join_port(target.host, target.port), check.interval_s


def _change(
    node: Node, instance: instances.Instance, change: past.InstanceChange
) -> InstanceChange:
    found = InstanceChange(kind=change.kind, revision=change.kv.mod_revision)
    found.author, found.time = signature(change.kv.stamp)
    if change.check:
        found.check, found.check_id = change.check, check_id(instance, change.check)
    if change.kind == "removed":
        found.cause = change.cause.name.lower()
        found.explanation = node.explain_expiry(change.kv.mod_revision) or UNSET
    if change.fields:
        found.fields = list(change.fields)
    if change.state is not None:
        found.state, found.note = change.state.status, change.state.note
    return found
