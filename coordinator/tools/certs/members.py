"""Asks a cluster which certificates and authorities its members use."""

from __future__ import annotations

import grpc

from coordinator.errors import ConfigError
from coordinator_client._shared.contexts import Target, find_target
from coordinator_client._shared.diagnosis.authorities import reports_trust
from coordinator_client._shared.diagnosis.facts import Examination, Vitals
from coordinator_client._shared.diagnosis.replies import examination_in
from coordinator_client._shared.grpc_channel import open_channel
from coordinator_client._shared.tls import explain, secured
from coordinator_client.errors import InvalidArgument
from coordinator_client.pb import cluster_pb2, cluster_pb2_grpc

ASK_S = 10.0
ANYWAY = "or go on with --force"


def vitals_of_members(context: str) -> dict[str, Vitals]:
    """Returns those of all members, by name. `context`: as for `coordctl`. Raises ConfigError if some are missing."""
    try:
        cluster = _examine(find_target(context))
    except InvalidArgument as error:
        raise ConfigError(str(error)) from None
    found = {}
    # A node of an earlier version also leaves out the authorities of the others.
    for each in sorted(cluster.members, key=lambda each: each.name != cluster.node):
        if each.vitals is None:
            raise ConfigError(f"{each.name} does not answer: bring it back first, {ANYWAY}")
        if not reports_trust(each.vitals):
            raise ConfigError(f"{each.name} does not report its authorities: upgrade it, {ANYWAY}")
        found[each.name] = each.vitals
    return found


def _examine(target: Target) -> Examination:
    """Needs no log-in. Raises InvalidArgument or ConfigError."""
    tls, failure = None if target.tls is None else secured(target.tls), ""
    credentials, options = (tls.credentials, tls.options) if tls else (None, ())
    for address in map(str.strip, target.endpoints.split(",")):
        with open_channel(address, credentials, options) as channel:
            try:
                reply = cluster_pb2_grpc.ClusterStub(channel).Examine(
                    cluster_pb2.ExamineRequest(), ASK_S
                )
            except grpc.RpcError as error:
                failure = explain(error.details() or error.code().name)
                continue
        return examination_in(reply)
    raise ConfigError(
        f"can't ask the members at {target.endpoints} ({failure}): correct --context, {ANYWAY}"
    )
