"""Asks a cluster which certificates and authorities its members use."""

from coordinator.errors import ConfigError
from coordinator.tools.endpoints import Endpoints
from coordinator_client.pb import cluster_pb2
from coordinator_common.diagnosis.authorities import reports_trust
from coordinator_common.diagnosis.facts import Vitals
from coordinator_common.diagnosis.replies import examination_in

ANYWAY = "or go on with --force"


def vitals_of_members(context: str) -> dict[str, Vitals]:
    """Returns each member's status report, by name. Raises ConfigError if a member does not report its CAs.

    `context` is a `coordctl` context.
    """
    endpoints = Endpoints(context, f"correct --context, {ANYWAY}")
    cluster = examination_in(endpoints.ask("Examine", cluster_pb2.ExamineRequest()))
    found = {}
    # Check the node that answered the request first. If it runs an older release, its answer lacks the CAs of all
    # members, and the error must name this node as the cause.
    for each in sorted(cluster.members, key=lambda each: each.name != cluster.node):
        if each.vitals is None:
            raise ConfigError(f"{each.name} does not answer: bring it back first, {ANYWAY}")
        if not reports_trust(each.vitals):
            raise ConfigError(f"{each.name} does not report its authorities: upgrade it, {ANYWAY}")
        found[each.name] = each.vitals
    return found
