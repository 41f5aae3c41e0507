"""Metrics about certificates and backups, which need an operator's regular attention."""

import time
from collections.abc import Iterator

from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from coordinator.metrics.measures import Measures


class UpkeepCollector(Collector):
    """Collects the metrics of certificates and backups. They have no samples if TLS or backups are off."""

    def __init__(self, measures: Measures) -> None:
        self._measures = measures

    def collect(self) -> Iterator[Metric]:
        """Yields all metrics."""
        yield from self._certificates()
        yield from self._backups()

    def _certificates(self) -> Iterator[Metric]:
        expiry = GaugeMetricFamily(
            "coordinator_certificate_expiry_timestamp_seconds",
            "Earliest expiry time in the certificate chains that are in use. The label `setting` names the setting "
            "for the certificate file.",
            labels=["setting"],
        )
        due = GaugeMetricFamily(
            "coordinator_certificate_renewal_due",
            "Whether a certificate expires so soon that the node warns about it. The label `setting` names the "
            "setting for the certificate file.",
            labels=["setting"],
        )
        failing = GaugeMetricFamily(
            "coordinator_certificate_reload_failing",
            "Whether changed TLS files could not be loaded, so that only their usable parts are taken. The label "
            "`setting` names the certificate's setting, even if the fault is in its key file or CA file.",
            labels=["setting"],
        )
        for each in self._measures.certificates():
            if each.setting.endswith("cert_file"):
                failing.add_metric([each.setting], float(bool(each.reload_error)))
            expiry.add_metric([each.setting], each.expires_s)
            due.add_metric([each.setting], float(time.time() >= each.warn_s))
        yield from (expiry, due, failing)

    def _backups(self) -> Iterator[Metric]:
        newest = GaugeMetricFamily(
            "coordinator_backup_timestamp_seconds",
            "When the newest backup in `backup_dir` was taken, or 0 if there is no backup.",
        )
        interval = GaugeMetricFamily(
            "coordinator_backup_interval_seconds", "How often this member takes a backup."
        )
        failing = GaugeMetricFamily(
            "coordinator_backup_failing",
            "Whether the last attempt to take a scheduled backup failed.",
        )
        if (status := self._measures.backups) is not None:
            newest.add_metric([], status.newest_s)
            interval.add_metric([], status.interval_s)
            failing.add_metric([], float(bool(status.error)))
        yield from (newest, interval, failing)
