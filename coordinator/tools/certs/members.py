"""Asks a cluster which certificates and authorities its members use."""

from coordinator.errors import ConfigError
from coordinator.tools.endpoints import Endpoints
from coordinator_client.pb import cluster_pb2
from coordinator_common.diagnosis.facts import Vitals
from coordinator_common.diagnosis.replies import examination_in

ANYWAY = "or go on with --force"


def vitals_of_members(context: str) -> dict[str, Vitals]:
    """Returns each member's status report, by name. Raises ConfigError if a member does not answer.

    `context` is a `coordctl` context.
    """
    endpoints = Endpoints(context, f"correct --context, {ANYWAY}")
    cluster = examination_in(endpoints.ask("Examine", cluster_pb2.ExamineRequest()))
    found = {}
    for each in cluster.members:
        if each.vitals is None:
            raise ConfigError(f"{each.name} does not answer: bring it back first, {ANYWAY}")
        found[each.name] = each.vitals
    return found
