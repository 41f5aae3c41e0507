"""The findings of `coordctl doctor` in the HTTP API, for the dashboard and for monitoring."""

import asyncio
from contextlib import suppress

import msgspec

from coordinator.errors import RequestError
from coordinator.features.configuration.overview import Overview
from coordinator.features.decisions.endpoints import DecisionQuery, page_of
from coordinator.features.decisions.records import Records
from coordinator.features.doctor.addresses import AddressProbes
from coordinator.features.doctor.client_certificates import ClientCertificateMetrics
from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.endpoints import Endpoint
from coordinator.http_framework.json_api import JsonApi
from coordinator.node.interface import EXAMINE_S
from coordinator.plugins.interface import Host
from coordinator.state.model import Access
from coordinator.state.view import with_prefix
from coordinator_common.configuration.keys import ROOT
from coordinator_common.diagnosis import documents, forgotten
from coordinator_common.diagnosis.rules import Diagnosis, diagnose


def setup(host: Host) -> None:
    """Registers the endpoint, and the metric about the certificates of clients."""
    probes, overview = AddressProbes(), Overview()
    records = host.shared(Records)
    host.on_stop(probes.stop)
    host.metrics(certificates := ClientCertificateMetrics(host))
    host.task("renewals of client certificates", certificates.follow_renewals)

    async def list_findings(call: HttpCall) -> Diagnosis:
        """Returns the problems of the cluster and what to do about them, as `coordctl doctor` does.

        The route works even if the cluster has no leader. The node that handles the request asks the other members for
        their status. It also tests whether it can connect to the addresses that they advertise to clients.
        """
        cluster = await call.node.examine(EXAMINE_S)
        cluster.foreign_keys = await call.caller.catalog.foreign_keys()
        cluster.failed_services = call.caller.catalog.failed()
        running = (each for each in cluster.members if each.vitals and each.client_address)
        failures = await probes.failures({each.name: each.client_address for each in running})
        diagnosis = diagnose(
            cluster, {name: f"{why} (from {cluster.node})" for name, why in failures.items()}
        )
        query = DecisionQuery(forgotten=True, limit=forgotten.NAMED_MAX)
        with suppress(RequestError, TimeoutError):
            async with asyncio.timeout(forgotten.WAIT_S):
                page = msgspec.to_builtins(await page_of(call, records, query))
                diagnosis = forgotten.with_decisions(diagnosis, page)
        # An attempt to read documents without the right would enter the audit log as a denied request.
        if not call.node.rights.within(Access.READ, with_prefix(ROOT.encode())):
            return diagnosis
        # The check is left out if there are too many documents, or if it takes too long.
        with suppress(RequestError, TimeoutError):
            async with asyncio.timeout(documents.WAIT_S):
                diagnosis = documents.with_documents(diagnosis, await overview.rows(call))
        return diagnosis

    host.shared(JsonApi).add([Endpoint("GET", "/cluster/findings", list_findings, about_node=True)])
