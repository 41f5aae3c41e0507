"""The metric about the certificates of clients that end soon."""

import asyncio
from collections import Counter
from collections.abc import Iterator
from typing import NoReturn

from prometheus_client.core import Metric
from prometheus_client.registry import Collector

from coordinator.features.quotas.metrics import nameable_users
from coordinator.features.quotas.settings import QuotaSettings
from coordinator.metrics.families import gauge
from coordinator.node.interface import EXAMINE_S
from coordinator.plugins.interface import Host
from coordinator.state.model import SYSTEM
from coordinator_common.diagnosis.client_certificates import ending
from coordinator_common.diagnosis.facts import ClientCertificate

ASK_INTERVAL_S = 60.0


class ClientCertificateMetrics(Collector):
    """Counts the certificates that `coordctl doctor` warns about, as far as this node has seen them."""

    def __init__(self, host: Host) -> None:
        self._node = host.acting_as(SYSTEM).node
        self._measures = host.measures
        self._settings = host.settings.of(QuotaSettings)
        self._elsewhere: list[ClientCertificate] = []
        """The new certificates that members have reported. A program may come back to another node after a renewal."""

    async def follow_renewals(self) -> NoReturn:
        """Asks the members for new certificates, while one that is due has left this node."""
        while True:
            await asyncio.sleep(ASK_INTERVAL_S)
            seen = self._measures.client_certificates()
            if any(each.due and each.idle_s is not None for each in seen):
                members = (await self._node.examine(EXAMINE_S)).members
                reports = (each.vitals.client_certificates for each in members if each.vitals)
                self._elsewhere = [each for report in reports for each in report if not each.due]

    def collect(self) -> Iterator[Metric]:
        """Yields the metric."""
        found = ending([*self._measures.client_certificates(), *self._elsewhere])
        named = nameable_users(self._node, self._settings) if found else None
        counts = Counter(each.user if each.user in (named or ()) else "" for each in found)
        yield gauge(
            "coordinator_client_certificates_ending",
            "Certificates that clients use with this node, and that are due for renewal. `name` is the user if "
            "`coordinator_quota_limit` names it, and otherwise empty.",
            "name",
            {"": 0} | dict(sorted(counts.items())),
        )
